//go:build !race

package ordered

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/minority"
)

// changeStalls is the bound of invariant V3 on a change of the voters, in units of StallAfter per faulty member.
const changeStalls = 2 * endpoint.MaxWaitStalls

var errChangeWaited = errors.New("V3: a change of the voters has not finished")

// A plannedChange is a call of AddVoter or RemoveVoter in a minorityRun.
type plannedChange struct {
	caller fabric.MemberID
	member fabric.MemberID
	add    bool
	after  time.Duration // counts from the end of the previous change
}

// randomChanges returns the addition of member n+1 and the removal of a faulty member, in either order. The healthy
// members therefore remain a majority. Sometimes the last caller is faulty.
func randomChanges(r *rand.Rand, n int, faults []minority.Fault) []plannedChange {
	healthy := minority.Healthy(n, faults)
	changes := []plannedChange{
		{member: faults[r.IntN(len(faults))].Member},
		{member: fabric.MemberID(n + 1), add: true},
	}
	for i := range changes {
		changes[i].caller = healthy[r.IntN(len(healthy))]
		changes[i].after = time.Duration(r.IntN(8000)) * time.Millisecond
	}

	switch r.IntN(5) {
	case 0:
		changes[1].caller = changes[0].member
		return changes[1:]
	case 1, 2:
		slices.Reverse(changes)
	}
	return changes
}

// A changeSeries makes planned changes, and checks that those of healthy callers finish in time. Like an operator, it
// repeats a call that fails, or whose process crashes.
type changeSeries struct {
	sim     *serviceSim
	healthy []fabric.MemberID
	limit   time.Duration

	planned []plannedChange // those that have not succeeded
	since   time.Duration   // when the previous one succeeded
	call    *change         // the latest call for planned[0], or nil
	longest time.Duration   // of the changes of healthy callers
}

// newChangeSeries starts the members that are to be added.
func newChangeSeries(w *serviceSim, planned []plannedChange, healthy []fabric.MemberID) *changeSeries {
	for _, p := range planned {
		if p.add {
			w.start(p.member)
		}
	}

	faulty := len(w.hosts) - 1 - len(healthy) // The last host is the spare one.
	limit := time.Duration(faulty) * changeStalls * w.hosts[0].endpoint.Config().StallAfter
	return &changeSeries{sim: w, healthy: healthy, limit: limit, planned: planned, since: w.net.Now()}
}

// isOwed reports whether a change remains that must finish despite the faults.
func (s *changeSeries) isOwed() bool {
	return len(s.planned) > 0 && slices.Contains(s.healthy, s.planned[0].caller)
}

// step advances the changes while the faults last.
func (s *changeSeries) step() error {
	if s.isOwed() {
		took := s.sim.net.Now() - s.since - s.planned[0].after
		s.longest = max(s.longest, took)
		if took > s.limit {
			return fmt.Errorf("%w within %v: %+v: %v", errChangeWaited, s.limit, s.planned[0], s.call.err)
		}
	}

	s.advance()
	return nil
}

// finish advances the changes after the faults have ended, and reports whether all have succeeded. It then stops the
// removed members that have restarted, which wait to be added again.
func (s *changeSeries) finish() bool {
	s.advance()
	if len(s.planned) > 0 {
		return false
	}

	for _, h := range s.sim.running() {
		if !s.sim.operator.isVoter(h.id) {
			s.sim.kill(h.id)
		}
	}
	return true
}

func (s *changeSeries) advance() {
	w := s.sim
	for _, h := range w.running() {
		if errors.Is(h.failure, ErrRemoved) {
			w.kill(h.id)
		}
	}

	if s.call != nil && s.call.done && s.call.err == nil {
		s.planned = s.planned[1:]
		s.since = w.net.Now()
		s.call = nil
	}
	if len(s.planned) == 0 {
		return
	}

	p := s.planned[0]
	if h := w.hosts[p.caller-1]; h != nil && h.pending == nil && w.net.Now() >= s.since+p.after {
		s.call = w.operator.begin(h, p.member, p.add)
	}
}

// Each of these faults once made a change of the voters start over again and again.
func TestChangeOfVotersFinishesDespiteLastingFaults(t *testing.T) {
	type ids = []fabric.MemberID
	lateTo := func(id fabric.MemberID, from ids, delay time.Duration) minority.Fault {
		return minority.Fault{Kind: minority.LateFrames, Member: id, From: from, Delay: delay}
	}
	crashLoop := minority.Fault{Kind: minority.Crash, Member: 4, On: 300 * time.Millisecond, Off: 700 * time.Millisecond}

	for _, tc := range []struct {
		name   string
		faults []minority.Fault
		limit  time.Duration
	}{
		{
			// The other members repair the cut long before the late frames arrive.
			name:   "one late link",
			faults: []minority.Fault{lateTo(5, ids{1}, 1500*time.Millisecond)},
			limit:  time.Second,
		},
		{
			// No repair is faster than the ballots of the other members.
			name:   "all links to a member are late",
			faults: []minority.Fault{lateTo(5, ids{1, 2, 3, 4}, 700*time.Millisecond)},
			limit:  5 * time.Second,
		},
		{
			name: "promises are slow",
			faults: []minority.Fault{
				{Kind: minority.SlowLink, Member: 5, From: ids{1, 2, 3, 4}, Delay: 400 * time.Millisecond},
			},
			limit: 2 * time.Second,
		},
		{
			// No view lasts as long as an attempt takes, unless member 4 stays out.
			name:   "crash loop beside late links",
			faults: []minority.Fault{lateTo(5, ids{1, 2, 3, 4}, 700*time.Millisecond), crashLoop},
			limit:  10 * time.Second,
		},
	} {
		for _, kind := range []groupKind{volatileGroup, durableGroup} {
			t.Run(tc.name+"/"+kind.name, func(t *testing.T) {
				run := minorityRun{
					kind:    kind,
					members: 5,
					senders: ids{1, 5},
					faults:  tc.faults,
					changes: []plannedChange{
						{caller: 1, member: 6, add: true, after: 2 * time.Second},
						{caller: 1, member: 5, after: time.Second},
					},
				}
				result, err := run.run(t)
				if err != nil {
					t.Fatal(err)
				}
				if result.longestChange > tc.limit {
					t.Errorf("a change took %v, want at most %v", result.longestChange, tc.limit)
				}
			})
		}
	}
}

// The confirmation of a change is a safe message, so it needs the backlog of agreed ones to reach every member.
func TestChangeOfVotersDoesNotWaitForBacklogOfThinLink(t *testing.T) {
	type ids = []fabric.MemberID
	thin := func(id fabric.MemberID, to, from ids) minority.Fault {
		return minority.Fault{Kind: minority.ThinLink, Member: id, To: to, From: from, Delay: 400 * time.Millisecond}
	}
	flapping := thin(3, nil, ids{1, 2})
	flapping.On = 400 * time.Millisecond
	flapping.Off = 100 * time.Millisecond

	for _, tc := range []struct {
		name    string
		members int
		faults  []minority.Fault
		limit   time.Duration
	}{
		// Only the exclusion of member 3 helps.
		{"downlink", 3, []minority.Fault{thin(3, nil, ids{1, 2})}, 5 * time.Second},
		{"flapping downlink", 3, []minority.Fault{flapping}, 5 * time.Second},
		{"two downlinks", 5, []minority.Fault{thin(3, nil, ids{1, 2, 4, 5}), thin(4, nil, ids{1, 2, 5})}, 10 * time.Second},
		// Member 1 has the frames, and passes them on.
		{"one link to a faulty member", 3, []minority.Fault{thin(3, nil, ids{2})}, 2 * time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			run := minorityRun{
				kind:    volatileGroup,
				members: tc.members,
				senders: ids{2, 3},
				faults:  tc.faults,
				changes: []plannedChange{{caller: 1, member: 3, after: 5 * time.Second}},
				window:  1024,
			}
			result, err := run.run(t)
			if err != nil {
				t.Fatal(err)
			}
			if result.longestChange > tc.limit {
				t.Errorf("the change took %v, want at most %v", result.longestChange, tc.limit)
			}
		})
	}
}

// The group keeps delivering, but at the pace of the thin link, and the confirmation is at the end of a long queue.
func TestChangeOfVotersOvertakesSlowDeliveries(t *testing.T) {
	others := []fabric.MemberID{1, 2}
	for name, thin := range map[string]minority.Fault{
		"uplink":   {Kind: minority.ThinLink, Member: 3, To: others, Delay: 400 * time.Millisecond},
		"downlink": {Kind: minority.ThinLink, Member: 3, From: others, Delay: 400 * time.Millisecond},
	} {
		for _, kind := range groupKinds {
			t.Run(name+"/"+kind.name, func(t *testing.T) {
				run := minorityRun{
					kind:    kind,
					members: 3,
					senders: []fabric.MemberID{2, 3},
					faults:  []minority.Fault{thin},
					changes: []plannedChange{{caller: 1, member: 3, after: 10 * time.Second}},
				}
				if _, err := run.run(t); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// In both cases, member 3 has a long backlog through no fault of its own links.
func TestSafeMessageExcludesNoHealthyMemberWithBacklog(t *testing.T) {
	for _, tc := range []struct {
		name     string
		slowDown func(scenario)
		limit    time.Duration
	}{
		{
			name: "thin link of the sender",
			slowDown: func(s scenario) {
				s.injectFaults(sim.Faults{Delay: time.Millisecond}, []minority.Fault{
					{Kind: minority.ThinLink, Member: 2, To: []fabric.MemberID{3}, Delay: 100 * time.Millisecond},
				})
			},
			limit: 2 * time.Second,
		},
		{
			name:     "slow application",
			slowDown: func(s scenario) { s.host(3).perEvent = 50 * time.Millisecond },
			limit:    time.Minute,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newServiceSim(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond}}, modeVolatile)
			w.endpoint.Window = 1024
			w.endpoint.WindowBytes = 1 << 20
			s := startScenario(t, w)
			tc.slowDown(s)

			sender := s.host(2)
			send := func(class fabric.Class) {
				s.wait("the message is sent", func() bool {
					defer sender.act()
					_, err := sender.send(sender.instant(), class, []byte(s.unique()))
					return err == nil
				})
				s.net.Advance(time.Millisecond)
			}

			// The first burst overfills the event queue of a slow application, and the second waits outside it.
			const burst = 200
			for range 2 {
				s.net.Advance(500 * time.Millisecond)
				for range burst {
					send(fabric.ClassAgreed)
				}
			}
			send(fabric.ClassSafe)

			if !s.until(tc.limit, func() bool { return sender.acknowledged > 2*burst }) {
				t.Errorf("the safe message was not delivered within %v: %v", tc.limit, s.err)
			}
			if s.operator.latest.Number != s.first {
				t.Error("the view has changed")
			}
		})
	}
}

// The caller does not receive the rows of member 1, so its ballots cannot finish.
func TestCallerThatCannotWinDoesNotStopTheGroup(t *testing.T) {
	s := newScenarioWithSpare(t, 3)
	s.start(4)
	c := s.operator.begin(s.host(3), 4, true)
	s.wait("the change is proposed", func() bool { return c.attempt.proposed })
	stuck := s.operator.latest

	// Frames are dropped too, because the others would forward the rows in them.
	s.injectFaults(sim.Faults{Delay: time.Millisecond}, []minority.Fault{
		{Kind: minority.Cut, Member: 3, From: []fabric.MemberID{1}},
		{Kind: minority.DroppedFrames, Member: 3, From: []fabric.MemberID{2, 4}},
	})
	if !s.until(endpoint.MaxWaitStalls*time.Second, func() bool { return s.operator.latest != stuck }) {
		t.Fatalf("the view change has not ended: %v", s.err)
	}

	s.injector.Heal()
	s.wait("the change succeeds", func() bool { return c.done && c.err == nil })
}

// The planted bug lets the ballots of the others defeat every attempt. The checker must notice that, and the group must
// still commit between the attempts.
func TestGroupDeliversWhileChangeKeepsFailing(t *testing.T) {
	run := minorityRun{
		kind:    durableGroup,
		members: 5,
		senders: []fabric.MemberID{1, 5},
		faults: []minority.Fault{
			{Kind: minority.LateFrames, Member: 5, From: []fabric.MemberID{1, 2, 3, 4}, Delay: 1500 * time.Millisecond},
		},
		changes: []plannedChange{{caller: 1, member: 5, after: 2 * time.Second}},
		plant:   func(h *host) { h.endpoint.ViewChange().SetInsists(false) },
	}
	if _, err := run.run(t); !errors.Is(err, errChangeWaited) {
		t.Errorf("got %v, want %v", err, errChangeWaited)
	}
}
