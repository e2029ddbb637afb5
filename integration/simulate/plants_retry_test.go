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
	{
		check:   checkX1,
		name:    "attempts are not bound to a term",
		members: 3,
		put:     onRetries(func(e memberEngine) memberEngine { return unbound{memberEngine: e} }),
	},
	{
		check:   checkX1,
		name:    "the proposer overlooks committed attempts",
		members: 3,
		put:     onRetries(func(e memberEngine) memberEngine { return ignoresCommitted{memberEngine: e} }),
	},
	{
		check:   checkX1,
		name:    "the leader overlooks appended attempts",
		members: 3,
		put:     onRetries(func(e memberEngine) memberEngine { return ignoresAppended{memberEngine: e} }),
	},
}

// repeated returns a schedule in which the given faults take turns, four seconds apart.
func repeated(length time.Duration, names ...string) func([]Fault) []Fault {
	return func([]Fault) (faults []Fault) {
		for i := range 7 {
			faults = append(faults, Fault{
				Number: i,
				Kind:   names[i%len(names)],
				At:     time.Duration(4+4*i) * time.Second,
				For:    length,
			})
		}
		return faults
	}
}

func onRetries(wrap func(memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Retries = true
		cfg.Elections = election.On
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

// ignoresCommitted is an engine that does not recognize its proposals among the committed entries.
type ignoresCommitted struct{ memberEngine }

func (f ignoresCommitted) Ready(now endpoint.Instant, rd *raft.Ready) {
	without := *rd
	without.CommittedEntries = nil
	for _, e := range rd.CommittedEntries {
		without.CommittedEntries = append(without.CommittedEntries, &raftpb.Entry{Term: e.Term, Index: e.Index})
	}
	f.memberEngine.Ready(now, &without)
}

// ignoresAppended is an engine that does not see the entries that raft appends.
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
				timedOut := !call.rejected && call.end == 0
				if call.put && timedOut && call.at > faultFree {
					n++
				}
			}
		}
		return n
	}

	with := unanswered(true)
	without := unanswered(false)
	if with != 0 || without == 0 {
		t.Errorf("%d puts timed out with retries and %d without, want none and some", with, without)
	}
}
