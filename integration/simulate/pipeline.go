package simulate

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/pipeline"
)

// This file drives the write pipeline as etcd-dv does (see package internal/etcd/raftnode). The
// Ready loop in node.go stays the same, except that it hands its writes to the pipeline. The writer
// is a chain of timers, so a crash loses the queue and part of the write in progress.

const (
	// In etcd-dv, the writer and raft's inputs run concurrently with the Ready loop. To produce
	// those interleavings, one in loopDelayEvery steps of the loop takes up to maxLoopDelay.
	loopDelayEvery = 4
	maxLoopDelay   = 200 * time.Microsecond
)

// pipelineCore is implemented by *pipeline.Core. Tests wrap it to inject bugs.
type pipelineCore interface {
	Advance()
	AppliedWrite() uint64
	Blocked() bool
	Deadline() time.Duration
	Flush() uint64
	IsWritten(uint64) bool
	NextWrite() (pipeline.Write, bool)
	Pipelined() bool
	Raft() *raft.RawNode
	Read() uint64
	ReadIndexes() []pipeline.ReadIndex
	Ready(time.Duration) (raft.Ready, bool)
	Save() bool
	Stats() pipeline.Stats
	Step(*raftpb.Message) error
	Tick()
	Written()
}

// pipelineState is the state of a node's write pipeline.
type pipelineState struct {
	core       pipelineCore
	resume     func()        // continues the Ready loop; nil unless the core blocks it
	waiters    []writeWaiter // in the order in which they began to wait
	committing bool          // a commit of the state machine is among the waiters
	syncing    bool          // a background write is in progress
	syncTicks  int           // raft ticks since that write began
	roundAt    time.Duration // the core's deadline that a timer is set for; zero if none
}

// A writeWaiter is a function to call when the write with the given number is on disk.
type writeWaiter struct {
	write uint64
	then  func()
}

// mixesPipeline reports whether each member decides at every start whether it uses the pipeline.
func (c *Config) mixesPipeline() bool { return c.Seed%3 == 0 }

// newRaft creates the node's raft, with or without a write pipeline.
func (n *node) newRaft(rc *raft.Config) (err error) {
	cfg := &n.c.cfg
	optsOut := cfg.Pipeline && cfg.mixesPipeline() && n.c.pipelineRNG.IntN(2) == 0
	if !cfg.Pipeline || optsOut {
		n.rn, err = raft.NewRawNode(rc)
		return err
	}

	core, err := pipeline.New(rc)
	if err != nil {
		return err
	}

	n.c.trace("%s starts with the write pipeline", n.m.id)
	n.pipe = &pipelineState{core: core}
	if h := cfg.hooks.core; h != nil {
		n.pipe.core = h(n, core)
	}
	return nil
}

// rawNode returns raft for inputs other than messages and ticks. The result must not be kept.
func (n *node) rawNode() *raft.RawNode {
	if n.pipe == nil {
		return n.rn
	}
	return n.pipe.core.Raft()
}

func (n *node) stepRaft(m *raftpb.Message) error {
	if n.pipe == nil {
		return n.rn.Step(m)
	}
	return n.pipe.core.Step(m)
}

func (n *node) tickRaft() {
	if n.pipe == nil {
		n.rn.Tick()
		return
	}
	n.pipe.syncTicks++
	n.pipe.core.Tick()
}

// advance tells raft that the loop has handled rd.
func (n *node) advance(rd raft.Ready) {
	if n.pipe == nil {
		n.rn.Advance(rd)
		return
	}
	n.pipe.core.Advance()
	n.checkOwnAcknowledgment()
	n.tickIfDue()
}

// pumpPipeline implements pump for a node with a write pipeline.
func (n *node) pumpPipeline() (moved bool) {
	for !n.m.dead {
		rd, ok := n.pipe.core.Ready(n.m.clock())
		ended := n.endRounds()
		if ok {
			n.continueLoop(func() { n.ready(rd) })
		} else if !ended {
			n.wakeForRound()
			break
		}
		moved = true
	}
	return moved
}

// continueLoop runs the next step of the Ready loop, either at once or after a short delay.
func (n *node) continueLoop(step func()) {
	rng := n.c.pipelineRNG
	n.writing = rng.IntN(loopDelayEvery) == 0
	if !n.writing {
		step()
		return
	}

	n.sim.After(rand64(rng, maxLoopDelay), func() {
		n.writing = false
		step()
		n.settle()
	})
}

// save passes a Ready to the pipeline, and continues with it once the pipeline does not block the
// loop. The loop writes the Ready itself if it is not pipelined.
func (n *node) save(rd raft.Ready, w *write, msgs []*raftpb.Message) {
	p := n.pipe
	n.commitState()

	pipelined := p.core.Save()
	switch blocked := p.core.Blocked(); {
	case blocked && pipelined:
		n.c.report.Stalls++
	case blocked:
		n.c.report.Flushes++
	}

	n.writing = true
	p.resume = func() {
		if pipelined {
			n.checkLoopMayContinue()
			n.continueLoop(func() { n.written(rd, w, msgs) })
			return
		}

		n.checkLoopMayWrite()
		n.writing = false
		n.write(rd, w, msgs)
	}
	n.runWriter()
}

// runWriter starts the next background write, if there is one, and then resumes the Ready loop
// unless it is still blocked.
func (n *node) runWriter() {
	p := n.pipe
	d := &n.m.disk
	if next, ok := p.core.NextWrite(); ok {
		w := &write{hard: next.HardState, entries: next.Entries}
		n.checkQueuedWrite(w)
		if len(w.entries) == 0 { // The WAL does not sync a change of the commit index.
			d.write(w.hard)
			n.endWrite()
			return
		}

		n.c.report.Pipelined++
		d.pending = w
		p.syncing = true
		p.syncTicks = 0
		n.sync(n.m.syncTime(), func() {
			d.pending = nil
			p.syncing = false
			d.settle(w)
			n.m.saveDiskCopy()
			n.eng.Synced(n.instant(), nil, w.entries)
			n.endWrite()
			n.settle()
		})
	}

	if resume := p.resume; resume != nil && !p.core.Blocked() {
		p.resume = nil
		resume()
	}
}

// endWrite reports the end of a background write to the core and to everything that waits for it.
func (n *node) endWrite() {
	p := n.pipe
	p.core.Written()
	n.checkOwnAcknowledgment()

	waiters := p.waiters
	p.waiters = nil
	for _, w := range waiters {
		if p.core.IsWritten(w.write) {
			w.then()
		} else {
			p.waiters = append(p.waiters, w)
		}
	}
	n.runWriter()
}

// afterWrite calls then when the write with the given number is on disk. The loop does not wait,
// because etcd applies entries on another goroutine.
func (n *node) afterWrite(write uint64, then func()) {
	if n.pipe.core.IsWritten(write) {
		then()
		return
	}

	n.c.report.StateWaits++
	n.pipe.waiters = append(n.pipe.waiters, writeWaiter{write: write, then: then})
}

// commitState models a commit of etcd's database, which may begin whenever entries have been
// applied. A member restarts from its snapshot, so the commit is checked but stores nothing.
func (n *node) commitState() {
	p := n.pipe
	index := n.applied
	if p.committing {
		return
	}

	term, err := n.log.Term(index)
	n.must(err)

	p.committing = true
	n.afterWrite(p.core.AppliedWrite(), func() {
		p.committing = false
		n.checkDurableState(index, term)
	})
}

// saveSnapshotAfterFlush saves a snapshot when everything that is queued has been written.
func (n *node) saveSnapshotAfterFlush(s *raftpb.Snapshot) {
	n.afterWrite(n.pipe.core.Flush(), func() {
		n.checkSnapshotRecord(s)
		n.saveSnapshot(s)
	})
	n.runWriter()
}

// joinRound makes a read at the leader wait for a read index round. After an election timeout, the
// read falls back to an ordinary ReadIndex request.
func (n *node) joinRound(r *read) {
	r.round = n.pipe.core.Read()
	r.againAt = n.m.clock() + electionTicks*raftTick
	r.committed = n.knownCommitted()
}

// endRounds passes the results of read index rounds to their reads. It reports whether any round
// has ended.
func (n *node) endRounds() bool {
	results := n.pipe.core.ReadIndexes()
	if len(results) == 0 {
		return false
	}

	for _, r := range n.reads {
		i := slices.IndexFunc(results, func(result pipeline.ReadIndex) bool { return r.round <= result.Round })
		switch {
		case r.round == 0 || i < 0:
			// The read waits for no round, or for a later one.
		case results[i].Index == 0: // The round was abandoned, so the read falls back at once.
			r.round = 0
			r.againAt = n.m.clock()
		default:
			n.c.report.RoundReads++
			n.checkRoundIndex(r, results[i].Index)
			r.Raft(results[i].Index)
			r.round = 0
			r.againAt = 0
		}
	}

	n.stepReads()
	return true
}

// wakeForRound sets a timer for the beginning of the next read index round.
func (n *node) wakeForRound() {
	p := n.pipe
	due := p.core.Deadline()
	if due == math.MaxInt64 || due == p.roundAt {
		return
	}

	p.roundAt = due
	n.sim.After(n.m.until(due), func() {
		if p.roundAt == due {
			p.roundAt = 0
			n.settle()
		}
	})
}
