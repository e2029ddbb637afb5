package simulate

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// retryPlants are injected bugs in the retry of proposals.
var retryPlants = []plant{
	{checkX1, "attempts are not bound to a term", 3, onRetries(func(e memberEngine) memberEngine { return unbound{e} })},
	{checkX1, "the proposer overlooks committed attempts", 3, onRetries(func(e memberEngine) memberEngine { return ignoresCommitted{e} })},
	{checkX1, "the leader overlooks appended attempts", 3, onRetries(func(e memberEngine) memberEngine { return ignoresAppended{e} })},
}

// repeated returns a schedule in which the given faults take turns, four seconds apart.
func repeated(length time.Duration, names ...string) func([]Fault) []Fault {
	return func([]Fault) (faults []Fault) {
		for i := range 7 {
			faults = append(faults, Fault{i, names[i%len(names)], time.Duration(4+4*i) * time.Second, length})
		}
		return faults
	}
}

func onRetries(wrap func(memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Retries, cfg.Elections = true, election.On
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return wrap(e) }
		cfg.hooks.schedule = repeated(time.Second, "pause-leader", "split")
	}
}

// unbound is an engine that removes the term from a forwarded proposal, so that raft accepts the
// proposal in any term.
type unbound struct{ memberEngine }

func (u unbound) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	if engine.IsAttempt(m) {
		m.Term = nil
	}
	return u.memberEngine.Receive(now, from, m)
}

type ignoresCommitted struct{ memberEngine }

func (f ignoresCommitted) Ready(now endpoint.Instant, rd *raft.Ready) {
	without := *rd
	without.CommittedEntries = nil
	for _, e := range rd.CommittedEntries {
		without.CommittedEntries = append(without.CommittedEntries, &raftpb.Entry{Term: e.Term, Index: e.Index})
	}
	f.memberEngine.Ready(now, &without)
}

type ignoresAppended struct{ memberEngine }

func (b ignoresAppended) Ready(now endpoint.Instant, rd *raft.Ready) {
	without := *rd
	without.Entries = nil
	b.memberEngine.Ready(now, &without)
}

// With retries, every put must succeed across leader changes. Without retries, the same schedule
// loses some.
func TestRetriedPutsSucceedAcrossLeaderChanges(t *testing.T) {
	unanswered := func(retries bool) (n int) {
		for _, seed := range sweep.Size([]uint64{1}, []uint64{0, 1, 2}) {
			cfg := Config{Seed: seed, Options: Options{Retries: retries, Elections: election.On}}
			cfg.hooks.schedule = repeated(time.Second, "pause-leader", "transfer")
			restore := seedEntropy(stream(seed, streamRaft))
			c, err := newCluster(cfg)
			if err != nil {
				t.Fatal(err)
			}
			c.guarded(c.run)
			restore()
			if c.report.Failed() {
				t.Fatal(c.report.Failures)
			}
			for _, call := range c.clients.calls {
				if call.put && !call.rejected && call.end == 0 && call.at > faultFree {
					n++
				}
			}
		}
		return n
	}
	if with, without := unanswered(true), unanswered(false); with != 0 || without == 0 {
		t.Errorf("%d puts timed out with retries and %d without, want none and some", with, without)
	}
}
