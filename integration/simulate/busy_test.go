package simulate

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// busyConfig returns a run with so many clients that attempts are batched, and reads gather others.
func busyConfig(seed uint64) Config {
	cfg := Config{
		Seed:      seed,
		Members:   3,
		Duration:  8 * time.Second,
		Proposals: 1,
		MinFaults: -1,
		Options:   Options{Elections: election.On, Retries: true, EarlyCommit: true, QuorumReads: true},
	}
	cfg.hooks.clients = 32
	cfg.hooks.think = 5 * time.Millisecond
	cfg.hooks.size = commandLen
	cfg.hooks.network = func(c *sim.Config) { c.Faults.Delay = 4 * time.Millisecond }
	cfg.hooks.schedule = func([]Fault) []Fault {
		return []Fault{
			{Number: 0, Kind: "pause-leader", At: 3 * time.Second, For: 500 * time.Millisecond},
			{Number: 1, Kind: "transfer", At: 4 * time.Second, For: 500 * time.Millisecond},
			{Number: 2, Kind: "split", At: 5 * time.Second, For: 500 * time.Millisecond},
		}
	}
	return cfg
}

func TestInvariantsHoldAtBusyMembers(t *testing.T) {
	for seed := range uint64(sweep.Size(1, 20)) {
		r := run(t, busyConfig(seed+1))
		if r.Failed() {
			t.Errorf("seed %d: %v", seed+1, r.Failures)
		}
		if r.Batches == 0 || r.GatheredReads == 0 || r.Retries == 0 {
			t.Errorf("seed %d: %d batches, %d gathered reads and %d retries, want some of each",
				seed+1, r.Batches, r.GatheredReads, r.Retries)
		}
	}
}

// repeatsBatch is an engine that sends each batched attempt a second time, without its number.
type repeatsBatch struct{ memberEngine }

func (b repeatsBatch) TakeBatch(dst []engine.Frame) []engine.Frame {
	for _, f := range b.memberEngine.TakeBatch(nil) {
		dst = append(dst, f)
		f.Ticket = 0
		f.Proposal = wire.ProposalHeader{}
		dst = append(dst, f)
	}
	return dst
}

func TestBatchThatIsSentTwiceIsCaught(t *testing.T) {
	cfg := busyConfig(1)
	cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return repeatsBatch{e} }

	r := run(t, cfg)
	if !slices.ContainsFunc(r.Failures, func(f Failure) bool { return f.Check == checkX1 }) {
		t.Errorf("the failures are %v, want one of %s", r.Failures, checkX1)
	}
}
