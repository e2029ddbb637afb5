package pipeline

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

const (
	// maxWriteTicks is the number of raft ticks that one write may take before the Ready loop has to
	// wait for it. With etcd's default heartbeat interval, that is 100 to 200 ms.
	maxWriteTicks = 2
	// maxQueuedBytes is the size of the entries that may queue up behind a write in progress before
	// the Ready loop has to wait.
	maxQueuedBytes = 32 << 20
	// backoffTicks is the number of ticks for which no Ready is pipelined after the loop has had to
	// wait. If a member kept committing far ahead of its disk, its state machine would spend most of
	// the time waiting for AppliedWrite, and every request that waits for the state machine would too.
	backoffTicks = 50
	// maxBatchBytes is the size at which a batch of proposals is passed to raft.
	maxBatchBytes = 32 << 10
	// entryOverhead is the number of bytes that an entry counts in addition to its data.
	entryOverhead = 64
)

// A Write is an addition to the log file. The entries must be written before the hard state. It
// need not be synced if it has no entries, because its hard state then changes only the commit
// index.
type Write struct {
	HardState *raftpb.HardState // nil if unchanged
	Entries   []*raftpb.Entry
}

func (w *Write) isEmpty() bool { return w.HardState == nil && len(w.Entries) == 0 }

// startsBy reports whether w contains an entry with at most the given index.
func (w *Write) startsBy(index uint64) bool {
	return len(w.Entries) > 0 && w.Entries[0].GetIndex() <= index
}

// Stats describes the activity of a Core.
type Stats struct {
	// Pipelined and Synchronous count the Readys by the way in which they were written.
	Pipelined   uint64
	Synchronous uint64
	// Stalls counts the pipelined Readys at which the loop had to wait for a slow disk.
	Stalls uint64
	// ReadRounds counts the read index requests that were made for Core.Read.
	ReadRounds uint64
	// Unsynced is the number of entries that are queued or being written.
	Unsynced int
}

// A Core decides which of raft's work may proceed before the log is synced. It is not safe for
// concurrent use.
type Core struct {
	id uint64
	rn *raft.RawNode

	// batch holds proposals that raft is certain to append. It is passed to raft before any other
	// input, so raft's state cannot change between a proposal's arrival and its append.
	batch    batch
	mayBatch bool // false if raft limits the uncommitted entries, and so may drop a whole batch

	// These fields describe raft's state as of the last Ready.
	term      uint64
	vote      uint64
	lastIndex uint64
	applied   uint64 // index of the last committed entry in any Ready

	current ready // the Ready that the loop is handling

	// Writes are numbered from 1. At most one is in progress, so written is started or started-1.
	started    uint64
	written    uint64
	writing    Write // the write in progress
	writeTicks int   // ticks since that write began
	queued     queue // the next write
	backoff    int   // ticks until Readys are pipelined again

	waiting  []response        // responses that wait for a write, in raft's order
	released []*raftpb.Message // responses to peers for the next Ready

	reads reads
	stats Stats
}

// A batch is a sequence of proposals that a leader passes to raft in one message.
type batch struct {
	entries []*raftpb.Entry
	bytes   int
	term    uint64 // the leader's term when the first proposal arrived
}

// A queue collects what is saved while another write is in progress.
type queue struct {
	Write
	bytes int
	flush bool // it must be written even if it has no entries
}

// ready is the part of a Ready that the Core needs until Advance.
type ready struct {
	outstanding bool
	pipelined   bool
	write       Write
	afterSync   []*raftpb.Message // responses that Save adds to Core.waiting
	onAdvance   []*raftpb.Message // messages that Advance passes to the local raft
}

// A response is a message that may be delivered once the write with the given number is synced.
type response struct {
	m     *raftpb.Message
	write uint64
}

// New returns a Core for a raft node with the given configuration, whose AsyncStorageWrites field
// is ignored. Everything in cfg.Storage must be on disk already.
func New(cfg *raft.Config) (*Core, error) {
	async := *cfg
	async.AsyncStorageWrites = true
	rn, err := raft.NewRawNode(&async)
	if err != nil {
		return nil, err
	}

	lastIndex, err := cfg.Storage.LastIndex()
	if err != nil {
		return nil, err
	}

	s := rn.BasicStatus()
	return &Core{
		id:        cfg.ID,
		rn:        rn,
		mayBatch:  cfg.MaxUncommittedEntriesSize == 0,
		term:      s.GetTerm(),
		vote:      s.GetVote(),
		lastIndex: lastIndex,
	}, nil
}

// Raft returns the raft node, after passing it the batched proposals. The caller must not keep the
// result across other calls, and must not call its Tick, Ready or Advance methods.
func (c *Core) Raft() *raft.RawNode {
	c.proposeBatch()
	return c.rn
}

func (c *Core) proposeBatch() {
	if len(c.batch.entries) == 0 {
		return
	}

	// Raft drops the batch only if this leader was removed from the cluster. The proposals then
	// time out, as they do with a raft.Node.
	_ = c.rn.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(c.id), Entries: c.batch.entries})
	c.batch = batch{}
}

// Step passes a message to raft. A leader combines consecutive proposals, so that they are sent to
// each follower in one message.
func (c *Core) Step(m *raftpb.Message) error {
	if !c.joinsBatch(m) {
		return c.Raft().Step(m)
	}

	c.batch.entries = append(c.batch.entries, m.Entries...)
	c.batch.bytes += sizeOf(m.Entries)
	if c.batch.bytes >= maxBatchBytes {
		c.proposeBatch()
	}
	return nil
}

// joinsBatch reports whether m is a proposal that raft would append unchanged.
func (c *Core) joinsBatch(m *raftpb.Message) bool {
	if !c.mayBatch || m.GetType() != raftpb.MsgProp {
		return false
	}
	// Raft has checks of its own for an empty proposal and for a member change.
	if len(m.Entries) == 0 || hasConfChange(m.Entries) {
		return false
	}

	// Raft's state cannot change while a batch is open, so only the first proposal checks it.
	if len(c.batch.entries) == 0 {
		s := c.rn.BasicStatus()
		if s.RaftState != raft.StateLeader || s.LeadTransferee != raft.None {
			return false
		}
		c.batch.term = s.GetTerm()
	}

	// A proposal that carries a term may be appended only in that term.
	return m.GetTerm() == 0 || m.GetTerm() == c.batch.term
}

// Leader returns the ID of the leader, or raft.None if raft knows of none.
func (c *Core) Leader() uint64 {
	// Only a leader opens a batch.
	if len(c.batch.entries) > 0 {
		return c.id
	}
	return c.rn.BasicStatus().Lead
}

// Tick advances raft's logical clock.
func (c *Core) Tick() {
	// The count matters only during a write, and NextWrite resets it.
	c.writeTicks++
	c.backoff = max(c.backoff-1, 0)
	c.Raft().Tick()
}

// Ready returns the next work for the Ready loop. ok is false if there is none, or if the previous
// Ready has not been advanced. The result has the form of a Ready without AsyncStorageWrites. now is
// the reading of a monotonic clock, which is used only to pace reads.
func (c *Core) Ready(now time.Duration) (rd raft.Ready, ok bool) {
	if c.current.outstanding {
		return rd, false
	}

	// The batched proposals and a new round of reads go into this Ready.
	rn := c.Raft()
	c.beginReadRound(now)
	if len(c.released) == 0 && !rn.HasReady() {
		return rd, false
	}

	rd = rn.Ready()
	responses, local := takeStorageMessages(&rd)
	c.current = ready{
		outstanding: true,
		pipelined:   c.backoff == 0 && c.mayPipeline(&rd),
		write:       Write{Entries: rd.Entries},
		onAdvance:   local,
	}
	c.answerReads(now, &rd)

	// This comes last, because mayPipeline and answerReads compare rd with the previous state.
	c.record(&rd)

	switch {
	case !c.current.pipelined:
		// The loop sends this Ready's messages after all queued writes and its own. The waiting
		// responses go with them, so that peers receive all responses in raft's order. A leader
		// sends before it writes, but it has no acknowledgments for peers: those of its time as a
		// follower left with the Ready in which it began to campaign.
		for _, r := range c.waiting {
			c.sendWithReady(r.m)
		}
		c.waiting = nil
	case len(rd.Entries) > 0 || c.lastWrite() > c.written:
		// Even in a Ready without entries, a response may acknowledge entries that an earlier Ready
		// has queued (invariant W1).
		c.current.afterSync = responses
		responses = nil
	}

	for _, m := range responses {
		c.sendWithReady(m)
	}
	if len(c.released) > 0 {
		rd.Messages = append(c.released, rd.Messages...)
		c.released = nil
	}
	return rd, true
}

// sendWithReady arranges for a response to be delivered with the current Ready.
func (c *Core) sendWithReady(m *raftpb.Message) {
	if m.GetTo() == c.id {
		c.current.onAdvance = append(c.current.onAdvance, m)
	} else {
		c.released = append(c.released, m)
	}
}

// takeStorageMessages removes the messages for raft's storage threads from rd. It returns the
// responses that must wait for the log to be synced, and the local ones that only tell raft that
// entries can be read from its storage or have been applied.
func takeStorageMessages(rd *raft.Ready) (responses, local []*raftpb.Message) {
	rd.Messages = slices.DeleteFunc(rd.Messages, func(m *raftpb.Message) bool {
		if !raft.IsLocalMsgTarget(m.GetTo()) {
			return false
		}
		for _, r := range m.Responses {
			// The leader's acknowledgment to itself comes from its own ID, not from a storage thread, so it
			// waits for the sync like those to peers.
			if raft.IsLocalMsgTarget(r.GetFrom()) {
				local = append(local, r)
			} else {
				responses = append(responses, r)
			}
		}
		return true
	})
	return responses, local
}

// mayPipeline reports whether rd does no more than append normal entries and advance the commit
// index (invariant W2).
func (c *Core) mayPipeline(rd *raft.Ready) bool {
	// A new term or vote must be on disk before any message that depends on it is sent.
	if h := rd.HardState; !raft.IsEmptyHardState(h) && (h.GetTerm() != c.term || h.GetVote() != c.vote) {
		return false
	}

	// The loop acts on a new role, a snapshot or a member change in an order of its own.
	if rd.SoftState != nil || !raft.IsEmptySnap(rd.Snapshot) {
		return false
	}
	if hasConfChange(rd.Entries) || hasConfChange(rd.CommittedEntries) {
		return false
	}

	// Entries that begin anywhere else replace a part of the log.
	return len(rd.Entries) == 0 || rd.Entries[0].GetIndex() == c.lastIndex+1
}

// record updates the Core's copy of raft's state from rd.
func (c *Core) record(rd *raft.Ready) {
	if h := rd.HardState; !raft.IsEmptyHardState(h) {
		c.term = h.GetTerm()
		c.vote = h.GetVote()
		c.current.write.HardState = h
	}

	if !raft.IsEmptySnap(rd.Snapshot) {
		c.lastIndex = rd.Snapshot.GetMetadata().GetIndex()
	}
	if n := len(rd.Entries); n > 0 {
		c.lastIndex = rd.Entries[n-1].GetIndex()
	}
	if n := len(rd.CommittedEntries); n > 0 {
		c.applied = rd.CommittedEntries[n-1].GetIndex()
	}
}

// Pipelined reports whether the Core writes the current Ready, as opposed to the loop.
func (c *Core) Pipelined() bool { return c.current.pipelined }

// Save queues the hard state and entries of the current Ready and returns true, if the Ready can be
// pipelined. Otherwise it returns false, and the loop must write them itself once Blocked is false.
func (c *Core) Save() (pipelined bool) {
	r := &c.current
	if !r.pipelined {
		c.stats.Synchronous++
		// The loop's own write must follow all that is queued, even a mere commit index.
		c.Flush()
		return false
	}

	// Queued hard states differ only in the commit index, so the last one replaces the others.
	if r.write.HardState != nil {
		c.queued.HardState = r.write.HardState
	}
	c.queued.Entries = append(c.queued.Entries, r.write.Entries...)
	c.queued.bytes += sizeOf(r.write.Entries)

	for _, m := range r.afterSync {
		c.waiting = append(c.waiting, response{m: m, write: c.lastWrite()})
	}
	// The write that the responses waited for may have ended since Ready.
	c.release()

	c.stats.Pipelined++
	if c.Blocked() {
		c.stats.Stalls++
		c.backoff = backoffTicks
	}
	return true
}

// Blocked reports whether the loop must wait after Save. That is the case while a Ready that is not
// pipelined waits for the queued writes, and while the disk is too far behind (invariant W4).
func (c *Core) Blocked() bool {
	writing := c.started > c.written
	if !c.current.pipelined {
		return writing || !c.queued.isEmpty()
	}

	behind := c.writeTicks >= maxWriteTicks || c.queued.bytes > maxQueuedBytes
	return writing && behind
}

// Advance records that the loop has handled the current Ready. Raft then regards its entries as
// stable, which only means that it reads them from its storage. They count toward a commit when
// they are acknowledged.
func (c *Core) Advance() {
	rn := c.Raft()
	for _, m := range c.current.onAdvance {
		_ = rn.Step(m) // Step fails only if this member has been removed.
	}
	c.current = ready{}
}

// HasWrite reports whether NextWrite would return a write. A change of the commit index alone is
// not written until there are entries or Flush is called, because raft need not persist it.
func (c *Core) HasWrite() bool {
	return c.started == c.written && (len(c.queued.Entries) > 0 || c.queued.flush)
}

// NextWrite returns everything that is queued as one write. ok is false if there is nothing to
// write, or if Written has not been called for the previous write.
func (c *Core) NextWrite() (w Write, ok bool) {
	if !c.HasWrite() {
		return w, false
	}

	c.started++
	c.writing = c.queued.Write
	c.writeTicks = 0
	c.queued = queue{}
	return c.writing, true
}

// Written records that the last result of NextWrite is on disk, and releases the responses that
// waited for it (invariant W1).
func (c *Core) Written() {
	c.written = c.started
	c.writing = Write{}
	c.release()
}

// release delivers the waiting responses whose write is synced.
func (c *Core) release() {
	var own *raftpb.Message
	n := 0
	for _, r := range c.waiting {
		if !c.IsWritten(r.write) {
			break
		}
		n++

		if r.m.GetTo() == c.id {
			// Only a leader acknowledges to itself, and its last acknowledgment covers the others.
			own = r.m
		} else {
			c.released = append(c.released, r.m)
		}
	}

	c.waiting = slices.Delete(c.waiting, 0, n)
	if own != nil {
		_ = c.Raft().Step(own) // Step fails only if this member has been removed.
	}
}

// lastWrite returns the number of a write by the end of which all saved entries are synced.
func (c *Core) lastWrite() uint64 {
	if len(c.queued.Entries) > 0 {
		return c.started + 1
	}

	// A queued commit index does not count, because nothing would start its write.
	return c.started
}

// Flush requests that everything that has been saved be written, including the commit index. It
// returns the number of the write to wait for; see IsWritten.
func (c *Core) Flush() (write uint64) {
	if c.queued.isEmpty() {
		return c.started
	}
	c.queued.flush = true
	return c.started + 1
}

// AppliedWrite returns the number of a write by the end of which the log on disk contains all
// committed entries that Ready has returned so far; see IsWritten. A majority may commit an entry
// before this member has synced it.
func (c *Core) AppliedWrite() (write uint64) {
	switch {
	case c.queued.startsBy(c.applied):
		// The later write is checked first, because waiting for it covers the earlier one.
		return c.started + 1
	case c.writing.startsBy(c.applied):
		return c.started
	}
	return c.written
}

// IsWritten reports whether the write with the given number, and all earlier ones, are on disk.
func (c *Core) IsWritten(write uint64) bool { return write <= c.written }

// Stats returns the current statistics.
func (c *Core) Stats() Stats {
	s := c.stats
	s.Unsynced = len(c.writing.Entries) + len(c.queued.Entries)
	return s
}

func hasConfChange(entries []*raftpb.Entry) bool {
	return slices.ContainsFunc(entries, func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal })
}

func sizeOf(entries []*raftpb.Entry) (size int) {
	for _, e := range entries {
		size += entryOverhead + len(e.GetData())
	}
	return size
}
