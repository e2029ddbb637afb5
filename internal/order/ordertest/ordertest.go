package ordertest

import (
	"cmp"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// Storm returns a network with faults of all kinds, whose rates and lengths are drawn from r.
func Storm(seed uint64, r *rand.Rand) sim.Config {
	often := time.Duration(1+r.IntN(5)) * time.Second
	f := sim.Faults{
		Delay:      200 * time.Microsecond,
		Jitter:     time.Duration(r.IntN(2000)) * time.Microsecond,
		Loss:       r.Float64() * 0.1,
		Duplicate:  r.Float64() * 0.05,
		Reorder:    r.Float64() * 0.05,
		CutEvery:   often,
		CutFor:     time.Duration(r.IntN(3000)) * time.Millisecond,
		PauseEvery: often,
		PauseFor:   time.Duration(r.IntN(2000)) * time.Millisecond,
		StallEvery: often,
		StallFor:   time.Duration(r.IntN(3000)) * time.Millisecond,
		KillEvery:  2 * often,
		KillFor:    time.Duration(r.IntN(2000)) * time.Millisecond,
		ClockError: time.Duration(r.IntN(1000)) * time.Microsecond,
	}
	return sim.Config{
		Seed:          seed,
		Faults:        f,
		TicketTimeout: time.Duration(1+r.IntN(2)*50) * 50 * time.Millisecond,
	}
}

// Raise sets a flag's value to at least the given one until the test ends.
func Raise[T cmp.Ordered](t *testing.T, value *T, least T) {
	old := *value
	*value = max(old, least)
	t.Cleanup(func() { *value = old })
}

// An Echo is a fabric.Handler that measures round trips. It replies to every frame from member 1.
type Echo struct {
	// Port must be set before a frame arrives.
	Port fabric.Port
	// Replies receives a value for each frame from another member.
	Replies chan struct{}
	// Ready is closed when the first link is up.
	Ready chan struct{}

	once sync.Once
}

// NewEcho returns an Echo without a port.
func NewEcho() *Echo {
	return &Echo{Replies: make(chan struct{}, 1), Ready: make(chan struct{})}
}

// Deliver implements fabric.Handler.
func (e *Echo) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for range frames {
		if from == 1 {
			_ = e.Port.Send([]fabric.Outgoing{{To: []fabric.MemberID{1}, Body: []byte("x"), Lane: fabric.LaneAppend}})
		} else {
			e.Replies <- struct{}{}
		}
	}
}

// Gap implements fabric.Handler.
func (e *Echo) Gap(fabric.MemberID, fabric.Gap) {}

// Row implements fabric.Handler.
func (e *Echo) Row(fabric.MemberID, fabric.Row) {}

// Resolve implements fabric.Handler.
func (e *Echo) Resolve([]fabric.Resolution) {}

// Link implements fabric.Handler.
func (e *Echo) Link(_ fabric.MemberID, s fabric.LinkState) {
	if s.Up {
		e.once.Do(func() { close(e.Ready) })
	}
}
