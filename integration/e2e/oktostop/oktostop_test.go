//go:build long

package oktostop

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	defaultStates = 100
	defaultSeed   = 1
	// leastPercent is the share of the states in which each of the two answers must be the only right one.
	leastPercent = 15

	// warmUp is how long a new cluster runs undisturbed, so that its failure detectors are active.
	warmUp = 4 * time.Second
	// settleTime is how long leaders and terms must stay the same before the question. It is twice the time
	// after which stock etcd closes a silent connection to a peer.
	settleTime = 10 * time.Second
	// earlyWriteTime is the duration of the workload earlyWrites.
	earlyWriteTime = 2 * time.Second
	// recoveryLimit bounds the wait for writes that must succeed, and outageLimit the wait for all others.
	recoveryLimit = 30 * time.Second
	outageLimit   = 10 * time.Second
)

var (
	states    = flag.Uint64("states", defaultStates, "number of states to draw")
	firstSeed = flag.Uint64("seed", defaultSeed, "seed of the first state; the other states use the following numbers")
	clusters  = flag.Int("clusters", 5, "number of clusters that run at the same time")
)

func TestAnswersAreRightInRandomStates(t *testing.T) {
	drawn := make(map[string]state)
	for i := range *states {
		seed := *firstSeed + i
		drawn[fmt.Sprintf("seed=%d", seed)] = draw(seed)
	}

	outcomes := playAll(t, drawn)
	if t.Failed() {
		t.Log("To replay the state of seed N and keep the members' logs:\n" +
			"make test-long PKG=./integration/e2e/oktostop RUN=RandomStates TESTFLAGS='-seed=N -states=1 -artifacts'")
	}

	checkConstantAnswerFails(t, outcomes, true)
	checkConstantAnswerFails(t, outcomes, false)
	if len(outcomes) >= defaultStates {
		checkLuckyAnswerFails(t, outcomes)
	}
}

// playAll plays each state in a subtest of the given name.
func playAll(t *testing.T, named map[string]state) (outcomes []outcome) {
	testenv.Require(t, testenv.Bridges()...)
	testenv.Require(t, testenv.Programs("nft")...)
	testenv.Require(t, testenv.Kernel(5, 8))

	// The compiler must not compete with running clusters.
	for _, program := range []cluster.Program{cluster.Etcd, cluster.EtcdDV, cluster.Tool} {
		build(t, program)
	}

	// The clusters mostly wait, so more of them run at once than t.Parallel would allow.
	slots := make(chan struct{}, max(*clusters, 1))
	results := make(chan outcome, len(named))
	var running sync.WaitGroup
	for _, name := range slices.Sorted(maps.Keys(named)) {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(name, func(t *testing.T) { results <- play(t, named[name]) })
		})
	}
	running.Wait()
	close(results)

	for o := range results {
		outcomes = append(outcomes, o)
	}
	return outcomes
}

// play builds a state, asks, stops the target, writes, and judges the answer.
func play(t *testing.T, st state) outcome {
	o := outcome{state: st}
	t.Log(o.state)

	s := newSite(t, o.state)
	s.settle(warmUp)
	s.injectFaults()

	stopWriters := func() {}
	if o.state.workload != noWrites {
		stopWriters = s.startWriters(func() {})
	}
	if o.state.workload == earlyWrites {
		time.Sleep(earlyWriteTime)
		stopWriters()
	}
	leaders := s.settle(settleTime)
	s.checkFaults()

	var output string
	if o.state.hasRecurringFaults() {
		freeze := s.startRecurringFaults()
		o.luckyYes = s.findsLuckyYes()
		o.yes, output = s.ask(waitFlag)
		o.leaderless = s.leaderless()
		freeze()
	} else {
		o.leaderless = s.leaderless()
		o.yes, output = s.ask()
	}
	stopWriters()
	s.stopTarget()

	limit := outageLimit
	if o.yes || o.state.restIsHealthy() {
		limit = recoveryLimit
	}
	o.wrote = s.acceptsWrites(limit)

	t.Logf("yes=%t healthy=%t wrote=%t; before: %s\n%s", o.yes, o.state.restIsHealthy(), o.wrote, leaders, output)
	if err := judge(o); err != nil {
		t.Errorf("%v; now: %s", err, s.leaders())
	}
	return o
}

// checkConstantAnswerFails is the negative control. It checks that the judge would often have rejected a
// command that always gives the same answer. A run that passes has thus seen plenty of the opposite answer.
func checkConstantAnswerFails(t *testing.T, outcomes []outcome, yes bool) {
	given := 0
	rejected := 0
	for _, o := range outcomes {
		if o.yes == yes {
			given++
		}
		o.yes = yes
		if judge(o) != nil {
			rejected++
		}
	}
	t.Logf("The answer yes=%t was given in %d of %d states, and would be wrong in %d.",
		yes, given, len(outcomes), rejected)

	// A shorter run can be one-sided by chance.
	least := len(outcomes) * leastPercent / 100
	if len(outcomes) >= defaultStates && rejected < least {
		t.Errorf("the constant answer yes=%t fails in %d states, want at least %d: check the draw and the faults",
			yes, rejected, least)
	}
}
