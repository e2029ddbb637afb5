package multiraft

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/retention"
	"github.com/raftdv/dv/internal/core/wire"
)

// A group is this host's replica of one raft group.
type group struct {
	id      ID
	node    *raft.RawNode
	storage raft.Storage // the program's, which unlike raft's has real snapshots
	slot    int          // the index in Core.groups

	startingUntil time.Duration // see startTicks
	startTerm     uint64        // the stored term when the replica was added
	unforwarded   bool          // raft.Config.DisableProposalForwarding is set
	unobserved    uint64        // the entries that proposeHere has appended since raft's last Ready

	// These fields mirror raft as of its last Ready. Only term may be newer.
	members   election.Members
	autoLeave bool
	state     raft.StateType
	lead      fabric.MemberID
	term      uint64
	commit    uint64
	lastTerm  uint64
	lastIndex uint64
	applied   uint64 // as of the last Advance
	// final is the last entry that a Ready has given the program to apply.
	final position
	// vote is the replica's vote in voteTerm.
	vote     fabric.MemberID
	voteTerm uint64

	// forgottenTerm is the stored term of a replica that started without a log. A deleted replica on
	// this host may have acknowledged entries of that term or earlier ones.
	forgottenTerm uint64
	// forgottenIndex is the last committed entry that such a replica is known to have acknowledged.
	forgottenIndex uint64

	// follows is the sender of the last append, heartbeat or snapshot that raft accepted. doubt is
	// set if that host has since become unreachable or has said that it does not lead.
	follows fabric.MemberID
	doubt   bool
	// leaderCommit is the highest commit index that a leader has sent. The log may end before it.
	leaderCommit uint64
	// silencedTerm is the highest term in a stranded status that the replica has acknowledged.
	silencedTerm uint64
	// hasLed is set once the replica has been the leader, so that others may still follow it.
	hasLed bool

	notices notices

	pinnedTerm    uint64    // the term whose leadership the program has transferred to this replica
	handover      *handover // nil unless the group is in Core.handovers
	handoverPause pause

	followers []follower    // empty unless the replica leads
	tickAt    time.Duration // when the leader is ticked next, or never
	ticks     int           // the ticks since the last sign of progress
	election  *contest      // nil while there is a usable leader
	requests  *requests     // nil while there are none

	catchUps retention.Followers
	meter    retention.Meter // used by the caller; see Compaction

	reconfiguring bool // the outstanding batch commits a configuration change

	wakeAt  time.Duration // the earliest timer, or never
	listed  bool          // the group is in Core.awake
	dirty   bool          // the group is in Core.dirty or Core.batch
	removed bool          // the replica was removed or has stopped
	err     error         // why the replica has stopped, or nil
	loss    Loss          // set if err wraps ErrLostEntries
}

// A follower is what a leader knows, in its current term, about a replica beyond raft's progress.
// The leader has such a record for itself too.
type follower struct {
	id fabric.MemberID
	// commit is the commit index that the follower has confirmed. Raft does not track it.
	commit uint64
	// forgottenTerm is the follower's group.forgottenTerm, or zero until it has reported one.
	forgottenTerm uint64
	// incarnation and serials identify the follower's last proposal of each class that the leader has
	// appended.
	incarnation uint64
	serials     [classes]uint64
}

func (c *Core) newGroup(id ID, rc raft.Config) (*group, error) {
	rc, err := c.cfg.raftConfig(rc)
	if err != nil {
		return nil, err
	}

	g := &group{
		id:            id,
		storage:       rc.Storage,
		startingUntil: c.now + startTicks*c.cfg.TickInterval,
		unforwarded:   rc.DisableProposalForwarding,
		tickAt:        never,
		wakeAt:        never,
	}
	if err := g.load(rc.Storage, rc.Applied); err != nil {
		return nil, err
	}

	rc.Storage = wire.Placeholders{Storage: rc.Storage}
	g.node, err = raft.NewRawNode(&rc)
	if err != nil {
		return nil, err
	}

	if g.lastIndex == 0 && g.term > 0 {
		// The replica needs a snapshot of a later term (see step), so it makes the group leave this one.
		// Raft adopts the term of any message, and this one has no other effect.
		g.forgottenTerm = g.term
		g.term++
		m := &raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), From: &rc.ID, To: &rc.ID, Term: new(g.term)}
		err = g.node.Step(m)
	}
	return g, err
}

// load initializes the fields that mirror raft, and checks that the storage is consistent.
func (g *group) load(storage raft.Storage, applied uint64) error {
	hs, cs, err := storage.InitialState()
	if err != nil {
		return fmt.Errorf("read initial state: %w", err)
	}
	g.members = election.MembersOf(cs)
	g.autoLeave = cs.GetAutoLeave()
	g.term = hs.GetTerm()
	g.vote = fabric.MemberID(hs.GetVote())
	g.voteTerm = hs.GetTerm()
	g.startTerm = hs.GetTerm()

	first, firstErr := storage.FirstIndex()
	last, lastErr := storage.LastIndex()
	lastTerm, termErr := storage.Term(last)
	if err := errors.Join(firstErr, lastErr, termErr); err != nil {
		return fmt.Errorf("read log bounds: %w", err)
	}
	g.lastTerm = lastTerm
	g.lastIndex = last

	// Everything before the first entry is in a snapshot, and so is committed and applied.
	compacted := first - 1
	g.commit = max(hs.GetCommit(), compacted)
	g.applied = max(applied, compacted)

	switch {
	case !raft.IsEmptyHardState(hs) && (hs.GetCommit() < compacted || hs.GetCommit() > last):
		return fmt.Errorf("the stored commit index %d is outside the log [%d, %d]: "+
			"store the hard state together with the log", hs.GetCommit(), compacted, last)
	case applied != 0 && (applied < compacted || applied > g.commit):
		return fmt.Errorf("raft.Config.Applied is %d: use an index from %d to the commit index, %d",
			applied, compacted, g.commit)
	case g.term < lastTerm:
		return fmt.Errorf("the stored term %d is below that of the last entry, %d: "+
			"store a hard state with the snapshot's term and index", g.term, lastTerm)
	case len(cs.GetVoters()) > 0 && last == 0:
		return errors.New("the storage has voters but an empty log: " +
			"start a new group from a snapshot at index 1 or above")
	}

	appliedTerm, err := storage.Term(g.applied)
	if err != nil {
		return fmt.Errorf("read the term of the applied index %d: %w", g.applied, err)
	}
	g.final = position{term: appliedTerm, index: g.applied}
	return nil
}

func (g *group) hasVoter(id fabric.MemberID) bool {
	return slices.Contains(g.members.Voters, id) || slices.Contains(g.members.Outgoing, id)
}

func (g *group) hasMember(id fabric.MemberID) bool {
	return g.hasVoter(id) || slices.Contains(g.members.Learners, id)
}

// follower returns the leader's record of a replica. The pointer is valid until the next call.
func (g *group) follower(id fabric.MemberID) *follower {
	i := slices.IndexFunc(g.followers, func(f follower) bool { return f.id == id })
	if i < 0 {
		i = len(g.followers)
		g.followers = append(g.followers, follower{id: id})
	}
	return &g.followers[i]
}

// match returns the last index that the leader believes a replica to have.
func (g *group) match(id fabric.MemberID) uint64 {
	return g.node.Status().Progress[uint64(id)].Match
}

// unconfirm makes the leader send a heartbeat to a replica, which may have lost its leader or its
// commit index.
func (g *group) unconfirm(id fabric.MemberID) {
	g.follower(id).commit = 0
	g.tickNow()
}

// unconfirmAll makes the leader send a heartbeat to all its followers.
func (g *group) unconfirmAll() {
	for i := range g.followers {
		g.followers[i].commit = 0
	}
	g.tickNow()
}

// tickNow makes a leader that waits for a follower tick when it next runs.
func (g *group) tickNow() {
	g.tickAt = 0
	g.ticks = 0
}

// step passes a peer's message to raft.
func (c *Core) step(g *group, from fabric.MemberID, m *raftpb.Message) error {
	h := wire.MessageHeader{
		Type: m.GetType(),
		From: fabric.MemberID(m.GetFrom()),
		To:   fabric.MemberID(m.GetTo()),
		Term: m.GetTerm(),
	}
	if err := errors.Join(wire.CheckHeader(&h, from, c.cfg.Self), wire.CheckMessage(m, from)); err != nil {
		return err
	}
	if err := c.checkTerm(g, h.Term); err != nil {
		return err
	}

	fromLeader := false
	switch h.Type {
	case raftpb.MsgProp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		return fmt.Errorf("received %v, which no host sends", h.Type)

	case raftpb.MsgVote, raftpb.MsgTimeoutNow:
		if g.abstains() {
			return nil
		}
		if h.Type == raftpb.MsgTimeoutNow {
			g.noteTransfer(m)
		}

	case raftpb.MsgTransferLeader:
		if g.node.BasicStatus().RaftState != raft.StateLeader {
			return nil // Raft would forward it again, and panic because it has a term.
		}

	case raftpb.MsgReadIndex:
		if !c.readable(g) {
			return nil // The sender repeats the request.
		}

	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if err := g.checkLeaderMessage(m); err != nil {
			c.stop(g, err)
			return nil
		}

		g.leaderCommit = max(g.leaderCommit, m.GetCommit())
		fromLeader = h.Term >= g.term
		if fromLeader && g.election.fences(h.Term) {
			// The log must not change while others rely on the replica's status.
			return nil
		}
		if fromLeader && g.awaitsHeartbeat(m) {
			return nil
		}
		if h.Type == raftpb.MsgSnap && m.GetSnapshot().GetMetadata().GetTerm() <= g.forgottenTerm {
			// The snapshot may lack entries that a deleted replica acknowledged. With it, this replica
			// could vote for a candidate that lacks them too.
			return nil
		}

	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		if g.state == raft.StateLeader && h.Term == g.term && g.hasMember(from) {
			c.noteResponse(g, from, m)
			h.Term = m.GetTerm()
		}
	}

	if err := g.node.Step(m); err != nil {
		return nil // Raft ignores responses from replicas outside its configuration.
	}

	// The next Ready may be a whole batch away, and later messages must be judged by the new term.
	g.term = max(g.term, h.Term)
	if fromLeader {
		g.follows = from
		g.doubt = !c.reachable(from)
		g.retractRemoval()
	}
	return nil
}

// noteResponse records a follower's response to this leader. It may raise the term of m.
func (c *Core) noteResponse(g *group, from fabric.MemberID, m *raftpb.Message) {
	f := g.follower(from)
	f.commit = max(f.commit, m.GetCommit())
	if m.GetType() == raftpb.MsgAppResp {
		g.ticks = 0
	}

	// If the follower's log is empty although its match index is positive, that index belongs to a
	// deleted replica on the same host. Raft resets match indexes only in a new term, so the response
	// is given a higher term, which makes the leader step down. The follower first learns how much of
	// the log it needs in order to vote.
	logIsEmpty := m.GetReject() && m.GetRejectHint() == 0
	if logIsEmpty && g.match(from) > 0 {
		c.checkFollowerLog(g, from, 0)
		m.Term = new(m.GetTerm() + 1)
	}
}

// checkLeaderMessage returns an error if the replica must stop because of m.
func (g *group) checkLeaderMessage(m *raftpb.Message) error {
	// Raft ignores the contents of a message of an earlier term.
	if m.GetType() != raftpb.MsgHeartbeat || m.GetTerm() < g.term {
		return nil
	}
	return g.checkHeartbeat(m)
}

// send queues a message of raft.
func (c *Core) send(g *group, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgSnap:
		c.queueSnapshot(g, fabric.MemberID(m.GetTo()))
		return
	case raftpb.MsgTimeoutNow:
		g.markHandover(m)
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		// The leader sleeps only when its followers have confirmed the commit index. Raft ignores
		// this field in responses.
		m.Commit = new(g.commit)
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
		if !g.members.Majority(c.reachable) && g.hasVoter(c.cfg.Self) && g.state == raft.StateLeader {
			return // The followers that still hear this leader must help to replace it.
		}
	}

	c.route(g, fabric.MemberID(m.GetTo()), record{message: m})
}

// run runs a group until it has a Ready for the program, which it returns, or has nothing to do.
func (c *Core) run(g *group) (raft.Ready, bool) {
	if g.removed {
		return raft.Ready{}, false
	}

	for {
		// Elections need the exact end of the log, which is known only if raft has no Ready.
		if !g.node.HasReady() {
			c.elect(g)
		}
		c.submit(g)
		c.tickLeader(g)
		g.leaveJoint()
		if !g.node.HasReady() {
			if c.hasNotices(g) {
				c.batch = append(c.batch, stored{group: g})
				return raft.Ready{}, true
			}

			c.setTimer(g, min(g.tickAt, g.election.deadline(), g.requests.deadline(), g.noticeDeadline()))
			return raft.Ready{}, false
		}

		rd := g.node.Ready()
		voted := c.observe(g, &rd)
		s := stored{group: g, applied: rd.Snapshot.GetMetadata().GetIndex()}
		if n := len(rd.CommittedEntries); n > 0 {
			s.applied = rd.CommittedEntries[n-1].GetIndex()
			g.reconfiguring = slices.ContainsFunc(rd.CommittedEntries, isConfChange)
		}

		if g.reconfiguring {
			g.syncCommit(&rd)
		}

		idle := hasOnlyMessages(&rd)
		for _, m := range c.merger.Merge(rd.Messages) {
			// A leader may replicate entries while it writes them (Ongaro's thesis, section 10.2.1).
			replicates := !voted && (m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat)
			if idle || replicates {
				c.send(g, m)
			} else {
				s.messages = append(s.messages, m)
			}
		}
		c.merger.Release()
		rd.Messages = nil

		if !idle {
			g.ticks = 0
			c.batch = append(c.batch, s)
			return rd, true
		}

		// The program has nothing to store or apply, so the group need not wait for a batch.
		g.node.Advance(rd)
	}
}

// syncCommit makes the program sync the commit index with rd. Raft does not ask for that, because a leader repeats the
// index. But a replica that forgets the commit of a configuration change returns to the old voters, and if the removed
// ones are gone, there may never be a leader again.
func (g *group) syncCommit(rd *raft.Ready) {
	rd.MustSync = true

	// The index may have been in an earlier Ready, which the program did not have to sync.
	if raft.IsEmptyHardState(rd.HardState) {
		rd.HardState = &raftpb.HardState{Term: new(g.voteTerm), Vote: new(uint64(g.vote)), Commit: new(g.commit)}
	}
}

// leaveJoint makes an idle leader leave a joint configuration that should have ended by itself. Raft drops
// that proposal during a transfer of leadership, and tries again only when it applies another entry.
func (g *group) leaveJoint() {
	mustLeave := g.autoLeave && g.state == raft.StateLeader
	idle := mustLeave && g.applied == g.lastIndex && !g.node.HasReady()
	if idle && g.node.BasicStatus().LeadTransferee == raft.None {
		_ = g.node.ProposeConfChange(&raftpb.ConfChangeV2{}) // If raft drops it, the group's next run repeats it.
	}
}

func isConfChange(e *raftpb.Entry) bool {
	return e.GetType() != raftpb.EntryNormal
}

// hasOnlyMessages reports whether a Ready has nothing for the program.
func hasOnlyMessages(rd *raft.Ready) bool {
	stores := !raft.IsEmptyHardState(rd.HardState) || len(rd.Entries) > 0
	applies := !raft.IsEmptySnap(rd.Snapshot) || len(rd.CommittedEntries) > 0
	informs := rd.SoftState != nil || len(rd.ReadStates) > 0
	return !stores && !applies && !informs
}

// observe updates the group from a Ready. It reports whether the Ready changes the term or the vote.
func (c *Core) observe(g *group, rd *raft.Ready) (voted bool) {
	if rd.SoftState != nil {
		g.state = rd.RaftState
		g.lead = fabric.MemberID(rd.Lead)
		g.hasLed = g.hasLed || g.state == raft.StateLeader
	}

	// The snapshot comes first, because the entries of the same Ready follow it.
	if !raft.IsEmptySnap(rd.Snapshot) {
		meta := rd.Snapshot.GetMetadata()
		g.lastTerm = meta.GetTerm()
		g.lastIndex = meta.GetIndex()
		g.final = position{term: g.lastTerm, index: g.lastIndex}
		c.setMembers(g, meta.GetConfState())
	}
	if n := len(rd.Entries); n > 0 {
		g.unobserved = 0
		g.lastTerm = rd.Entries[n-1].GetTerm()
		g.lastIndex = rd.Entries[n-1].GetIndex()
	}
	if n := len(rd.CommittedEntries); n > 0 {
		last := rd.CommittedEntries[n-1]
		g.final = position{term: last.GetTerm(), index: last.GetIndex()}
	}

	if hs := rd.HardState; !raft.IsEmptyHardState(hs) {
		vote := fabric.MemberID(hs.GetVote())
		voted = hs.GetTerm() != g.voteTerm || vote != g.vote
		g.term = hs.GetTerm()
		g.commit = hs.GetCommit()
		g.vote = vote
		g.voteTerm = hs.GetTerm()
	}

	if voted {
		// The records of followers are valid for one term.
		g.followers = nil
		if g.vote != 0 && g.lead == 0 {
			c.givePledge(g, g.vote, 0)
		}
	}

	newLeader := g.lead != 0 && (voted || rd.SoftState != nil)
	if newLeader && !g.election.fences(g.term) {
		g.election = nil
	}

	c.settleRequests(g, rd)
	return voted
}

// tickLeader ticks a leader that waits for a follower, and lets any other replica sleep. The ticks
// back off if nothing changes, for example because the follower's host does not have the replica.
func (c *Core) tickLeader(g *group) {
	if g.state != raft.StateLeader || g.election != nil || c.replicated(g) {
		g.tickAt = never
		g.ticks = 0
		return
	}

	if g.tickAt <= c.now {
		g.tickAt = never
		tick(g)
	}

	// Progress may bring the next tick forward, but no input postpones it.
	interval := c.backoff(max(g.ticks-eagerTicks, 0))
	g.tickAt = min(g.tickAt, c.now+interval)
}

// tick ticks the group if it leads. The group's own state may be out of date, and ticking a follower
// would start raft's random election timer.
func tick(g *group) {
	s := g.node.BasicStatus()
	if s.RaftState != raft.StateLeader {
		return
	}

	g.node.Tick()

	// Raft measures the timeout of a transfer in ticks, so they must not back off during one.
	if s.LeadTransferee == raft.None {
		g.ticks++
	}
}

// replicated reports whether all reachable followers have the leader's log and commit index.
func (c *Core) replicated(g *group) bool {
	if g.commit < g.lastIndex {
		return false
	}

	done := true
	g.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id := fabric.MemberID(id); id != c.cfg.Self && c.reachable(id) {
			done = done && pr.Match >= g.lastIndex && g.follower(id).commit >= g.commit
		}
	})

	// Without ticks, a transfer that fails would never time out.
	return done && g.node.BasicStatus().LeadTransferee == raft.None
}
