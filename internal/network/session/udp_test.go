package session

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

// linkRecorder keeps the first link event of a port.
type linkRecorder struct {
	fabric.Handler
	first atomic.Pointer[fabric.LinkState]
}

func (r *linkRecorder) Link(_ fabric.MemberID, state fabric.LinkState) {
	r.first.CompareAndSwap(nil, &state)
}

// connectToSilentPeer opens a udp port and connects it to a socket that never responds.
func connectToSilentPeer(t *testing.T, ticketTimeout time.Duration) *linkRecorder {
	t.Helper()
	silent, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { silent.Close() })

	events := new(linkRecorder)
	port, err := OpenUDP(Config{
		Self:          1,
		Incarnation:   1,
		ListenUDP:     "127.0.0.1:0",
		Lookup:        net.DefaultResolver.LookupNetIP,
		TicketTimeout: ticketTimeout,
	}, events)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { port.Close() })

	keys := bootstrap.Keys{Send: make([]byte, 32), Recv: make([]byte, 32), SendIndex: 1, RecvIndex: 2}
	session := bootstrap.Session{Incarnation: 1, Host: "127.0.0.1", Offer: port.Offer(), Keys: keys}
	session.Offer.Addr = silent.LocalAddr().String()
	if err := port.Connect(t.Context(), 2, session); err != nil {
		t.Fatal(err)
	}
	return events
}

func TestUDPIdleTimeoutFollowsTicketTimeoutWithinBounds(t *testing.T) {
	// The error of a silent link states its idle timeout, so the test need not measure time.
	links := map[string]*linkRecorder{
		"for 2s": connectToSilentPeer(t, 100*time.Millisecond),
		"for 3s": connectToSilentPeer(t, 3*time.Second),
		"for 5s": connectToSilentPeer(t, 6*time.Second),
	}

	for want, events := range links {
		poll.Until(t, "the link goes down", func() bool { return events.first.Load() != nil })
		if err := events.first.Load().Err; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the link went down with %v, want an error that contains %q", err, want)
		}
	}
}
