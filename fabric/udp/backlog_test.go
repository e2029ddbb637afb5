package udp

import (
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/priority"
)

// timePerByte makes a slowSocket send 8 Mbit/s.
const timePerByte = time.Microsecond

// A slowSocket has a queue without a limit, which its datagrams leave at a fixed rate.
type slowSocket struct {
	socket
	done chan struct{} // closed when the test ends

	mu      sync.Mutex // guards emptyAt
	emptyAt time.Time
}

func (s *slowSocket) newSender() sender { return s }

func (s *slowSocket) queuedBytes() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int(max(time.Until(s.emptyAt), 0) / timePerByte)
}

func (s *slowSocket) send(b []byte, seg int, to netip.AddrPort, _ bool) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	wait := max(time.Until(s.emptyAt), 0) + time.Duration(len(b))*timePerByte
	s.emptyAt = time.Now().Add(wait)

	datagrams := []byte(string(b))
	go func() {
		select {
		case <-time.After(wait):
			_, _ = s.socket.newSender().send(datagrams, seg, to, true) // The port handles a loss.
		case <-s.done:
		}
	}()
	return len(b), nil
}

// overtake sends a large frame over a slowSocket, and a control frame when half of it should have arrived. It returns
// how long the two have taken.
func overtake(t *testing.T, socketPriority, size int) (large, control time.Duration) {
	p := &pair{ha: newRecorder(), hb: newRecorder(), net: newMemoryNet()}
	cfg := Config{Self: idA, Listen: "127.0.0.1:0", Priority: socketPriority, maxDatagram: minDatagram}.withDefaults()
	inner, err := p.net.open(&cfg)
	if err != nil {
		t.Fatal(err)
	}

	slow := &slowSocket{socket: inner, done: make(chan struct{})}
	defer close(slow.done)
	p.a = newPort(&cfg, p.ha, slow)
	defer p.a.Close()
	p.b = mustPort(t, Config{Self: idB, Listen: "127.0.0.1:0"}, p.hb, p.net)
	defer p.b.Close()
	p.connect(t, 1, 1, 0)
	p.awaitUp(t)

	send := func(lane fabric.Lane, body string) (await func() time.Duration) {
		began := time.Now()
		if err := p.a.Send([]fabric.Outgoing{frameTo(idB, lane, body, 1)}); err != nil {
			t.Fatal(err)
		}
		return func() time.Duration {
			p.hb.await(t, "the frame arrives", func() bool { return len(p.hb.bodies[lane]) == 1 })
			return time.Since(began)
		}
	}

	awaitLarge := send(fabric.LaneAppend, strings.Repeat("v", size))
	time.Sleep(time.Duration(size/2) * timePerByte)
	control = send(fabric.LaneControl, "vote")()
	return awaitLarge(), control
}

func TestWithPriorityControlFrameOvertakesBacklogOnSlowLink(t *testing.T) {
	const size = 1 << 20
	const maxControl = 3 * priority.BacklogTime

	synctest.Test(t, func(t *testing.T) {
		large, control := overtake(t, 3, size)
		if control > maxControl {
			t.Errorf("the control frame took %v, want at most %v", control, maxControl)
		}
		if limit := size * timePerByte * 5 / 4; large > limit {
			t.Errorf("the large frame took %v, want at most %v", large, limit)
		}
	})

	// This is the negative control.
	synctest.Test(t, func(t *testing.T) {
		if _, control := overtake(t, 0, size); control <= maxControl {
			t.Errorf("without a priority, the control frame took only %v", control)
		}
	})
}
