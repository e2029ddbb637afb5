package simulate

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// sharedReadPlants are injected bugs in the reads of a Node.
var sharedReadPlants = []plant{
	{
		check:   checkQ2,
		name:    "a read joins a request that has been made",
		members: 3,
		put:     onReadQueue(func(q readQueue) readQueue { return &joinsMadeRequest{readQueue: q} }),
	},
	{
		check:   checkQ2,
		name:    "a read takes the answer to an earlier question",
		members: 3,
		put:     onEarly(onReadQueue(func(q readQueue) readQueue { return takesEarlierAnswer{q} })),
	},
	{
		check:   checkQ2,
		name:    "a test of leadership shares a quorum read",
		members: 3,
		put:     onEarly(alterSharedRead(func(r *engine.SharedRead) { r.TestsLeadership = false })),
	},
	{
		check:   checkQ2,
		name:    "a shared read outlives its deadline",
		members: 3,
		put:     alterSharedRead(func(r *engine.SharedRead) { r.Deadline += time.Minute }),
	},
	{check: checkC4, name: "shared reads ignore the floor", members: 3, put: onEarly(func(cfg *Config) {
		cfg.hooks.sharedReads = soundReadQueue
		cfg.hooks.engine = func(n *node, e memberEngine) memberEngine { return prematureReads{memberEngine: e, n: n} }
	})},
}

func soundReadQueue(q readQueue) readQueue { return q }

func onReadQueue(wrap func(readQueue) readQueue) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.hooks.sharedReads = wrap
		cfg.hooks.network = func(c *sim.Config) { c.Faults.Delay = 4 * time.Millisecond } // Requests overlap.
	}
}

// joinsMadeRequest takes the answer to any request for that to the newest one.
type joinsMadeRequest struct {
	readQueue
	newest []byte
}

func (j *joinsMadeRequest) Step(now endpoint.Instant, rules engine.ReadRules, applied uint64) []byte {
	request := j.readQueue.Step(now, rules, applied)
	if request != nil {
		j.newest = request
	}
	return request
}

func (j *joinsMadeRequest) Raft(now time.Duration, s raft.ReadState) {
	j.readQueue.Raft(now, raft.ReadState{Index: s.Index, RequestCtx: j.newest})
}

// takesEarlierAnswer takes the answer to a question for that to the next one.
type takesEarlierAnswer struct{ readQueue }

func (e takesEarlierAnswer) Majority(now time.Duration, a engine.ReadIndex) {
	a.Question++
	e.readQueue.Majority(now, a)
}

func alterSharedRead(alter func(*engine.SharedRead)) func(cfg *Config) {
	return onReadQueue(func(q readQueue) readQueue { return alteredReads{readQueue: q, alter: alter} })
}

type alteredReads struct {
	readQueue
	alter func(*engine.SharedRead)
}

func (a alteredReads) Add(now time.Duration, r engine.SharedRead) (uint64, bool) {
	a.alter(&r)
	return a.readQueue.Add(now, r)
}

func TestSharedReadsAreLinearizableAtBusyMembers(t *testing.T) {
	for seed := range uint64(sweep.Size(4, 40)) {
		cfg := busyConfig(seed + 1)
		cfg.QuorumReads = seed&1 != 0
		cfg.EarlyCommit = seed&2 != 0
		cfg.hooks.sharedReads = soundReadQueue

		r := run(t, cfg)
		if r.Failed() || slices.Contains([]int{r.Reads, r.GatheredReads}, 0) {
			t.Errorf("seed %d: %d reads, of which %d gathered others, with the failures %v", seed+1, r.Reads, r.GatheredReads, r.Failures)
		}
	}
}
