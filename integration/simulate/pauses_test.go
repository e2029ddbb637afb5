package simulate

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A requestKind is what the clients of a pauseRun ask for.
type requestKind string

const (
	noRequests requestKind = "nothing"
	writes     requestKind = "writes"
	reads      requestKind = "reads"
	renewals   requestKind = "renewals"
)

// A pauseRun is an idle cluster that has only the requests that a test makes.
type pauseRun struct {
	*stallRun
	waits []time.Duration // of the renewals
	open  int             // renewals without an answer
}

// withoutRenewals is an engine that ignores the simulator's own lease renewals.
type withoutRenewals struct{ memberEngine }

func (withoutRenewals) Confirm(endpoint.Instant, time.Duration, bool) engine.ConfirmResult {
	return engine.ConfirmPending
}

func newPauseRun(t *testing.T) *pauseRun {
	cfg := Config{Seed: 2, Members: 3, Options: engine.Defaults()}
	cfg.hooks.size = commandLen
	cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return withoutRenewals{memberEngine: e} }

	r := &pauseRun{stallRun: &stallRun{cluster: clusterOf(t, cfg), t: t}}
	r.alterLinks(func(f *sim.Faults) { *f = sim.Faults{Delay: lanDelay} })
	r.clients.stop()
	r.net.Advance(7 * time.Second)
	r.findLeader()
	return r
}

// ask makes a request at a member that is not being paused.
func (r *pauseRun) ask(kind requestKind) {
	switch kind {
	case noRequests:
	case renewals:
		r.open++
		r.renew(r.ordered[1], r.net.Now())
	default:
		r.request(kind == writes)
	}
}

// renew forwards a renewal to the leader that a member knows, until that leader is confirmed.
func (r *pauseRun) renew(at *member, began time.Duration) {
	for _, m := range r.members {
		if n := m.node; uint64(m.id) == at.node.lead && m.running() && n.leads {
			result := n.features.Confirmer.Confirm(n.instant(), m.clock(), false)
			n.settle()
			if result == engine.Confirmed {
				r.open--
				r.waits = append(r.waits, r.net.Now()-began)
				return
			}
		}
	}
	r.net.After(time.Millisecond, func() { r.renew(at, began) })
}

// pause stops the present leader, and returns the number of elections in the given time.
func (r *pauseRun) pause(length, within time.Duration) uint64 {
	r.findLeader()
	r.pauseLeader(length)
	return r.newTerms(within)
}

// longestWait returns the longest time that a request has taken. All must have been answered.
func (r *pauseRun) longestWait() (longest time.Duration) {
	if r.open > 0 {
		r.t.Errorf("%d renewals were not answered", r.open)
	}
	for _, wait := range r.waits {
		longest = max(longest, wait)
	}
	for _, c := range r.clients.calls {
		if c.isReadBack {
			continue
		}
		if c.end == 0 {
			r.t.Errorf("the request at %v was not answered", c.at)
		}
		longest = max(longest, c.took)
	}
	return longest
}

// A pauseStory is a series of pauses and requests, with the limits that the rule for frequent heartbeats keeps.
type pauseStory struct {
	name string
	// play returns the number of elections. part is between 0 and 1, and varies the time of a request.
	play func(r *pauseRun, kind requestKind, length time.Duration, part float64) uint64
	// Pauses of up to survived cause no election, and longer ones at most one.
	survived time.Duration
	maxWait  time.Duration
}

var pauseStories = []pauseStory{
	{
		name: "steady requests",
		play: func(r *pauseRun, kind requestKind, length time.Duration, _ float64) (elections uint64) {
			for i := range time.Duration(140) {
				r.net.After(i*97*time.Millisecond, func() { r.ask(kind) })
			}
			r.net.Advance(time.Second)
			for range 4 {
				elections += r.pause(length, 4037*time.Millisecond)
			}
			return elections
		},
		survived: 35 * time.Millisecond,
		maxWait:  time.Second,
	},
	{
		// The leader is replaced before the request needs it, because it has not become idle after the first pause.
		name: "first request in the second pause",
		play: func(r *pauseRun, kind requestKind, length time.Duration, part float64) uint64 {
			elections := r.pause(140*time.Millisecond, 4037*time.Millisecond)
			r.net.After(1+time.Duration(part*float64(length)), func() { r.ask(kind) })
			return elections + r.pause(length, 2*time.Second)
		},
		survived: 35 * time.Millisecond,
		maxWait:  reach.SuspectAfter + 5*time.Millisecond,
	},
	{
		// The followers have learned to tolerate the leader's pauses before the request makes them probe it.
		name: "first request after jitter",
		play: func(r *pauseRun, kind requestKind, length time.Duration, _ float64) (elections uint64) {
			for range 20 {
				elections += r.pause(35*time.Millisecond, 987*time.Millisecond)
			}
			r.net.After(1, func() { r.ask(kind) })
			return elections + r.pause(length, 2*time.Second)
		},
		survived: 140 * time.Millisecond,
		maxWait:  200 * time.Millisecond,
	},
}

// A rule that lets a leader become idle sooner after a pause must pass this test.
func TestPausesCauseFewElectionsAndShortWaits(t *testing.T) {
	lengths := sweep.Size([]time.Duration{35, 140, 600}, []time.Duration{20, 35, 60, 90, 140, 300, 600})
	phases := sweep.Size([]int{1}, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9})

	for _, story := range pauseStories {
		for _, kind := range []requestKind{noRequests, writes, reads, renewals} {
			for _, length := range lengths {
				length *= time.Millisecond
				for _, phase := range phases {
					t.Run(fmt.Sprintf("%s/%s/%v/%d", story.name, kind, length, phase), func(t *testing.T) {
						story.check(t, kind, length, phase)
					})
				}
			}
		}
	}
}

func (s *pauseStory) check(t *testing.T, kind requestKind, length time.Duration, phase int) {
	r := newPauseRun(t)
	r.net.Advance(time.Duration(phase) * raftTick / 10)
	elections := s.play(r, kind, length, float64(3*phase%10)/10)
	if elections > 1 || (elections > 0 && length <= s.survived) {
		t.Errorf("%d elections, want none for pauses of up to %v, and otherwise at most one", elections, s.survived)
	}

	// A leader that resumes delays its proposals for up to SuspectAfter.
	limit := min(s.maxWait, length+reach.SuspectAfter+5*time.Millisecond)
	if wait := r.longestWait(); wait > limit {
		t.Errorf("a request has waited for %v, want at most %v", wait, limit)
	}
}
