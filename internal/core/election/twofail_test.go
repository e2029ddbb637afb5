package election

import (
	mathrand "math/rand/v2"
	"testing"
	"time"
)

// twoFail returns an election among 4 to 9 members in which two nominees always fail, half of them
// by stalling. This mix has been the quickest to expose rare bugs.
func twoFail(seed uint64) electionRun {
	rng := mathrand.New(mathrand.NewPCG(seed, 77))
	bit := func() bool { return rng.IntN(2) == 0 }
	n := []int{4, 5, 6, 7, 8, 9, 9}[rng.IntN(7)]

	k := electionRun{
		setup: setup{
			seed:              seed,
			voters:            n,
			mode:              On,
			preVote:           true,
			checkQuorum:       true,
			lossy:             bit(),
			synchronizedTicks: bit(),
		},
		unequal: bit(),
		silent:  bit(),
		slow:    rng.IntN(16) == 0,
	}

	for range 2 {
		k.plan = append(k.plan, crash{at: phase(rng.IntN(int(phases))), silent: bit(), hang: bit()})
	}
	k.restartDelay = []time.Duration{10, 20, 30, 60, 120, 250}[rng.IntN(6)] * time.Millisecond
	return k
}

// The flags -trials and -seed select the elections.
func TestElectionRoundsStayBoundedWhenTwoCandidatesFail(t *testing.T) {
	var all tally
	for i := range uint64(*trials) {
		k := twoFail(*firstSeed + i)
		r, err := k.run()
		if err != nil {
			t.Errorf("go test ./internal/core/election -run %s -trials 1 -seed %d: n = %d: %v",
				t.Name(), *firstSeed+i, k.setup.voters, err)
		}
		all.add(r)
	}
	t.Log(&all)
}
