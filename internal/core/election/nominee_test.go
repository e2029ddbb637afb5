package election

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/placement"
)

// descendingTimeouts ranks the members in the opposite order to their IDs.
func descendingTimeouts(id uint64) time.Duration { return time.Minute / time.Duration(id) }

// rankedWorld returns a cluster of three with descending timeouts, in which member 2 has just been elected.
// Member 1 is the given one-way delay away from the others.
func rankedWorld(seed uint64, distance time.Duration) (*world, *node) {
	w := newWorld(setup{
		seed:        seed,
		voters:      3,
		mode:        On,
		preVote:     true,
		checkQuorum: true,
		timeout:     descendingTimeouts,
		distance:    map[uint64]time.Duration{1: distance},
	})

	leader := w.node(2)
	w.at(ms, func() {
		must(leader.rn.Campaign())
		w.pump(leader)
	})
	w.run(warmUp, nil)
	return w, leader
}

func wantLeader(t *testing.T, w *world, want uint64) {
	t.Helper()
	if err := w.err(); err != nil {
		t.Fatalf("seed %d: %v", w.setup.seed, err)
	}
	if w.leader() != w.node(want) {
		t.Errorf("seed %d: the leaders by term are %v, want member %d to lead", w.setup.seed, w.leaders, want)
	}
}

func TestShorterElectionTimeoutBreaksTiesButExcludesNoMember(t *testing.T) {
	for name, tc := range map[string]struct {
		distance   time.Duration
		nearLags   bool
		nearHealth Health
		want       uint64
	}{
		"one site":     {want: 3},
		"two sites":    {distance: 30 * ms, want: 3},
		"shorter log":  {nearLags: true, want: 1},
		"cannot apply": {nearHealth: Health{CannotApply: true}, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(10) {
				w, leader := rankedWorld(seed, tc.distance)
				w.node(3).arb.SetHealth(tc.nearHealth)
				w.cut[link{from: leader.id, to: 3}] = tc.nearLags
				w.load(leader, false)
				w.run(w.now+400*ms, nil)

				// A follower's shorter timeout is no reason for a transfer.
				wantLeader(t, w, leader.id)

				silent := seed%2 == 0
				w.crash(leader, silent)
				w.run(w.now+400*ms, nil)
				wantLeader(t, w, tc.want)
			}
		})
	}
}

func TestNomineeHasTheBestRankUnlessItIsDistant(t *testing.T) {
	type reports = map[uint64]placement.Report
	for name, tc := range map[string]struct {
		reports reports
		want    uint64
	}{
		"equals":           {reports{1: {}, 2: {}, 3: {}}, 1},
		"nearer":           {reports{1: {Distance: 2 * ms}, 2: {}, 3: {Distance: ms}}, 3},
		"unmeasured":       {reports{1: {Distance: placement.Unknown}, 2: {}, 3: {Distance: 90 * ms}}, 3},
		"preferred":        {reports{1: {}, 2: {}, 3: {Priority: 1, Distance: 9 * ms}}, 3},
		"avoided":          {reports{1: {Priority: -1}, 2: {}, 3: {}}, 3},
		"distant favorite": {reports{1: {Priority: 9, Distance: 60 * ms}, 2: {}, 3: {}}, 3},
		"all are distant":  {reports{1: {Distance: 50 * ms}, 2: {}, 3: {Priority: 1, Distance: 60 * ms}}, 3},

		// A member of an earlier release goes by the IDs, so all that endorse with it do.
		"a follower takes no part": {reports{2: {}, 3: {Priority: 1}}, 1},
		"the leader took no part":  {reports{1: {}, 3: {Priority: 1}}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(10) {
				w := newWorld(setup{seed: seed, voters: 3, mode: On, preVote: true, checkQuorum: true})
				for id, report := range tc.reports {
					w.node(id).arb.SetReport(report)
				}
				leader := w.node(2)
				w.at(ms, func() {
					must(leader.rn.Campaign())
					w.pump(leader)
				})
				w.run(warmUp, nil)

				w.crash(leader, false)
				w.run(w.now+400*ms, nil)
				wantLeader(t, w, tc.want)
				if w.attempts > 1 {
					t.Errorf("seed %d: the election took %d attempts", seed, w.attempts)
				}
			}
		})
	}
}

func TestPeerMayChangeItsElectionTimeoutOnlyByRestarting(t *testing.T) {
	c := newTestCluster(t, On, voters(1, 2), 1, 2)
	c.exchange()
	observer := c.arbiters[0]
	peer := c.arbiters[1]

	peer.cfg.ElectionTimeout = time.Minute
	row := fabric.Row{Owner: 2, Incarnation: 1, Version: c.rowNum + 1, Sections: peer.AppendSection(nil)}
	if err := observer.Row(c.now, &row); !errors.Is(err, ErrRow) {
		t.Errorf("without a restart, Row() = %v, want ErrRow", err)
	}

	row.Incarnation++
	must(observer.Row(c.now, &row))
	if got := observer.Rank(2).ElectionTimeout; got != time.Minute {
		t.Errorf("after a restart, the timeout is %v, want 1m", got)
	}

	// The peer may return as stock etcd.
	observer.Down(c.now, 2)
	if got := observer.Rank(2).ElectionTimeout; got != observer.cfg.ElectionTimeout {
		t.Errorf("after an exit, the timeout is %v, want the observer's own", got)
	}
}

// Members draw a new timeout whenever they start. In every other election, one of them also tells each peer
// a different one.
func TestElectionRoundsStayBoundedWithUnequalElectionTimeouts(t *testing.T) {
	for _, voters := range []int{3, 4, 5, 7} {
		for i := range uint64(*trials / 8) {
			seed := *firstSeed + i
			rng := rand.New(rand.NewPCG(seed, 6))

			run := batchScenario(seed, voters, On)
			run.setup.timeout = func(uint64) time.Duration { return time.Second << rng.IntN(3) }
			if rng.IntN(2) == 0 {
				run.setup.byzantine = 1 + rng.Uint64N(uint64(voters))
			}

			if _, err := run.run(); err != nil {
				t.Errorf("%d voters, seed %d, Byzantine member %d: %v", voters, seed, run.setup.byzantine, err)
			}
		}
	}
}

// falsifyTimeout returns a copy of the row of n with an extreme election timeout that depends on the receiver.
func falsifyTimeout(row fabric.Row, n, receiver *node) *fabric.Row {
	s := n.arb.section()
	s.electionTimeout = time.Duration(receiver.id%2) * time.Hour
	row.Sections = s.append(nil)
	return &row
}
