package survey

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/raftdv/status"
)

// A cycle is a fault that recurs. It is present for the first part of each period.
type cycle struct {
	period  time.Duration
	present time.Duration
	phase   time.Duration
}

func (c cycle) isPresent(at time.Duration) bool { return (at+c.phase)%c.period < c.present }

// count returns how often the fault has begun.
func (c cycle) count(at time.Duration) uint64 { return uint64((at + c.phase) / c.period) }

// A history describes a cluster in which some followers keep crashing, and some links between followers flap.
// Every fault recurs within StreakLength.
type history struct {
	size     int
	stock    []int
	crashes  map[int]cycle
	flaps    map[pair]cycle
	interval time.Duration // between two inspections
	target   int
}

// assess returns what an inspection finds at a time.
func (h *history) assess(at time.Duration) *Assessment {
	s := scene{size: h.size, stock: h.stock}
	for i, c := range h.crashes {
		if c.isPresent(at) {
			s.dead = append(s.dead, i)
		}
	}
	for link, c := range h.flaps {
		if c.isPresent(at) {
			s.deaf = append(s.deaf, link)
		}
	}

	s.edit = func(i int, a *Answer) { h.addCounters(at, i, a) }
	a := s.assess()
	a.evidence.Time = assessedAt.Add(at)
	return a
}

// addCounters adds to the answer of member i the traces of the faults so far. It gives a member that runs
// etcd-dv only the counters of its own, so that each kind is tested alone.
func (h *history) addCounters(at time.Duration, i int, a *Answer) {
	const disconnections = "etcd_network_disconnected_peers_total{Local=%q,Remote=%q} %d\n"
	isStock := len(a.States) == 0

	if c, ok := h.crashes[i]; ok && isStock {
		addSeries(a, "process_start_time_seconds %d\n", 1+c.count(at))
	} else if ok {
		a.States[0].Incarnation = 1 + c.count(at)
	}

	for link, c := range h.flaps {
		switch {
		case link[0] != i:
		case !isStock:
			health := a.States[0].Health
			health.OwnLinks = append(health.OwnLinks, status.LinkHealth{Peer: idOf(link[1]), Silences: c.count(at)})
		case c.count(at) > 0:
			addSeries(a, disconnections, idOf(i), idOf(link[1]), c.count(at))
		}
	}
}

// A decider returns true once it would let the member stop.
type decider func(a *Assessment, name string) bool

func byStreak() decider {
	var s Streak
	return func(a *Assessment, name string) bool {
		complete, _ := s.Add(a, name)
		return complete
	}
}

// firstYes returns the time of the first yes, or false if there is none for twice the StreakLength.
func (h *history) firstYes(decide decider) (at time.Duration, ok bool) {
	for ; at <= 2*StreakLength; at += h.interval {
		if decide(h.assess(at), fmt.Sprint("m", h.target)) {
			return at, true
		}
	}
	return 0, false
}

// hasLastingQuorum reports whether the voters without faults, other than the target, include a majority that
// is linked with the leader m1 or, if that is the target, with each other.
func (h *history) hasLastingQuorum() bool {
	for set := range 1 << h.size {
		var group []int
		for i := 1; i <= h.size; i++ {
			if _, crashes := h.crashes[i]; set&(1<<(i-1)) != 0 && i != h.target && !crashes {
				group = append(group, i)
			}
		}

		flaps := false
		for link := range h.flaps {
			flaps = flaps || (slices.Contains(group, link[0]) && slices.Contains(group, link[1]))
		}
		if len(group) > h.size/2 && (!flaps || slices.Contains(group, 1)) {
			return true
		}
	}
	return false
}

func drawHistory(seed uint64) *history {
	rng := rand.New(rand.NewPCG(seed, 0))
	between := func(least, most time.Duration) time.Duration {
		return least + time.Duration(rng.Int64N(int64(most-least)))
	}

	h := &history{
		size:     3 + 2*rng.IntN(2),
		crashes:  make(map[int]cycle),
		flaps:    make(map[pair]cycle),
		interval: between(time.Second, 4*time.Second),
	}
	h.target = []int{1, 1 + rng.IntN(h.size)}[rng.IntN(2)]
	for i := 1; i <= h.size; i++ {
		if rng.IntN(2) == 0 {
			h.stock = append(h.stock, i)
		}
	}

	// Many faults are so short that they fall between two inspections.
	for range 1 + rng.IntN(h.size-2) {
		c := cycle{period: between(3*time.Second, StreakLength), present: between(1, time.Second)}
		c.phase = between(0, c.period)

		followers := rng.Perm(h.size - 1)
		if rng.IntN(2) == 0 {
			h.crashes[followers[0]+2] = c
		} else {
			h.flaps[pair{followers[0] + 2, followers[1] + 2}] = c
		}
	}
	return h
}

// allHistories is the number of random histories in the full sweep.
const allHistories = 2000

// wrongAnswers tries a decider on a number of random histories. It returns the seeds of up to limit histories in which
// the decider is wrong.
func wrongAnswers(newDecider func() decider, histories uint64, limit int) (seeds []uint64) {
	for seed := range histories {
		h := drawHistory(seed)
		if _, yes := h.firstYes(newDecider()); yes != h.hasLastingQuorum() {
			seeds = append(seeds, seed)
		}
		if len(seeds) == limit {
			break
		}
	}
	return seeds
}

func TestStreakIsRightWithFlappingLinksAndCrashLoops(t *testing.T) {
	for _, seed := range wrongAnswers(byStreak, sweep.Size[uint64](50, allHistories), 3) {
		h := drawHistory(seed)
		t.Errorf("seed %d: the answer is not yes=%t for %+v", seed, h.hasLastingQuorum(), h)
	}
}

func TestRandomHistoriesCatchWeakerRules(t *testing.T) {
	// blinded returns a streak that does not see some of the evidence.
	blinded := func(hide func(*Member)) func() decider {
		return func() decider {
			decide := byStreak()
			return func(a *Assessment, name string) bool {
				for _, m := range a.Members {
					hide(m)
				}
				return decide(a, name)
			}
		}
	}
	hideSeries := func(name string) func(*Member) {
		return func(m *Member) { delete(m.Metrics, name) }
	}

	for name, newDecider := range map[string]func() decider{
		"the first yes is taken": func() decider {
			return func(a *Assessment, name string) bool { return a.CheckStop(name) == nil }
		},
		"every fault prevents a yes": func() decider {
			return func(*Assessment, string) bool { return false }
		},
		"reconnections are missed":          blinded(hideSeries(disconnectionsMetric)),
		"restarts of stock etcd are missed": blinded(hideSeries(startTimeMetric)),
		"silences are missed": blinded(func(m *Member) {
			if m.State != nil {
				m.State.Health.OwnLinks = nil
			}
		}),
		"restarts of etcd-dv are missed": blinded(func(m *Member) {
			if m.State != nil {
				m.State.Incarnation = 0
			}
		}),
	} {
		if len(wrongAnswers(newDecider, allHistories, 1)) == 0 {
			t.Errorf("no history shows a wrong answer if %s", name)
		}
	}
}

func TestStreakNeedsTenSecondsAndSeveralInspections(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{
		time.Second:     StreakLength,
		6 * time.Second: (minStreakInspections - 1) * 6 * time.Second,
	} {
		h := history{target: 1, interval: interval}
		if got, _ := h.firstYes(byStreak()); got != want {
			t.Errorf("with an inspection every %v, the first yes comes after %v, want %v", interval, got, want)
		}
	}
}

func TestBrokenStreakSaysWhatHappenedBetweenInspections(t *testing.T) {
	brief := cycle{period: 2 * time.Second, present: time.Millisecond, phase: time.Second}
	for want, h := range map[string]history{
		"m3 has restarted":                         {crashes: map[int]cycle{3: brief}},
		"the link between m2 and m3 has been down": {flaps: map[pair]cycle{{3, 2}: brief}},
	} {
		var s Streak
		if _, err := s.Add(h.assess(0), "m1"); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Add(h.assess(brief.period), "m1"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want it to contain %q", err, want)
		}
	}
}

func TestStreakRequiresChecksOfNewConnectionsAfterTheQuestion(t *testing.T) {
	for _, c := range []struct {
		name    string
		stale   pair // the first member's last check of the second precedes the question
		wantYes bool
	}{
		{name: "all are new", wantYes: true},
		{name: "from the member to the leader", stale: pair{3, 1}},
		{name: "from the leader to the member", stale: pair{1, 3}},
		{name: "between the others", stale: pair{2, 1}, wantYes: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			streak := Streak{Asked: assessedAt}
			var yes bool
			var refusal error

			for at := time.Duration(0); at <= StreakLength; at += time.Second {
				s := scene{edit: checkedAt(at, c.stale)}
				a := s.assess()
				a.evidence.Time = assessedAt.Add(at)

				yes, refusal = streak.Add(a, "m3")
				if at < StreakLength && refusal != nil {
					t.Fatalf("the streak was broken after %v: %v", at, refusal)
				}
			}

			if yes != c.wantYes || (refusal == nil) != c.wantYes {
				t.Errorf("after %v the answer is %t with the refusal %v, want %t", StreakLength, yes, refusal, c.wantYes)
			}
		})
	}
}

// checkedAt returns an edit for an inspection at the given time after the question. All members have checked their
// connections a second earlier, except for one pair, whose check precedes the question.
func checkedAt(at time.Duration, stale pair) func(int, *Answer) {
	return func(member int, a *Answer) {
		for i, p := range a.States[0].Peers {
			age := time.Second
			if member == stale[0] && p.Member == idOf(stale[1]) {
				age += at
			}
			a.States[0].Peers[i].NewConnectionAge = new(float64(age.Milliseconds()))
		}
	}
}
