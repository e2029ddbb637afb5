//go:build !race

package barrier_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

const (
	simSeeds  = 1000
	simPhases = 12
	// simStep is the virtual time between two actions of the parties.
	simStep = time.Millisecond
	// simLimit is the virtual time in which all parties must finish. The faults never stop.
	simLimit = 2 * time.Minute
)

// A simParty is one party of a simulation, across its restarts.
type simParty struct {
	id      fabric.MemberID
	barrier *barrier.Barrier // nil while the party is down
	current int64            // the latest arrival of the running process
	passed  int64            // the latest result of Passed in the running process
	highest int64            // the highest arrival of any process
}

// A simulation runs two to six parties through their phases, with loss, cuts and restarts.
type simulation struct {
	network  *sim.Network
	random   *rand.Rand
	ids      []fabric.MemberID
	parties  []*simParty
	restarts int
	// plant, if not nil, wraps the handler of each party to give it a bug.
	plant func(fabric.Handler) fabric.Handler
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	faults := sim.Faults{
		Delay:     time.Millisecond,
		Jitter:    time.Millisecond,
		Loss:      0.2,
		Duplicate: 0.1,
		Corrupt:   0.05,
		Reorder:   0.1,
		CutEvery:  100 * time.Millisecond,
		CutFor:    100 * time.Millisecond,
	}
	network, err := sim.New(sim.Config{Seed: seed, Faults: faults, Wire: true, LinkTimeout: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}

	s := &simulation{network: network, random: rand.New(rand.NewPCG(seed, 0))}
	for i := range 2 + seed%5 {
		id := fabric.MemberID(i + 1)
		s.ids = append(s.ids, id)
		s.parties = append(s.parties, &simParty{id: id})
	}
	return s
}

// run lets random parties act until all have passed the last phase.
func (s *simulation) run() error {
	for !s.finished() {
		if s.network.Now() > simLimit {
			return errStuck
		}
		if err := s.act(s.parties[s.random.IntN(len(s.parties))]); err != nil {
			return err
		}

		s.network.Advance(simStep)
		if err := s.check(); err != nil {
			return err
		}
	}
	return nil
}

func (s *simulation) finished() bool {
	for _, p := range s.parties {
		if p.passed < simPhases {
			return false
		}
	}
	return true
}

// act lets a party start, crash, or arrive at its next phase.
func (s *simulation) act(p *simParty) error {
	switch {
	case p.barrier == nil && s.random.IntN(5) == 0:
		return s.start(p)
	case p.barrier == nil:
		return nil
	case s.random.IntN(300) == 0:
		s.network.Kill(p.id)
		*p = simParty{id: p.id, highest: p.highest}
		s.restarts++
		return nil
	case p.passed == p.current && p.current < simPhases:
		return s.arrive(p, p.current+1)
	}
	return nil
}

// start opens a party's barrier. After a restart, it continues at any phase that it had reached.
func (s *simulation) start(p *simParty) (err error) {
	attach := func(h fabric.Handler, _ uint64) (fabric.Port, error) {
		if s.plant != nil {
			h = s.plant(h)
		}
		return s.network.Join(p.id, h)
	}
	p.barrier, err = barrier.Open(barrier.Config{ID: p.id, Parties: s.ids, Attach: attach})
	if err != nil || p.highest == 0 {
		return err
	}
	return s.arrive(p, 1+s.random.Int64N(p.highest))
}

// arrive calls Wait without blocking, and checks its verdict.
func (s *simulation) arrive(p *simParty, phase int64) error {
	p.current = phase
	p.highest = max(p.highest, phase)

	err := p.barrier.Wait(expired(), phase)
	if errors.Is(err, context.Canceled) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.checkPassed(p, phase)
}

// check compares what has passed at each party with the arrivals that have really happened.
func (s *simulation) check() error {
	for _, p := range s.parties {
		if p.barrier == nil {
			continue
		}

		passed := p.barrier.Passed()
		if passed < p.passed {
			return fmt.Errorf("Passed fell from %d to %d at party %v", p.passed, passed, p.id)
		}
		p.passed = passed
		if err := s.checkPassed(p, passed); err != nil {
			return err
		}
	}
	return nil
}

func (s *simulation) checkPassed(p *simParty, phase int64) error {
	for _, other := range s.parties {
		if other.highest < phase {
			return fmt.Errorf("%w: party %v passed phase %d, but party %v has reached only %d",
				errEarly, p.id, phase, other.id, other.highest)
		}
	}
	return nil
}

// The simulation has one goroutine, and the race detector would slow it tenfold.
func TestSimulatedPartiesNeverPassEarlyAndAllFinish(t *testing.T) {
	restarts := 0
	for seed := range uint64(simSeeds) {
		s := newSimulation(t, seed)
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.network.Now(), err)
		}
		restarts += s.restarts
	}

	t.Logf("%d seeds with %d restarts", simSeeds, restarts)
	if restarts < simSeeds {
		t.Errorf("the simulations had only %d restarts, want at least %d", restarts, simSeeds)
	}
}

// excusesUnreachable has the bug that it takes any peer's row for that of a peer whose link is down.
type excusesUnreachable struct {
	fabric.Handler
	down fabric.MemberID
}

func (h *excusesUnreachable) Link(peer fabric.MemberID, state fabric.LinkState) {
	h.down = peer
	if state.Up {
		h.down = 0
	}
}

func (h *excusesUnreachable) Row(from fabric.MemberID, row fabric.Row) {
	h.Handler.Row(from, row)
	h.Handler.Row(h.down, row)
}

// ignoresRestarted has the bug that it compares the versions of rows across restarts.
type ignoresRestarted struct {
	fabric.Handler
	versions map[fabric.MemberID]uint64
}

func (h *ignoresRestarted) Row(from fabric.MemberID, row fabric.Row) {
	if row.Version > h.versions[from] {
		h.versions[from] = row.Version
		h.Handler.Row(from, row)
	}
}

func TestSimulationCatchesPlantedBugs(t *testing.T) {
	for _, bug := range []struct {
		name  string
		plant func(fabric.Handler) fabric.Handler
		want  error
	}{
		{
			name:  "an unreachable party is excused",
			plant: func(h fabric.Handler) fabric.Handler { return &excusesUnreachable{Handler: h} },
			want:  errEarly,
		},
		{
			name: "the rows of a restarted party are ignored",
			plant: func(h fabric.Handler) fabric.Handler {
				return &ignoresRestarted{Handler: h, versions: map[fabric.MemberID]uint64{}}
			},
			want: errStuck,
		},
	} {
		t.Run(bug.name, func(t *testing.T) {
			for seed := range uint64(simSeeds) {
				s := newSimulation(t, seed)
				s.plant = bug.plant
				if err := s.run(); errors.Is(err, bug.want) {
					t.Logf("seed %d: %v", seed, err)
					return
				}
			}
			t.Errorf("no seed reported that %v", bug.want)
		})
	}
}
