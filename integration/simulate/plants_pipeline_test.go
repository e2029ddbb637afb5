package simulate

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/pipeline"
)

// pipelinePlants are injected bugs in the write pipeline.
var pipelinePlants = []plant{
	{
		check:   checkW1,
		name:    "a follower acknowledges before its sync",
		members: 3,
		put:     onCore(acksEarly(false), checkW3, checkW4),
	},
	{
		check:   checkW1,
		name:    "the leader acknowledges to itself before its sync",
		members: 3,
		put:     onCore(acksEarly(true), checkW3, checkW4),
	},
	{
		check:   checkDurable,
		name:    "a follower's pipeline acknowledges before its sync",
		members: 3,
		put:     onCore(acksEarly(false), checkW1, checkW3, checkW4),
	},
	{
		check:   checkDurable,
		name:    "the leader's pipeline acknowledges before its sync",
		members: 3,
		put:     onCore(acksEarly(true), checkW1, checkW3, checkW4),
	},
	{
		check:   checkW2,
		name:    "the loop writes without waiting for the queue",
		members: 3,
		put: onCore(func(_ *node, c pipelineCore) pipelineCore {
			return unblocked{pipelineCore: c, pipelined: false}
		}),
	},
	{
		check:   checkW3,
		name:    "the state machine does not wait for the log",
		members: 3,
		put:     onCore(func(_ *node, c pipelineCore) pipelineCore { return noAppliedWrite{pipelineCore: c} }),
	},
	{
		check:   checkW3,
		name:    "a snapshot is saved without a flush",
		members: 3,
		put:     onCore(func(_ *node, c pipelineCore) pipelineCore { return noFlush{pipelineCore: c} }),
	},
	{
		check:   checkW4,
		name:    "the loop ignores a hung disk",
		members: 3,
		put: onCore(func(_ *node, c pipelineCore) pipelineCore {
			return unblocked{pipelineCore: c, pipelined: true}
		}),
	},
	{check: checkRound, name: "a read joins a round that has begun", members: 3, put: func(cfg *Config) {
		onCore(func(_ *node, c pipelineCore) pipelineCore { return &joinsBegunRound{pipelineCore: c} })(cfg)
		cfg.hooks.network = func(c *sim.Config) { c.Faults.Delay = 20 * time.Millisecond }
	}},
}

// onCore injects a bug by wrapping each write pipeline, and ignores the given checks.
func onCore(wrap func(*node, pipelineCore) pipelineCore, mute ...string) func(*Config) {
	return func(cfg *Config) {
		cfg.Pipeline = true
		cfg.hooks.core = wrap
		cfg.hooks.mute = map[string]bool{}
		for _, check := range mute {
			cfg.hooks.mute[check] = true
		}
	}
}

func acksEarly(leader bool) func(*node, pipelineCore) pipelineCore {
	return func(n *node, c pipelineCore) pipelineCore { return earlyWritten{pipelineCore: c, n: n, leader: leader} }
}

// earlyWritten is a pipeline that regards a write as synced as soon as it begins, either at the
// leader or at the followers.
type earlyWritten struct {
	pipelineCore
	n      *node
	leader bool
}

func (e earlyWritten) NextWrite() (w pipeline.Write, ok bool) {
	if e.n.pipe.syncing {
		return w, false
	}

	w, ok = e.pipelineCore.NextWrite()
	if ok && e.n.leads == e.leader {
		e.Written()
	}
	return w, ok
}

func (e earlyWritten) Blocked() bool {
	awaitsRealSync := e.n.pipe.syncing && !e.Pipelined()
	return awaitsRealSync || e.pipelineCore.Blocked()
}

// unblocked is a pipeline that never blocks either the pipelined Readys or the other ones.
type unblocked struct {
	pipelineCore
	pipelined bool
}

func (u unblocked) Blocked() bool { return u.Pipelined() != u.pipelined && u.pipelineCore.Blocked() }

// noAppliedWrite is a pipeline that lets the state machine commit without waiting for the log.
type noAppliedWrite struct{ pipelineCore }

func (noAppliedWrite) AppliedWrite() uint64 { return 0 }

// noFlush is a pipeline that lets a snapshot be saved without waiting for the queued writes.
type noFlush struct{ pipelineCore }

func (noFlush) Flush() uint64 { return 0 }

// joinsBegunRound is a pipeline that adds a read to the latest round for as long as it is in flight.
type joinsBegunRound struct {
	pipelineCore
	latest, ended uint64
}

func (j *joinsBegunRound) Read() uint64 {
	if j.latest <= j.ended {
		j.latest = j.pipelineCore.Read()
	}
	return j.latest
}

func (j *joinsBegunRound) ReadIndexes() []pipeline.ReadIndex {
	results := j.pipelineCore.ReadIndexes()
	for _, r := range results {
		j.ended = r.Round
	}
	return results
}

// A leader with a pipeline sends and commits entries that are not on its own disk. Its peers must
// take that neither for a disk rollback (invariant H1) nor for a sign of a Byzantine member.
//
// A disk that stalls for seconds is different. If the leader then makes its own writes, it signs its
// entries late and is suspected, with or without a pipeline.
func TestSlowDisksWithPipelineRaiseNoSuspicion(t *testing.T) {
	cfg := Config{
		Seed: 1,
		Options: Options{
			Elections:         election.On,
			Relays:            true,
			Audit:             true,
			Retries:           true,
			DataCheck:         true,
			RollbackDetection: true,
		},
		Rollbacks: 1,
		Pipeline:  true,
		Duration:  35 * time.Second,
		Proposals: 1,
	}
	cfg.hooks.schedule = repeated(3*time.Second, "storage-slow-all", "storage-stall", "storage-slow")

	stalled := run(t, cfg)
	cfg.Pipeline = false
	without := run(t, cfg)
	if stalled.Failed() {
		t.Errorf("failures with a stalled disk: %v", stalled.Failures)
	}
	for reason, n := range stalled.Suspicions {
		if n > without.Suspicions[reason] {
			t.Errorf("a stalled disk raised the suspicions %v with a pipeline, and %v without",
				stalled.Suspicions, without.Suspicions)
		}
	}

	cfg.Pipeline = true
	cfg.hooks.schedule = repeated(3*time.Second, "storage-slow-all", "storage-slow")
	r := run(t, cfg)
	if r.Failed() || len(r.Suspicions) > 0 {
		t.Errorf("failures: %v; suspicions: %v", r.Failures, r.Suspicions)
	}
	if r.Stalls == 0 || r.StateWaits == 0 || r.RoundReads == 0 {
		t.Errorf("%d stalls, %d waits of the state machine and %d reads in rounds, want some of each",
			r.Stalls, r.StateWaits, r.RoundReads)
	}
	if !strings.Contains(r.Replay(), " --pipeline") {
		t.Errorf("the replay command %q lacks --pipeline", r.Replay())
	}
}
