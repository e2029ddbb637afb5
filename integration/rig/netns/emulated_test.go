//go:build e2e

package netns

import (
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// emulated creates an Emulated network that is closed when the test ends.
func emulated(t *testing.T, members int) *Emulated {
	t.Helper()
	e, err := NewEmulated(t.Context(), members)
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.TUN()...)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

func TestEmulatedAppliesDelayAndLoss(t *testing.T) {
	const delay = 30 * time.Millisecond
	l := emulated(t, 3)
	e, number := newEchoes(t, &l.Hosts), byte(0)
	for _, k := range []Link{{0, 1}, {1, 2}, {2, 0}} {
		if !poll.Within(poll.Timeout, func() bool { number++; return e.ask(k, number, 100) }) {
			t.Fatalf("no reply over link %v", k)
		}
	}
	l.Set(Shape{Delay: delay})
	l.Set(Shape{Loss: 100}, Link{1, 2})
	for _, size := range []int{100, 1400} {
		number++
		begin := time.Now()
		if ok := e.ask(Link{0, 1}, number, size); !ok || time.Since(begin) < 2*delay {
			t.Errorf("%d bytes: replied = %v after %v, want a reply after at least %v", size, ok, time.Since(begin), 2*delay)
		}
	}
	if number++; e.ask(Link{1, 2}, number, 100) {
		t.Error("got a reply over a link that drops every packet")
	}
}

// After an ICMP error, the kernel must send smaller packets. Without one, oversized packets are
// lost.
func TestSenderAdaptsToPathMTU(t *testing.T) {
	l := emulated(t, 2)
	e, number := newEchoes(t, &l.Hosts), byte(0)
	answered := func() bool { number++; return e.ask(Link{0, 1}, number, 1300) }
	if !poll.Within(poll.Timeout, answered) {
		t.Fatal("no reply over an unimpaired link")
	}
	l.Set(Shape{UDPMax: 1250})
	if answered() {
		t.Error("a datagram larger than UDPMax was delivered")
	}

	// Some kernels lower a path's MTU no further than 1280, whatever the ICMP error says.
	l.Set(Shape{MTU: 1280})
	if !poll.Within(poll.Timeout, answered) {
		t.Error("the sender did not adapt to the smaller MTU")
	}
}

func TestSetMTUChangesAllDevices(t *testing.T) {
	l := emulated(t, 2)
	if err := l.SetMTU(t.Context(), 576); err != nil {
		t.Fatal(err)
	}
	for i := range l.Size() {
		if err := l.Run(t.Context(), i, "ip link show "+device+" | grep -w 'mtu 576'"); err != nil {
			t.Error(err)
		}
	}
}
