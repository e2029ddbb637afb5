package plug

import (
	"time"

	"github.com/raftdv/dv/internal/timing"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/election"
)

const (
	// deposedWithin so many election timeouts of its own ticks, raft tells a leader without a majority that it is none (CheckQuorum).
	deposedWithin = 2
	// missedTicks: after so many etcd takes its loop for stuck.
	missedTicks = 3
)

// Promote is called by the patched server when it has begun to lead, and takes over the leases. A leader that is cut off goes on
// acknowledging renewals until raft deposes it, which takes up to two election timeouts. etcd adds one to each lease, and counts on the
// election to have taken the other. With fast elections it has not. So leases count from when the old leader has stepped down for
// certain, also those that are renewed here before that.
func (l *Lessor) Promote(electionTimeout time.Duration) {
	extend := electionTimeout
	if t := l.transport(); t != nil && fast(t.State().Elections) {
		extend *= deposedWithin
		l.Lessor.(interface{ RenewFrom(time.Time) }).RenewFrom(time.Now().Add(extend)) // the same patch adds it
	}
	l.Lessor.Promote(extend)
	l.setPromoted(true)
}

func fast(e *raftdv.ElectionState) bool { return e != nil && e.Wanted == election.On.String() }

// Ticks is told by the patched server of raft's ticks. While they come, etcd's leader renews leases and lets them run out without
// asking anybody. But the first tick after a pause or a stalled disk comes before the news of a successor: the old leader then found all
// its leases overdue, and had the new one revoke them.
type Ticks struct {
	last    time.Time // of the one goroutine that ticks at a time
	resumed timing.Instant
}

// Tick takes one.
func (t *Ticks) Tick(now time.Time, every time.Duration) {
	if !t.last.IsZero() && now.Sub(t.last) > missedTicks*every {
		t.resumed.Set(now)
	}
	t.last = now
}

// Steady reports whether ticks have come for long enough that a leader would know if it were none.
func (t *Ticks) Steady(electionTimeout time.Duration) bool {
	return !t.resumed.Within(deposedWithin * electionTimeout)
}
