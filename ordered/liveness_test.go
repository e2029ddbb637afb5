//go:build !race

package ordered

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/minority"
	"github.com/raftdv/dv/internal/order/viewchange"
)

var minoritySeeds = flag.Uint64("minority-seeds", sweep.Size[uint64](3, 20),
	"number of seeds for each kind of group in TestHealthyMajorityKeepsDelivering")

const (
	// sendEvery is the interval between the messages of each sender.
	sendEvery = 100 * time.Millisecond
	// rejoinLimit covers the longest suspicion, a view change and a state transfer.
	rejoinLimit = 40 * time.Second
)

// A groupKind selects a group's mode and the class of its messages.
type groupKind struct {
	name  string
	mode  mode
	class fabric.Class
}

var (
	volatileGroup = groupKind{name: "volatile", mode: modeVolatile, class: fabric.ClassAgreed}
	safeGroup     = groupKind{name: "safe", mode: modeVolatile, class: fabric.ClassSafe}
	durableGroup  = groupKind{name: "durable", mode: modeDurable, class: fabric.ClassAgreed}
	groupKinds    = []groupKind{volatileGroup, safeGroup, durableGroup}
)

// A minorityRun is a simulation in which only a minority of the members has faults. It checks invariant V3.
type minorityRun struct {
	kind    groupKind
	seed    uint64
	members int
	senders []fabric.MemberID // one must be healthy
	faults  []minority.Fault
	changes []plannedChange // are made one after the other
	length  time.Duration
	window  int         // 0 selects the default
	plant   func(*host) // if not nil, plants a bug before each step of a member
}

func randomMinorityRun(kind groupKind, seed uint64) minorityRun {
	r := rand.New(rand.NewPCG(seed, 2))
	run := minorityRun{
		kind:    kind,
		seed:    seed,
		members: []int{3, 3, 4, 5, 5, 7}[r.IntN(6)],
		length:  []time.Duration{25, 25, 25, 70}[r.IntN(4)] * time.Second,
		window:  []int{16, 1024}[r.IntN(2)],
	}
	run.faults = minority.RandomFaults(r, run.members)

	healthy := minority.Healthy(run.members, run.faults)
	always := healthy[r.IntN(len(healthy))]
	for id := fabric.MemberID(1); int(id) <= run.members; id++ {
		if id == always || r.IntN(2) == 0 {
			run.senders = append(run.senders, id)
		}
	}

	if r.IntN(3) > 0 {
		run.changes = randomChanges(r, run.members, run.faults)
	}
	return run
}

// A minorityResult holds the measurements of a minorityRun.
type minorityResult struct {
	*minority.Progress
	longestChange time.Duration
}

// run injects the faults into a settled group, and then lets it recover.
func (r minorityRun) run(t testing.TB) (minorityResult, error) {
	link := sim.Faults{Delay: time.Millisecond, Jitter: 100 * time.Microsecond}
	w := newServiceSim(t, r.members+1, sim.Config{Seed: r.seed, Faults: link}, r.kind.mode)
	w.endpoint.Window = r.window
	w.endpoint.WindowBytes = 1 << 20
	w.stateSize = 1 << 10
	founders := w.voters()[:r.members]
	w.start(founders...)
	scenario{serviceSim: w, t: t}.grow(founders...)

	healthy := minority.Healthy(r.members, r.faults)
	stallAfter := w.hosts[0].endpoint.Config().StallAfter
	progress := minority.NewProgress(w.net.Now(), stallAfter, r.members-len(healthy))
	w.delivered = func(h *host) { progress.Delivered(w.net.Now(), h.id) }
	w.injectFaults(link, r.faults)
	w.injector.Progress = progress
	w.before = r.plant
	changes := newChangeSeries(w, r.changes, healthy)

	for end := w.net.Now() + r.length; (w.net.Now() < end || changes.isOwed()) && w.err == nil; {
		r.sendAll(w)
		progress.Installed(w.net.Now(), w.operator.latest.Number)
		w.net.Advance(sendEvery)

		if err := errors.Join(progress.Check(w.net.Now(), healthy, len(healthy)), changes.step()); err != nil {
			return minorityResult{progress, changes.longest}, fmt.Errorf("at %v: %w", w.net.Now(), err)
		}
	}

	w.injector.Heal()
	if !w.until(rejoinLimit, changes.finish) || !w.until(rejoinLimit, w.settled) {
		w.failStuck()
	}
	w.finish()
	return minorityResult{progress, changes.longest}, w.err
}

// sendAll lets each running sender try to send one message within the next interval.
func (r minorityRun) sendAll(w *serviceSim) {
	for _, h := range w.running() {
		if !slices.Contains(r.senders, h.id) {
			continue
		}

		h.later(time.Duration(w.rand.Int64N(int64(sendEvery))), func() {
			_, _ = h.send(h.instant(), r.kind.class, []byte(w.unique()))
		})
	}
}

// injectFaults schedules the faults. link describes the links that have none.
func (w *serviceSim) injectFaults(link sim.Faults, faults []minority.Fault) {
	w.injector = &minority.Injector{Net: w.net, Members: len(w.hosts), Link: link}
	w.injector.SetCrashed = func(id fabric.MemberID, crashed bool) {
		switch {
		case !crashed:
			w.start(id)
		case w.hosts[id-1] != nil: // A removed member has stopped by itself.
			w.kill(id)
		}
	}
	w.injector.SetCut = func(from, to fabric.MemberID, cut bool) {
		if cut {
			w.net.Cut(from, to)
		} else {
			w.net.Restore(from, to)
		}
	}
	w.injector.Inject(faults)
}

func TestHealthyMajorityKeepsDelivering(t *testing.T) {
	for _, kind := range groupKinds {
		t.Run(kind.name, func(t *testing.T) {
			var longest, longestChange time.Duration
			mostViews := 0
			for seed := *stormSeed; seed < *stormSeed+*minoritySeeds; seed++ {
				run := randomMinorityRun(kind, seed)
				progress, err := run.run(t)
				if err != nil {
					t.Errorf("%v\n%+v\nreplay: go test ./ordered -run %s -storm=%d -minority-seeds=1",
						err, run, t.Name(), seed)
				}

				longest = max(longest, progress.LongestWait)
				longestChange = max(longestChange, progress.longestChange)
				mostViews = max(mostViews, progress.MostViews)
			}
			t.Logf("%d seeds: the longest wait was %v, the longest change took %v, and a minute had at most %d views",
				*minoritySeeds, longest, longestChange, mostViews)
		})
	}
}

// Each of these faults once stopped a group, or made it change its view without pause.
func TestLastingFaultsCauseShortPausesAndFewViews(t *testing.T) {
	type ids = []fabric.MemberID
	late := func(from fabric.MemberID, to ids, delay time.Duration) minority.Fault {
		return minority.Fault{Kind: minority.LateFrames, Member: from, To: to, Delay: delay}
	}
	dropped := func(from fabric.MemberID, to ids) minority.Fault {
		return minority.Fault{Kind: minority.DroppedFrames, Member: from, To: to}
	}
	flapping := func(kind minority.FaultKind, id fabric.MemberID, peers ids) minority.Fault {
		const period = 300 * time.Millisecond
		return minority.Fault{Kind: kind, Member: id, To: peers, From: peers, On: period, Off: period}
	}
	dead := minority.Fault{Kind: minority.Crash, Member: 5}

	for _, tc := range []struct {
		name    string
		members int
		senders ids
		faults  []minority.Fault
	}{
		{"slow sender", 3, ids{1, 2, 3}, []minority.Fault{late(1, ids{2, 3}, 20*time.Second)}},
		{"excluded member suspects the others", 3, ids{1, 3}, []minority.Fault{dropped(1, ids{2, 3})}},
		{"tie of four", 4, ids{1, 2, 3, 4}, []minority.Fault{late(1, ids{2, 3}, 20*time.Second)}},
		{"tie of four beside a dead member", 5, ids{1, 2, 3, 4}, []minority.Fault{dead, late(1, ids{2, 3}, 20*time.Second)}},
		{"reports of a silent member are lost", 3, ids{3}, []minority.Fault{dropped(1, ids{2})}},
		{"reports of a silent member reach nobody", 3, ids{3}, []minority.Fault{dropped(1, ids{2, 3})}},
		{"flapping links", 3, ids{3}, []minority.Fault{flapping(minority.Cut, 1, ids{2, 3})}},
		{"crash loop", 3, ids{3}, []minority.Fault{flapping(minority.Crash, 1, nil)}},
		{"crash loop beside a slow view change", 5, ids{3, 4, 5}, []minority.Fault{
			flapping(minority.Crash, 3, nil),
			{Kind: minority.DroppedFrames, Member: 5, To: ids{1, 2, 3}, From: ids{1, 2, 3}},
		}},
		{"rows are forwarded by a faulty member", 5, ids{2, 3, 4}, []minority.Fault{
			dropped(1, ids{4}),
			{Kind: minority.Cut, Member: 2, To: ids{4}},
		}},
		{"beacons are later than views", 3, ids{3}, []minority.Fault{
			{Kind: minority.LateFrames, Member: 1, From: ids{2, 3}, Delay: 5 * time.Second},
		}},
	} {
		for _, kind := range groupKinds {
			t.Run(tc.name+"/"+kind.name, func(t *testing.T) {
				run := minorityRun{
					kind:    kind,
					members: tc.members,
					senders: tc.senders,
					faults:  tc.faults,
					length:  sweep.Size(20*time.Second, time.Minute),
				}
				progress, err := run.run(t)
				if err != nil {
					t.Fatal(err)
				}
				if progress.LongestWait > 5*time.Second {
					t.Errorf("the longest wait was %v, want at most 5s", progress.LongestWait)
				}
				if flaps := tc.faults[0].Off != 0; !flaps && progress.MostViews > 20 {
					t.Errorf("a minute had %d views, want at most 20", progress.MostViews)
				}
			})
		}
	}
}

// Member 3 returns while the other two blame each other for a view that cannot end, so its suspicion decides.
func TestMemberOutsideViewSuspectsTheFaultyOne(t *testing.T) {
	others := []fabric.MemberID{2, 3}
	for name, fault := range map[string]minority.Fault{
		"uplink":   {Kind: minority.DroppedFrames, Member: 1, To: others},
		"downlink": {Kind: minority.DroppedFrames, Member: 1, From: others},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t, 3)
			s.kill(3)
			s.wait("member 3 is excluded", s.settled)
			s.injectFaults(sim.Faults{Delay: time.Millisecond}, []minority.Fault{fault})
			s.net.Advance(time.Millisecond)
			if err := errors.Join(s.host(1).sendSmall(), s.host(2).sendSmall()); err != nil {
				t.Fatal(err)
			}

			stuck := s.operator.latest
			s.start(3)
			s.wait("the view changes", func() bool { return s.operator.latest != stuck })
			if got := viewchange.MemberIDs(s.operator.latest.Members); !slices.Equal(got, others) {
				t.Errorf("the next view has the members %v, want %v", got, others)
			}
		})
	}
}

func TestProgressCheckerCatchesPlantedBugs(t *testing.T) {
	others := []fabric.MemberID{2, 3}
	for name, tc := range map[string]struct {
		fault minority.Fault
		plant func(*host)
		want  error
	}{
		"nobody asks for missing reports": {
			fault: minority.Fault{Kind: minority.DroppedFrames, Member: 1, To: others},
			plant: func(h *host) { h.commits.inquiredAt = h.sim.net.Now() },
			want:  minority.ErrWaited,
		},
		"a flapping member is always forgiven": {
			fault: minority.Fault{Kind: minority.Cut, Member: 1, To: others, On: time.Second / 2, Off: time.Second / 4},
			plant: func(h *host) {
				h.endpoint.SetLeader(h.instant(), 1)
				h.endpoint.SetLeader(h.instant(), 0)
			},
			want: minority.ErrViews,
		},
	} {
		run := minorityRun{
			kind:    durableGroup,
			members: 3,
			senders: others,
			faults:  []minority.Fault{tc.fault},
			length:  30 * time.Second,
			plant:   tc.plant,
		}
		if _, err := run.run(t); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}

// Member 1 keeps receiving or sending frames of its backlog, but the view change must not wait for all of them.
func TestViewChangeDoesNotWaitForBacklogOfThinLink(t *testing.T) {
	others := []fabric.MemberID{2, 3, 4, 5}
	for name, thin := range map[string]minority.Fault{
		"uplink":        {Kind: minority.ThinLink, Member: 1, To: others, Delay: 400 * time.Millisecond},
		"uplink to two": {Kind: minority.ThinLink, Member: 1, To: others[:2], Delay: 400 * time.Millisecond},
		"downlink":      {Kind: minority.ThinLink, Member: 1, From: others, Delay: 400 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			run := minorityRun{
				kind:    volatileGroup,
				members: 5,
				senders: []fabric.MemberID{1, 2},
				faults:  []minority.Fault{thin, {Kind: minority.Crash, Member: 5, After: 15 * time.Second}},
				length:  45 * time.Second,
			}
			if _, err := run.run(t); err != nil {
				t.Error(err)
			}
		})
	}
}

// A member that is needed for a majority may not run for long.
func TestRestartedMemberSoonHelpsToExcludeDeadOne(t *testing.T) {
	s := newScenario(t, 3)
	s.kill(1, 3)
	s.net.Advance(2 * time.Second)

	s.start(3)
	if !s.until(500*time.Millisecond, func() bool { return s.operator.latest.Number > s.first }) {
		t.Errorf("no view has formed within 500ms: %v", s.err)
	}
}

// In a group of two, no member can be excluded.
func TestGroupThatWaitsTooLongNamesTheMember(t *testing.T) {
	for _, kind := range groupKinds {
		t.Run(kind.name, func(t *testing.T) {
			link := sim.Faults{Delay: time.Millisecond}
			s := startScenario(t, newServiceSim(t, 2, sim.Config{Seed: 1, Faults: link}, kind.mode))
			hasWarned := func() bool {
				return slices.ContainsFunc(s.host(1).warnings, func(err error) bool {
					return strings.Contains(err.Error(), "the group waits for the members [2]")
				})
			}

			s.net.Advance(30 * time.Second)
			if hasWarned() {
				t.Fatal("an idle group has warned")
			}

			s.injectFaults(link, []minority.Fault{{Kind: minority.DroppedFrames, Member: 2, To: []fabric.MemberID{1}}})
			s.net.Advance(time.Millisecond)
			if _, err := s.host(2).send(s.host(2).instant(), kind.class, nil); err != nil {
				t.Fatal(err)
			}
			s.host(2).act()

			if s.until((endpoint.MaxWaitStalls-2)*time.Second, hasWarned) {
				t.Error("the warning came before the bound")
			}
			if !s.until(5*time.Second, hasWarned) {
				t.Errorf("no warning names member 2: %v", s.host(1).warnings)
			}
		})
	}
}
