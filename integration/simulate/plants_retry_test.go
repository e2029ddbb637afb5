package simulate

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	shipped "github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// retryPlants break the retry of proposals.
var retryPlants = []plant{
	{checkX1, "attempts are not bound to a term", 3, onRetries(func(e engine) engine { return unbound{e} })},
	{checkX1, "the proposer overlooks committed attempts", 3, onRetries(func(e engine) engine { return overlooking{e} })},
	{checkX1, "the leader overlooks appended attempts", 3, onRetries(func(e engine) engine { return blind{e} })},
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

func onRetries(wrap func(engine) engine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Retries, cfg.Elections = true, election.On
		cfg.hooks.engine = func(_ *node, e engine) engine { return wrap(e) }
		cfg.hooks.schedule = repeated(time.Second, "pause-leader", "split")
	}
}

// unbound removes the term from an attempt before raft sees it.
type unbound struct{ engine }

func (u unbound) Receive(now ordered.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	if shipped.IsAttempt(m) {
		m.Term = nil
	}
	return u.engine.Receive(now, from, m)
}

type overlooking struct{ engine }

func (f overlooking) Ready(now ordered.Instant, rd *raft.Ready) {
	without := *rd
	without.CommittedEntries = nil
	for _, e := range rd.CommittedEntries {
		without.CommittedEntries = append(without.CommittedEntries, &raftpb.Entry{Term: e.Term, Index: e.Index})
	}
	f.engine.Ready(now, &without)
}

type blind struct{ engine }

func (b blind) Ready(now ordered.Instant, rd *raft.Ready) {
	without := *rd
	without.Entries = nil
	b.engine.Ready(now, &without)
}

// With retries, every put must succeed across leader changes. Without retries, the same schedule
// loses some.
func TestPutsAtSurvivingMembersOutliveTheLeader(t *testing.T) {
	unanswered := func(retries bool) (n int) {
		for seed := range uint64(3) {
			cfg := Config{Seed: seed, Retries: retries, Elections: election.On}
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
				if call.put && !call.never && call.end == 0 && call.at > faultFree {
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
