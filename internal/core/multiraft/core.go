package multiraft

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// An ID identifies a group.
type ID uint64

// A Ready is one group's part of a batch. Its Messages field is nil, because the core sends them.
type Ready struct {
	Group ID
	raft.Ready
	// Err, if not nil, is why the replica has stopped. The raft.Ready is empty then.
	Err error
	// Loss is set if Err wraps ErrLostEntries.
	Loss Loss
	// Removed means that a committed configuration excludes this host (removal.go).
	Removed bool
	// SnapshotNeeded means that a follower would refuse the storage's snapshot, and would accept one
	// that is taken after this Ready is applied.
	SnapshotNeeded bool
	// UnknownFrom, if not zero, has sent a message for the group, of which this host has no replica. The
	// raft.Ready is empty then.
	UnknownFrom fabric.MemberID
}

// Stats describes a host. The fields from Elections on are counters that never decrease.
type Stats struct {
	// Groups is the number of replicas on the host, of which Leaders lead their group, Leaderless
	// have no usable leader, and Awake have a timer.
	Groups     int
	Leaders    int
	Leaderless int
	Awake      int
	// Stopped is the number of replicas that have stopped. They do not count as Groups.
	Stopped int
	// Peers is the number of other hosts, and ReachablePeers the number of those that respond.
	Peers          int
	ReachablePeers int
	// SlowDisk is the result of Core.SlowDisk.
	SlowDisk bool

	// Elections counts the campaigns for which the host was nominated.
	Elections uint64
	// Handovers counts the transfers of leadership that the host began because of Config.BalanceLeaders.
	Handovers uint64
	// Proposals counts the accepted calls of Propose, and Retries the times that one was proposed
	// again in a later term.
	Proposals uint64
	Retries   uint64
	// Resends counts the times that a proposal was sent again because the leader lacked it.
	Resends uint64
	// Batches counts the batches that Ready has returned.
	Batches uint64
	// FramesSent and BytesSent include heartbeats but not snapshots. FramesLost counts only frames
	// with log entries.
	FramesSent uint64
	BytesSent  uint64
	FramesLost uint64
	// MessagesSent counts the raft messages, statuses and proposals in the frames.
	MessagesSent uint64
	// SnapshotsSent counts the snapshots that the host began to send, and SnapshotBytes the data that
	// it read for those that have ended.
	SnapshotsSent uint64
	SnapshotBytes uint64
}

// never is a deadline that does not occur.
const never = time.Duration(math.MaxInt64)

// A Core runs the replicas of one host. It is not safe for concurrent use.
type Core struct {
	cfg Config
	now time.Duration

	byID   map[ID]*group
	groups []*group // all groups, in an order that depends only on the calls
	peers  []*peer  // sorted by ID

	stopped    map[ID]error // why each replica has stopped, until RemoveGroup; these are not in byID
	unreported []*group     // the stopped replicas that no batch has reported yet

	dirty    []*group // groups that have had input, oldest first
	awake    []*group // groups that have a timer
	nextScan time.Duration

	batch      []stored // the outstanding batch
	batchSince time.Duration
	stalled    bool // the batch has been outstanding for Config.StallAfter
	// slowest is the duration of the slowest recent batch, which is forgotten at slowestUntil.
	slowest      time.Duration
	slowestUntil time.Duration

	nextBeat time.Duration
	// graceUntil is the time until which no peer is suspected, because this host was paused.
	graceUntil time.Duration
	resigned   []resignation
	departed   []departure
	unknown    unknownGroups

	// These fields are used only with Config.BalanceLeaders.
	disk      diskWatch
	handovers []*group // the groups that have a handover
	scanned   int      // the index in groups that was last examined for a handover

	serial    uint64 // the last number given to a request, a nomination or a frame
	merger    wire.Merger
	decoder   wire.Decoder
	frames    []Frame
	transfers []*Transfer // the snapshots that are being sent
	stats     Stats
}

// stored holds what Advance needs to know about a Ready.
type stored struct {
	group    *group // nil if the Ready reports an unknown group
	applied  uint64
	messages []*raftpb.Message
}

// New returns a core without peers or groups, or an error if cfg is invalid.
func New(cfg Config, now time.Duration) (*Core, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	cfg = cfg.withDefaults()
	return &Core{
		cfg:      cfg,
		now:      now,
		byID:     map[ID]*group{},
		stopped:  map[ID]error{},
		nextBeat: now,
	}, nil
}

func (c *Core) nextSerial() uint64 {
	c.serial++
	return c.serial
}

// AddGroup starts a replica from rc.Storage. It fails if the replica exists, if rc needs ticks, or if
// the storage cannot be read.
func (c *Core) AddGroup(now time.Duration, id ID, rc raft.Config) error {
	c.now = now
	if c.byID[id] != nil || c.stopped[id] != nil {
		return fmt.Errorf("group %d: %w", id, ErrGroupExists)
	}

	// Raft panics if the storage is inconsistent.
	var g *group
	var err error
	panicked := catch(func() { g, err = c.newGroup(id, rc) })
	if err := cmp.Or(panicked, err); err != nil {
		return fmt.Errorf("group %d: %w", id, err)
	}

	g.slot = len(c.groups)
	c.groups = append(c.groups, g)
	c.byID[id] = g
	c.touch(g)
	return nil
}

// RemoveGroup stops a replica and abandons its requests. The core does not use its storage again.
func (c *Core) RemoveGroup(now time.Duration, id ID) error {
	if c.stopped[id] != nil {
		c.forgetStopped(id)
		return nil
	}

	g, err := c.lookup(now, id)
	if err != nil {
		return err
	}
	c.detach(g)
	return nil
}

// detach takes a replica out of service, without calling raft.
func (c *Core) detach(g *group) {
	c.resign(g)

	// Move the last group into the free slot.
	last := c.groups[len(c.groups)-1]
	last.slot = g.slot
	c.groups[g.slot] = last
	c.groups = slices.Delete(c.groups, len(c.groups)-1, len(c.groups))
	delete(c.byID, g.id)

	// The other lists of groups skip it when they come to it. Records in a backlog are still sent.
	g.removed = true
}

// lookup sets the clock and returns a running replica.
func (c *Core) lookup(now time.Duration, id ID) (*group, error) {
	c.now = now
	if g := c.byID[id]; g != nil {
		return g, nil
	}
	if err := c.stopped[id]; err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("group %d: %w", id, ErrUnknownGroup)
}

// ApplyConfChange applies a committed configuration change, and returns the new configuration. It rejects a change
// that would leave no voter.
func (c *Core) ApplyConfChange(now time.Duration, id ID, cc raftpb.ConfChangeI) (*raftpb.ConfState, error) {
	g, err := c.lookup(now, id)
	if err != nil {
		return nil, err
	}

	// No leader appends such a change, but the program may have rejected some of its parts.
	if g.members.RemovesLastVoter(cc.AsV2().GetChanges()) {
		cc = new(raftpb.ConfChange)
	}

	var cs *raftpb.ConfState
	c.guard(g, func() { cs = g.node.ApplyConfChange(cc) })
	if g.err != nil {
		return nil, g.err
	}

	c.setMembers(g, cs)
	c.touch(g)
	return cs, nil
}

// TransferLeadership asks the group's leader to hand over to the given voter. It is not retried.
func (c *Core) TransferLeadership(now time.Duration, id ID, to fabric.MemberID) error {
	g, err := c.lookup(now, id)
	if err != nil {
		return err
	}

	c.transfer(g, to)
	return g.err
}

// Status returns raft's status of a replica, with the SoftState that the program is told.
func (c *Core) Status(id ID) (raft.Status, error) {
	g, err := c.lookup(c.now, id)
	if err != nil {
		return raft.Status{}, err
	}

	s := g.node.Status()
	s.SoftState = c.softState(g, s.SoftState)
	return s, nil
}

// Awake reports whether the host has a replica of the group that has a timer.
func (c *Core) Awake(id ID) bool {
	g := c.byID[id]
	return g != nil && g.wakeAt != never
}

// Stats returns the host's statistics. It takes time proportional to the number of groups.
func (c *Core) Stats() Stats {
	s := c.stats
	s.Groups = len(c.groups)
	s.Peers = len(c.peers)
	s.Stopped = len(c.stopped)
	s.SlowDisk = c.SlowDisk()

	for _, g := range c.groups {
		if g.election != nil {
			s.Leaderless++
		} else if g.state == raft.StateLeader {
			s.Leaders++
		}
		if g.wakeAt != never {
			s.Awake++
		}
	}

	for _, p := range c.peers {
		if p.reachable {
			s.ReachablePeers++
		}
	}
	return s
}

// touch schedules a group for the next call of Ready.
func (c *Core) touch(g *group) {
	if !g.dirty {
		g.dirty = true
		c.dirty = append(c.dirty, g)
	}
}

// setTimer makes Tick schedule the group at the given time, which may be never.
func (c *Core) setTimer(g *group, at time.Duration) {
	g.wakeAt = at
	if at == never || g.listed {
		return
	}

	// No scans take place while all groups sleep.
	if len(c.awake) == 0 {
		c.nextScan = c.now + c.cfg.TickInterval/scansPerTick
	}
	g.listed = true
	c.awake = append(c.awake, g)
}

// Deadline returns the time at which to call Tick.
func (c *Core) Deadline() time.Duration {
	at := c.nextBeat
	if len(c.awake) > 0 {
		at = min(at, c.nextScan)
	}
	for _, p := range c.peers {
		if p.heard() {
			at = min(at, c.suspectAt(p))
		}
	}
	return at
}

// Tick runs the timers that are due. It may be called at any time.
func (c *Core) Tick(now time.Duration) {
	c.now = now
	c.checkPeers()

	if len(c.awake) == 0 || now < c.nextScan {
		return
	}
	c.nextScan = now + c.cfg.TickInterval/scansPerTick

	// Schedule the groups whose timers have expired, and drop those that have gone to sleep.
	c.awake = slices.DeleteFunc(c.awake, func(g *group) bool {
		if g.wakeAt <= now {
			c.touch(g)
		}
		g.listed = g.wakeAt != never && !g.removed
		return !g.listed
	})
}

// Ready runs the groups that have had input, and returns those Readys that the program must store
// or apply. It returns nil if there are none, or if the previous batch is outstanding. Groups take
// turns if they have more data than fits in one batch.
func (c *Core) Ready(now time.Duration) (batch []Ready) {
	c.now = now
	if len(c.batch) > 0 {
		return nil
	}

	var done, size int
	for ; done < len(c.dirty) && size < maxBatchBytes; done++ {
		g := c.dirty[done]
		var rd raft.Ready
		var ok bool
		c.guard(g, func() { rd, ok = c.run(g) })

		// A group in the batch stays marked as dirty, and Advance puts it back into the list.
		if ok {
			batch = append(batch, c.withNotices(g, &rd))
			c.disk.writing = c.disk.writing || (rd.MustSync && c.cfg.BalanceLeaders)
			size += dataSize(rd.Entries) + dataSize(rd.CommittedEntries) + len(rd.Snapshot.GetData())
		} else {
			g.dirty = false
		}
	}

	c.dirty = slices.Delete(c.dirty, 0, done)
	batch = c.reportStopped(batch)
	batch = c.reportUnknown(batch)
	if len(batch) > 0 {
		c.batchSince = now
		c.stats.Batches++
	}
	return batch
}

func dataSize(entries []*raftpb.Entry) (n int) {
	for _, e := range entries {
		n += len(e.Data)
	}
	return n
}

// Advance records that the outstanding batch is stored and applied, and queues its messages.
func (c *Core) Advance(now time.Duration) {
	c.now = now
	c.measureBatch()
	c.measureWrite()

	for _, s := range c.batch {
		g := s.group
		if g == nil || g.removed {
			continue
		}

		g.applied = cmp.Or(s.applied, g.applied)
		g.reconfiguring = false
		for _, m := range s.messages {
			c.send(g, m)
		}

		// Raft remembers the Ready itself, and ignores the argument.
		c.guard(g, func() { g.node.Advance(raft.Ready{}) })
		c.dirty = append(c.dirty, g)
	}

	clear(c.batch)
	c.batch = c.batch[:0]
	c.setStalled(false)
}

// measureBatch records the duration of the batch that has just ended, if it is the slowest recent one.
func (c *Core) measureBatch() {
	// A stall counts as a failure, and must not lengthen the timeouts of later elections.
	took := c.now - c.batchSince
	if len(c.batch) == 0 || took >= c.cfg.StallAfter {
		return
	}

	if took >= c.slowest || c.now >= c.slowestUntil {
		c.slowest = took
		c.slowestUntil = c.now + lagMemory*took
	}
}

// lag returns how long an input may have to wait for a batch on this host. It is the age of the
// outstanding batch or the duration of a recent one, whichever is longer.
func (c *Core) lag() (d time.Duration) {
	if len(c.batch) > 0 {
		d = min(c.now-c.batchSince, c.cfg.StallAfter)
	}
	if c.now < c.slowestUntil {
		d = max(d, c.slowest)
	}
	return d
}
