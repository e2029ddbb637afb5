package groups

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// A proposal is committed at most once (M2) for these reasons:
//
//  1. An attempt enters the log only in its own term, because only that term's leader accepts it.
//  2. It enters that log at most once, because the leader accepts a host's attempts of one class in
//     the order of their serial numbers and remembers the last one. The proposer may thus repeat an
//     attempt freely.
//  3. The proposer makes a new attempt only after it has seen a committed entry of a later term, and
//     no equal entry of the attempt's term before it. Terms never decrease along a log, so the old
//     attempt can no longer be committed. If a snapshot may contain the attempt, it is abandoned.
//
// Entries are recognized by their contents. An equal entry from elsewhere can hide the loss of an
// attempt, but cannot cause a second one.

// An attempt is one try to get an entry into the log.
type attempt struct {
	term, serial uint64 // both zero until the attempt is made
	// after is the serial number of the proposer's previous outstanding attempt of the same term and
	// class, or zero. The leader waits for that attempt, since it could not accept it after this one.
	after     uint64
	entryType raftpb.EntryType
	data      []byte
}

// Normal entries and configuration changes are ordered separately, so that a change that has to wait
// does not delay the entries behind it.
const (
	classNormal = iota
	classConfChange
	classes
)

func (a *attempt) class() int {
	if a.entryType == raftpb.EntryNormal {
		return classNormal
	}
	return classConfChange
}

// changes returns the parts of the attempt's configuration change, if it is one. Its data must have
// passed wire.CheckMessage.
func (a *attempt) changes() []*raftpb.ConfChangeSingle {
	var cc interface {
		proto.Message
		raftpb.ConfChangeI
	}
	switch a.entryType {
	case raftpb.EntryConfChange:
		cc = &raftpb.ConfChange{}
	case raftpb.EntryConfChangeV2:
		cc = &raftpb.ConfChangeV2{}
	default:
		return nil
	}
	_ = proto.Unmarshal(a.data, cc)
	return cc.AsV2().GetChanges()
}

// removesAllVoters reports whether the attempt would leave the group without voters.
func (a *attempt) removesAllVoters(g *group) bool {
	changes := a.changes()
	if len(changes) == 0 {
		return false
	}

	voters := slices.Clone(g.members.Voters)
	for _, change := range changes {
		id := fabric.MemberID(change.GetNodeId())
		switch change.GetType() {
		case raftpb.ConfChangeAddNode:
			voters = append(voters, id)
		case raftpb.ConfChangeRemoveNode, raftpb.ConfChangeAddLearnerNode:
			voters = slices.DeleteFunc(voters, func(voter fabric.MemberID) bool { return voter == id })
		}
	}
	return len(voters) == 0
}

// newVoters returns the hosts that the attempt would add to the group's voters.
func (a *attempt) newVoters(g *group) (ids []fabric.MemberID) {
	for _, change := range a.changes() {
		if id := fabric.MemberID(change.GetNodeId()); change.GetType() == raftpb.ConfChangeAddNode && id != 0 && !g.hasVoter(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// append appends the numbers as uvarints, followed by the entry's data.
func (a *attempt) append(b []byte) []byte {
	return append(appendUvarints(b, a.term, a.serial, a.after, uint64(a.entryType)), a.data...)
}

func parseAttempt(b []byte) (attempt, bool) {
	r := reader{b: b}
	a := attempt{term: r.uvarint(), serial: r.uvarint(), after: r.uvarint(), entryType: raftpb.EntryType(r.uvarint())}
	a.data = bytes.Clone(r.b)
	return a, !r.failed
}

func (a *attempt) entry() *raftpb.Entry { return &raftpb.Entry{Type: a.entryType.Enum(), Data: a.data} }

func proposalOf(from fabric.MemberID, entries ...*raftpb.Entry) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(from)), Entries: entries}
}

type proposal struct {
	attempt
	until time.Duration
}

// A read is a call of ReadIndex. Raft knows it by a context of the core's own, so that an answer
// cannot be mistaken for that of another read.
type read struct {
	serial  uint64
	context []byte
	term    uint64 // the term in which raft was last asked, or zero
	until   time.Duration
}

// requests holds a replica's outstanding proposals and reads.
type requests struct {
	proposals []proposal // those that have been made are in the order of their serial numbers
	reads     []read
	repeatAt  time.Duration // when to repeat the requests, unless one finishes earlier
	backoff   int
	term      uint64 // the term in which the requests were last sent; zero while there is no leader
	unsent    bool   // some request has not been sent
}

func (q *requests) deadline() time.Duration {
	if q == nil {
		return never
	}
	return q.repeatAt
}

func (c *Core) addRequest(g *group) *requests {
	if g.requests == nil {
		g.requests = &requests{repeatAt: c.now + c.cfg.TickInterval}
	}
	g.requests.unsent = true
	c.touch(g)
	return g.requests
}

// Propose proposes an entry, of which it uses the type and the data. The data must not be modified
// afterwards. The core waits for a leader and retries until the given time, but the entry may still
// be committed later. A configuration change also waits for the previous change, and for the learners
// that it promotes to have a log.
func (c *Core) Propose(now time.Duration, id ID, e *raftpb.Entry, until time.Duration) error {
	g, err := c.lookup(now, id)
	if err != nil {
		return err
	}
	a := attempt{entryType: e.GetType(), data: e.GetData()}
	switch limit := c.MaxEntry(); {
	case len(a.data) > limit:
		return fmt.Errorf("group %d: entry of %d bytes exceeds the limit of %d: %w", id, len(a.data), limit, ErrTooLarge)
	case g.requests != nil && len(g.requests.proposals) >= MaxRequests:
		return fmt.Errorf("group %d: %w", id, ErrBusy)
	case a.entryType != raftpb.EntryNormal:
		if err := wire.CheckMessage(proposalOf(c.cfg.Self, a.entry()), c.cfg.Self); err != nil {
			return fmt.Errorf("group %d: %w", id, err)
		}
		for _, voter := range a.newVoters(g) {
			if !g.hasMember(voter) {
				return fmt.Errorf("group %d: host %v: %w", id, voter, ErrNotLearner)
			}
		}
	}
	q := c.addRequest(g)
	q.proposals = append(q.proposals, proposal{a, until})
	c.stats.Proposals++
	return nil
}

// MaxEntry returns the size of the largest entry that Propose accepts. Unlike the other methods, it
// may be called concurrently.
func (c *Core) MaxEntry() int { return c.cfg.MaxFrame - frameOverhead }

// Outstanding returns the number of a group's proposals that count towards MaxRequests.
func (c *Core) Outstanding(id ID) int {
	if g := c.byID[id]; g != nil && g.requests != nil {
		return len(g.requests.proposals)
	}
	return 0
}

// ReadIndex requests a read index, and retries until the given time. At most one ReadState answers
// the call.
func (c *Core) ReadIndex(now time.Duration, id ID, rctx []byte, until time.Duration) error {
	g, err := c.lookup(now, id)
	if err != nil {
		return err
	}
	if g.requests != nil && len(g.requests.reads) >= MaxRequests {
		return fmt.Errorf("group %d: %w", id, ErrBusy)
	}
	q := c.addRequest(g)
	q.reads = append(q.reads, read{serial: c.nextSerial(), context: rctx, until: until})
	return nil
}

// readContext returns raft's context for a read. It differs from those of all other hosts and
// incarnations.
func (c *Core) readContext(serial uint64) []byte {
	return binary.LittleEndian.AppendUint64(appendUvarints(nil, uint64(c.cfg.Self), c.cfg.Incarnation), serial)
}

// submit sends a group's new requests to its leader, and repeats the others when that is due.
func (c *Core) submit(g *group) {
	q := g.requests
	if q == nil {
		return
	}
	repeat := c.now >= q.repeatAt
	if repeat {
		q.backoff = min(q.backoff+1, maxBackoff)
	}
	term := g.voteTerm // the term in which g.lead leads
	if g.lead == 0 || g.election != nil || g.doubt && g.lead != c.cfg.Self {
		term = 0
	}
	if term != q.term {
		q.term, q.backoff, repeat = term, 0, true
	}
	if !repeat && !q.unsent {
		return
	}
	if repeat {
		q.repeatAt = c.now + c.cfg.TickInterval<<q.backoff
	}
	q.proposals = slices.DeleteFunc(q.proposals, func(p proposal) bool { return p.until < c.now })
	q.reads = slices.DeleteFunc(q.reads, func(r read) bool { return r.until < c.now })
	if q.unsent = false; len(q.proposals)+len(q.reads) == 0 {
		g.requests = nil
	} else if term != 0 {
		c.sendRequests(g, q, repeat)
	}
}

func (c *Core) sendRequests(g *group, q *requests, repeat bool) {
	// A proposal that is retried keeps its place, so the order of serial numbers is restored here.
	slices.SortStableFunc(q.proposals, func(a, b proposal) int { return compareSerials(a.serial, b.serial) })
	var after [classes]uint64
	local := make([]*attempt, 0, 16) // normal entries for this replica, which raft appends in one step
	for i := range q.proposals {
		a := &q.proposals[i].attempt
		fresh := a.term == 0
		if fresh {
			a.term, a.serial = q.term, c.nextSerial()
		}
		if a.term != q.term {
			continue // Its outcome in the old term is not known yet.
		}
		a.after, after[a.class()] = after[a.class()], a.serial
		switch {
		case !fresh && !repeat:
		case g.lead == c.cfg.Self && a.class() == classNormal:
			local = append(local, a)
		case g.lead == c.cfg.Self:
			_ = c.accept(g, c.cfg.Self, c.cfg.Incarnation, a) // Propose has checked the entry.
		default:
			c.route(g, g.lead, record{attempt: new(*a)})
		}
	}
	if len(local) > 0 {
		_ = c.accept(g, c.cfg.Self, c.cfg.Incarnation, local...) // Normal entries are always valid.
	}
	for i := range q.reads {
		if r := &q.reads[i]; !c.readable(g) {
			q.unsent = true
		} else if r.term != q.term || repeat {
			r.term = q.term
			g.node.ReadIndex(c.readContext(r.serial))
		}
	}
}

// readable reports whether raft may be asked for a read index. A sole voter answers at once, even
// if it has committed nothing in its term and its commit index may therefore be out of date.
func (c *Core) readable(g *group) bool {
	sole := len(g.members.Voters) == 1 && len(g.members.Outgoing) == 0 && g.members.Voters[0] == c.cfg.Self
	return !sole || g.final.term == g.term
}

// compareSerials orders serial numbers, with zero after all others.
func compareSerials(a, b uint64) int { return cmp.Compare(a-1, b-1) }

// accept appends the attempts that this replica has not appended yet, if it leads their term. They are
// either normal entries of one term, in order, or a single configuration change.
func (c *Core) accept(g *group, from fabric.MemberID, incarnation uint64, attempts ...*attempt) error {
	// g.term is never below raft's term, so raft still leads if it did in its last Ready, unless it has
	// been removed from the group. It drops the proposal in that case.
	first := attempts[0]
	if g.state != raft.StateLeader || first.term != g.voteTerm || first.term != g.term || !g.hasMember(from) {
		return nil
	}
	f := g.follower(from)
	if incarnation > f.incarnation {
		f.incarnation, f.serials = incarnation, [classes]uint64{}
	}
	last, entries := f.serials[first.class()], make([]*raftpb.Entry, 0, len(attempts))
	for _, a := range attempts {
		if a.serial > last && a.after <= last {
			last, entries = max(last, a.serial), append(entries, a.entry())
		}
	}
	if len(entries) == 0 {
		return nil
	}
	m := proposalOf(from, entries...)
	if err := wire.CheckMessage(m, from); err != nil {
		return err
	}
	// An empty replica never votes, so a group that needed its vote could not elect a leader.
	if slices.ContainsFunc(first.newVoters(g), func(id fabric.MemberID) bool { return g.match(id) == 0 }) {
		return nil
	}
	// A removal that has waited for another one may now concern the last voter. No replica could apply it.
	if first.removesAllVoters(g) {
		return nil
	}
	// Raft replaces a configuration change with an empty entry while another change is pending. The
	// attempt has not entered the log in that case, and the proposer repeats it.
	if g.node.Step(m) == nil && m.Entries[0].GetType() == first.entryType {
		f.serials[first.class()] = last
	}
	return nil
}

// settleRequests removes the requests that a Ready completes, and schedules the proposals that it
// shows to be lost. It gives the ReadStates the program's contexts.
func (c *Core) settleRequests(g *group, rd *raft.Ready) {
	states := rd.ReadStates
	rd.ReadStates = nil
	q := g.requests
	if q == nil {
		return
	}
	before := len(q.proposals) + len(q.reads)
	for _, s := range states {
		if len(s.RequestCtx) < 8 {
			continue
		}
		serial := binary.LittleEndian.Uint64(s.RequestCtx[len(s.RequestCtx)-8:])
		if i := slices.IndexFunc(q.reads, func(r read) bool { return r.serial == serial }); i >= 0 && bytes.Equal(s.RequestCtx, c.readContext(serial)) {
			rd.ReadStates = append(rd.ReadStates, raft.ReadState{Index: s.Index, RequestCtx: q.reads[i].context})
			q.reads = slices.Delete(q.reads, i, i+1)
		}
	}
	if term := rd.Snapshot.GetMetadata().GetTerm(); term != 0 {
		q.proposals = slices.DeleteFunc(q.proposals, func(p proposal) bool { return p.term != 0 && p.term <= term })
	}
	for _, e := range rd.CommittedEntries {
		i := slices.IndexFunc(q.proposals, func(p proposal) bool {
			return p.term == e.GetTerm() && p.entryType == e.GetType() && bytes.Equal(p.data, e.GetData())
		})
		if i == 0 {
			q.proposals[0], q.proposals = proposal{}, q.proposals[1:]
		} else if i > 0 {
			q.proposals = slices.Delete(q.proposals, i, i+1)
		}
	}
	if n := len(rd.CommittedEntries); n > 0 {
		for i := range q.proposals {
			if p := &q.proposals[i]; p.term != 0 && p.term < rd.CommittedEntries[n-1].GetTerm() {
				p.term, p.serial, q.unsent = 0, 0, true
				c.stats.Retries++
			}
		}
	}
	switch left := len(q.proposals) + len(q.reads); {
	case left == 0:
		g.requests = nil
	case left < before:
		// Under steady load, a lost request is repeated only at the time that was already set.
		q.backoff, q.repeatAt = 0, min(q.repeatAt, c.now+c.cfg.TickInterval)
	}
}
