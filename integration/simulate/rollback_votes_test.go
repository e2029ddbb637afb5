package simulate

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// onlyForgottenWrites replaces the schedule of cfg with two faults in which a member forgets committed writes.
func onlyForgottenWrites(cfg *Config) {
	cfg.Rollbacks = 2
	cfg.Duration = 35 * time.Second
	cfg.Proposals = 1
	cfg.MinFaults = -1
	cfg.hooks.schedule = func([]Fault) []Fault {
		return []Fault{
			{Number: 0, Kind: "forgotten-writes", At: 4 * time.Second, For: time.Millisecond},
			{Number: 1, Kind: "forgotten-writes", At: 17 * time.Second, For: time.Millisecond},
		}
	}
}

// rollbackVariant returns one of the combinations of settings under which votes travel and are counted differently.
func rollbackVariant(seed uint64) Config {
	cfg := Config{Seed: seed, Members: 3 + 2*int(seed%2), Options: engine.Defaults()}
	switch seed / 2 % 3 {
	case 1:
		cfg.Elections = election.Off
	case 2:
		cfg.Ordered = true
	}
	return cfg
}

func TestCommittedWritesSurviveTheRollbackOfOneOfTheirHolders(t *testing.T) {
	injected := 0
	for seed := range uint64(sweep.Size(6, 30)) {
		cfg := rollbackVariant(*firstSeed + seed)
		onlyForgottenWrites(&cfg)

		r := run(t, cfg)
		if r.Failed() || r.UnsafeRollbacks > 0 {
			t.Errorf("seed %d: got the failures %v and %d unsafe rollbacks", cfg.Seed, r.Failures, r.UnsafeRollbacks)
		}
		injected += r.ForgottenWrites
	}

	if injected == 0 {
		t.Error("the fault never took effect")
	}
}

func TestCompleteClusterStartsAfterAllMembersWereRolledBackDifferently(t *testing.T) {
	reported := 0
	for seed := range uint64(sweep.Size(12, 60)) {
		reported += startAllFromOldDisks(t, rollbackVariant(*firstSeed+seed))
	}
	if reported == 0 {
		t.Error("no member learned of its rollback")
	}
}

// startAllFromOldDisks runs a cluster through several terms, and restarts each member from a copy of its disk of a
// random age. It returns the number of members that have learned of their rollback.
func startAllFromOldDisks(t *testing.T, cfg Config) (reported int) {
	defer seedEntropy(stream(cfg.Seed, streamRaft))()
	cfg.Rollbacks = 1 // This makes the members keep copies of their disks.
	c, err := newCluster(cfg)
	if err != nil {
		t.Fatal(err)
	}

	s := &injection{c: c, rng: stream(cfg.Seed, streamFault)}
	c.clients.start()
	for range 4 {
		c.net.Advance(4 * time.Second)
		s.crash(s.leaderOr())()
	}

	// Committed entries are lost for good, which the checkers would report.
	c.clients.stop()
	s.crash(c.members...)
	for _, m := range c.members {
		old := m.anyCopy(s)
		if cfg.Seed%5 != 0 {
			// With their latest memories, the members wait for positions that no log reaches.
			old.memory = m.node.features.Rollback.PeerPositions()
		}
		s.rollBackTo(m, &old, nil)
	}
	for _, m := range c.members {
		c.net.After(rand64(s.rng, 2*time.Second), m.start)
	}

	isWaiting := func(m *member) bool { return m.dead || len(m.node.features.Rollback.WaitsFor()) > 0 }
	works := func() bool {
		l := c.leader()
		return l != nil && l.node.applied == l.disk.position().LastIndex && !slices.ContainsFunc(c.members, isWaiting)
	}
	for end := c.net.Now() + 30*time.Second; !works(); c.net.Advance(raftTick) {
		if c.net.Now() > end {
			t.Errorf("seed %d: no leader has committed its log, or a member still withholds its vote", cfg.Seed)
			break
		}
	}

	for _, m := range c.members {
		if m.node.features.Rollback.Detected() {
			reported++
		}
	}
	return reported
}

func TestPlantedBugsInTheVotesOfRolledBackMembersAreCaught(t *testing.T) {
	for _, p := range rollbackVotePlants {
		if p.run(t) == nil {
			t.Errorf("check %q did not catch the bug %q", p.check, p.name)
		}
	}
}
