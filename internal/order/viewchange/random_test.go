package viewchange

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// walk performs random actions. One seed in four uses walkWeighted, which looks for actions that
// are possible. The others use walkUniform, in which most actions have no effect, so that frames
// and rows stay in flight for a long time.
func (w *world) walk(r *rand.Rand, seed uint64) {
	if seed%4 > 0 {
		w.walkUniform(r, 300*len(w.nodes))
	} else {
		w.walkWeighted(r, 100*len(w.nodes))
	}
}

func (w *world) walkUniform(r *rand.Rand, steps int) {
	n := len(w.nodes)
	rare := 100 + r.IntN(1000*n)

	for s := 0; s < steps && w.err == nil; s++ {
		i := r.IntN(n)
		j := r.IntN(n)
		if r.IntN(rare) < 10 {
			w.disturb(r, i)
		}

		switch x := r.IntN(100); {
		case x < 25:
			w.publish(i, j)
		case x < 45:
			w.read(i, j)
		case x < 60:
			w.showRow(i, j)
		case x < 75:
			w.arrive(i, j)
		case x < 80:
			w.forward(i, j)
		case x < 95:
			w.saved(i)
		case x < 98:
			w.send(i)
		case x < 99:
			w.apply(i)
			w.pause(r, i)
		default:
			w.learn(i, j)
		}
	}
}

// walkWeighted randomizes the frequency of each kind of action and the set of slow links, because
// schedules drawn from a single distribution tend to find the same bugs.
func (w *world) walkWeighted(r *rand.Rand, steps int) {
	n := len(w.nodes)
	kinds := []func(i, j int) bool{
		w.publish,
		w.read,
		w.showRow,
		w.arrive,
		w.forward,
		w.learn,
		func(i, _ int) bool { return w.saved(i) },
		func(i, _ int) bool { return w.send(i) },
		func(i, _ int) bool { return w.apply(i) },
		func(i, _ int) bool { return w.pause(r, i) },
	}

	weights := []int{8, 8, 8, 8, 4, 1, 8, 2, 1, 1}
	sum := 0
	for k := range weights {
		weights[k] <<= r.IntN(4)
		sum += weights[k]
	}

	rare := 8 << r.IntN(5)
	slow := make([]bool, n*n)
	for k := range slow {
		slow[k] = r.IntN(4) == 0
	}

	for s := 0; s < steps && w.err == nil; s++ {
		if r.IntN(rare) == 0 {
			w.disturb(r, r.IntN(n))
		}

		x := r.IntN(sum)
		k := 0
		for ; x >= weights[k]; k++ {
			x -= weights[k]
		}

		// Try the links in turn until the action is possible on one.
		at := r.IntN(n * n)
		for range n * n {
			at = (at + 1) % (n * n)
			if slow[at] && r.IntN(16) > 0 {
				continue
			}
			if kinds[k](at/n, at%n) {
				break
			}
		}
	}
}

// pause advances member i's clock, usually by a little and occasionally by more than
// ReservationLength, and sometimes sets it back. It then makes the member promise to use no
// timestamp up to some time, which is usually ahead of that clock.
func (w *world) pause(r *rand.Rand, i int) bool {
	d := time.Duration(r.Int64N(reservationNanos >> (4 * r.IntN(6)) * 2))
	if r.IntN(16) == 0 {
		d = -d
	}
	return w.promise(i, d, time.Duration(r.IntN(3))*maxLookahead*2/3)
}

// disturb performs one of the rare actions: a configuration change, a proposal, a crash or, with
// turns, an expulsion.
func (w *world) disturb(r *rand.Rand, i int) {
	if w.turns && r.IntN(4) == 0 {
		other := (i + 1 + r.IntN(len(w.nodes)-1)) % len(w.nodes)
		w.expel(i, fabric.MemberID(other+1))
		w.proposeIfWanted(i)
		return
	}

	switch x := r.IntN(11); {
	case x == 10:
		w.configure(r.IntN(3), fabric.MemberID(1+i))
	case x < 4:
		w.proposeIfWanted(i)
	case x < 8:
		// Each other member is excluded with a probability of 1/4.
		others := set(1<<len(w.nodes)-1) &^ (1 << i)
		w.propose(i, set(r.Uint64()&r.Uint64())&others)
	default:
		w.crash(i, r.IntN(2) == 0)
	}
}

// A group that is not stable within these bounds violates invariant V2.
const (
	maxTurnsPerMember = 20
	maxStepsPerTurn   = 200
)

// settle delivers all traffic and lets members propose in turn until the group is stable. It
// reports a violation if view changes do not stop (invariant V2).
func (w *world) settle() {
	w.budget.ballots = 1000
	w.budget.frames = 0
	w.budget.crashes = 0

	for turn := range maxTurnsPerMember * len(w.nodes) {
		for range maxStepsPerTurn {
			if w.err != nil || !w.stepAll() {
				break
			}
		}
		if w.settled() || w.err != nil {
			return
		}

		if who := turn % len(w.nodes); !w.gone.has(who) {
			w.proposeIfWanted(who)
		}
	}
	w.fail(errV2, "%v", w.describe())
}

// stepAll performs each possible action once, and reports whether any had an effect.
func (w *world) stepAll() (moved bool) {
	for i := range w.nodes {
		if w.gone.has(i) {
			continue
		}
		moved = w.saved(i) || w.apply(i) || w.suspectGone(i) || moved
		for j := range w.nodes {
			if w.gone.has(j) {
				continue
			}
			moved = w.publish(i, j) || moved
			moved = w.read(i, j) || moved
			moved = w.arrive(i, j) || moved
			moved = w.adoptView(i, j) || moved
			moved = w.forward(i, j) || moved
		}
	}
	return moved
}

// settled reports whether all voters are members of the same view and have delivered the same
// frames.
func (w *world) settled() bool {
	cfg := w.configs[len(w.configs)-1]
	var first *node
	for i, n := range w.nodes {
		if w.gone.has(i) {
			continue
		}
		c := n.core
		if !cfg.isVoter(fabric.MemberID(i + 1)) {
			if c.rank >= 0 {
				return false
			}
			continue
		}
		if first == nil {
			first = n
		}

		inSameView := c.rank >= 0 && c.viewID == first.core.viewID && !c.wedged
		hasAllVoters := len(c.view.Members) == len(cfg.ids())-len(cfg.Learners)
		if !inSameView || !hasAllVoters || !sameConfig(&c.view.Config, &cfg) {
			return false
		}

		fromRunningMember := func(f testFrame) bool { return !w.gone.has(int(f.from.Member) - 1) }
		hasUndelivered := len(n.held) > 0 || slices.ContainsFunc(n.parked, fromRunningMember)
		if hasUndelivered || !slices.Equal(n.delivered, first.delivered) {
			return false
		}
	}
	return true
}

// describe returns the state of each member, for failure messages.
func (w *world) describe() (s []string) {
	for _, n := range w.nodes {
		c := n.core
		view := fmt.Sprintf("%v in view %v with rank %d, wedged %v", c.self, c.viewID, c.rank, c.wedged)
		votes := fmt.Sprintf("promised %v, accepted %v, excluded %b", c.votes.promised, c.votes.accepted, c.excluded)
		frames := fmt.Sprintf("%d parked, %d held, %d delivered", len(n.parked), len(n.held), len(n.delivered))
		s = append(s, view+", "+votes+", "+frames)
	}
	return s
}

var (
	worlds     = flag.Int("worlds", sweep.Size(50, 400), "number of random schedules for each group size")
	firstWorld = flag.Uint64("world", 1, "seed of the first random schedule")
)

func TestRandomSchedulesKeepInvariants(t *testing.T) {
	runRandomSchedules(t, *worlds, false)
}

func TestRandomSchedulesWithTurnsKeepInvariants(t *testing.T) {
	runRandomSchedules(t, *worlds/2, true)
}

// runRandomSchedules checks the given number of schedules for each group size.
func runRandomSchedules(t *testing.T, schedules int, turns bool) {
	for _, n := range []int{3, 4, 5, 7} {
		views := uint64(0)
		all := 0
		frames := 0
		for seed := *firstWorld; seed < *firstWorld+uint64(schedules); seed++ {
			r := rand.New(rand.NewPCG(seed, uint64(n)))
			w := newSettledWorld(n, budget{frames: 30, ballots: 12, crashes: 4, configs: r.IntN(5)}, turns)

			w.walk(r, seed)
			w.settle()
			if w.err != nil {
				t.Fatalf("seed %d, %d members: %v", seed, n, w.err)
			}

			all += len(w.check.views)
			for _, v := range w.check.views {
				views = max(views, v.Number)
			}
			for _, e := range w.check.ends {
				frames += len(e.delivered)
			}
		}
		t.Logf("%d members, %d schedules: %d views, highest number %d; %d frames delivered in completed views",
			n, schedules, all, views, frames)
	}
}
