package multiraft

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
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
// Later proposals wait for that decision, so a host's proposals of one class are committed in order.
//
// Entries are recognized by their contents. An equal entry from elsewhere can hide the loss of an
// attempt, but cannot cause a second one.

// An attempt is one try to get an entry into the log.
type attempt struct {
	// term and serial are zero until the attempt is made.
	term   uint64
	serial uint64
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

// newVoters returns the hosts that the attempt would add to the group's voters.
func (a *attempt) newVoters(g *group) (ids []fabric.MemberID) {
	for _, change := range a.changes() {
		id := fabric.MemberID(change.GetNodeId())
		if change.GetType() == raftpb.ConfChangeAddNode && id != 0 && !g.hasVoter(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// appendHeader appends the numbers as uvarints. In a record, the entry's data follows them.
func (a *attempt) appendHeader(b []byte) []byte {
	return appendUvarints(b, a.term, a.serial, a.after, uint64(a.entryType))
}

func parseAttempt(b []byte) (attempt, bool) {
	r := decode.NewReader(b)
	a := attempt{
		term:      r.Uvarint(),
		serial:    r.Uvarint(),
		after:     r.Uvarint(),
		entryType: raftpb.EntryType(r.Uvarint()),
	}

	// The data goes into the log, and outlives the frame.
	a.data = bytes.Clone(r.Rest())
	return a, !r.Failed()
}

func (a *attempt) entry() *raftpb.Entry {
	return &raftpb.Entry{Type: a.entryType.Enum(), Data: a.data}
}

func proposalOf(from fabric.MemberID, entries ...*raftpb.Entry) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(from)), Entries: entries}
}

// A proposal is a call of Propose, with its current attempt.
type proposal struct {
	attempt
	until time.Duration
	// sentAt orders the attempt's latest transmission among the inquiries. It is a serial number, or
	// zero if the attempt is due to be sent.
	sentAt uint64
	// checksum is that of the data, if the group has a proposalFilter.
	checksum uint32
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
	proposals []proposal     // those that have been made are in the order of their serial numbers
	filter    proposalFilter // nil until there are more than maxUnfiltered proposals
	reads     []read
	repeatAt  time.Duration // when to repeat the requests, unless one finishes earlier
	backoff   int
	term      uint64 // the term in which the requests were last sent; zero while there is no leader
	unsent    bool   // some request has not been sent
}

func (q *requests) len() int {
	return len(q.proposals) + len(q.reads)
}

func (q *requests) deadline() time.Duration {
	if q == nil {
		return never
	}
	return q.repeatAt
}

// addProposal appends an outstanding proposal.
func (q *requests) addProposal(p proposal) {
	if q.filter == nil && len(q.proposals) >= maxUnfiltered {
		q.filter = proposalFilter{}
		for i := range q.proposals {
			q.filter.add(&q.proposals[i])
		}
	}

	q.filter.add(&p)
	q.proposals = append(q.proposals, p)
}

// dropProposals removes the proposals for which drop is true.
func (q *requests) dropProposals(drop func(proposal) bool) {
	q.proposals = slices.DeleteFunc(q.proposals, func(p proposal) bool {
		if !drop(p) {
			return false
		}
		q.filter.remove(&p)
		return true
	})
}

// committed removes the first proposal whose attempt equals a committed entry, if there is one.
func (q *requests) committed(e *raftpb.Entry) {
	equal := func(p proposal) bool {
		return p.term == e.GetTerm() && p.entryType == e.GetType() && bytes.Equal(p.data, e.GetData())
	}
	if len(q.proposals) == 0 {
		return
	}

	// Proposals usually commit in order, so the host's own entries need no checksum.
	i := 0
	if !equal(q.proposals[0]) {
		if q.filter.excludes(e.GetData()) {
			return
		}
		i = slices.IndexFunc(q.proposals, equal)
	}

	if i >= 0 {
		q.filter.remove(&q.proposals[i])
		q.proposals = deleteRequest(q.proposals, i)
	}
}

// deleteRequest removes the element i. Requests usually finish in order, and then the others are not moved.
func deleteRequest[T any](list []T, i int) []T {
	if i > 0 {
		return slices.Delete(list, i, i+1)
	}

	clear(list[:1])
	return list[1:]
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
// that it promotes to have a log. With raft.Config.DisableProposalForwarding, Propose returns
// raft.ErrProposalDropped in place of all waiting.
func (c *Core) Propose(now time.Duration, id ID, e *raftpb.Entry, until time.Duration) error {
	g, err := c.lookup(now, id)
	if err != nil {
		return err
	}

	a := attempt{entryType: e.GetType(), data: e.GetData()}
	if limit := c.MaxEntry(); len(a.data) > limit {
		return fmt.Errorf("group %d: entry of %d bytes exceeds the limit of %d: %w",
			id, len(a.data), limit, ErrTooLarge)
	}
	if g.requests != nil && len(g.requests.proposals) >= MaxRequests {
		return fmt.Errorf("group %d: %w", id, ErrBusy)
	}
	if a.entryType != raftpb.EntryNormal {
		if err := c.checkConfChange(g, &a); err != nil {
			return fmt.Errorf("group %d: %w", id, err)
		}
	}
	if g.unforwarded {
		return c.proposeHere(g, a)
	}

	c.addRequest(g).addProposal(proposal{attempt: a, until: until})
	c.stats.Proposals++
	return nil
}

// checkConfChange returns an error if a is malformed, or adds a voter that is not a learner yet.
func (c *Core) checkConfChange(g *group, a *attempt) error {
	if err := wire.CheckMessage(proposalOf(c.cfg.Self, a.entry()), c.cfg.Self); err != nil {
		return err
	}

	for _, voter := range a.newVoters(g) {
		if !g.hasMember(voter) {
			return fmt.Errorf("host %v: %w", voter, ErrNotLearner)
		}
	}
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
	b := appendUvarints(nil, uint64(c.cfg.Self), c.cfg.Incarnation)
	return binary.LittleEndian.AppendUint64(b, serial)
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
	if term := c.leaderTerm(g); term != q.term {
		// A new leader gets the requests at once.
		q.term = term
		q.backoff = 0
		repeat = true
	}
	if !repeat && !q.unsent {
		return
	}

	q.unsent = false
	if repeat {
		q.repeatAt = c.now + c.backoff(q.backoff)
	}

	q.dropProposals(func(p proposal) bool { return p.until < c.now })
	q.reads = slices.DeleteFunc(q.reads, func(r read) bool { return r.until < c.now })
	if q.len() == 0 {
		g.requests = nil
		return
	}

	if q.term != 0 {
		c.sendProposals(g, q, repeat)
		c.sendReads(g, q, repeat)
	}
}

// leaderTerm returns the term in which g.lead leads, or zero if requests must wait for a leader.
func (c *Core) leaderTerm(g *group) uint64 {
	if g.lead == 0 || g.election != nil {
		return 0 // There is no leader yet.
	}

	doubted := g.doubt && g.lead != c.cfg.Self
	deposed := g.term != g.voteTerm // Unlike g.term, voteTerm is from the same Ready as g.lead.
	if doubted || deposed {
		return 0 // The leader may no longer lead.
	}

	if g.handsOver() {
		return 0 // Raft drops proposals during a transfer of leadership.
	}
	return g.term
}

// sendProposals makes an attempt for each proposal that has none, and sends the attempts that are due.
// With repeat, it also asks the leader for a receipt for the earlier attempts of this term.
func (c *Core) sendProposals(g *group, q *requests, repeat bool) {
	// A proposal that is retried keeps its place, so the order of serial numbers is restored here.
	slices.SortStableFunc(q.proposals, func(a, b proposal) int { return compareSerials(a.serial, b.serial) })

	leads := g.lead == c.cfg.Self
	inquires := false
	var after [classes]uint64
	var undecided [classes]bool      // the outcome of an attempt in an earlier term is not known yet
	local := make([]*attempt, 0, 16) // normal entries for this replica, which raft appends in one step
	for i := range q.proposals {
		p := &q.proposals[i]
		a := &p.attempt
		fresh := a.term == 0
		if fresh && undecided[a.class()] {
			// The proposal must not overtake one that may be retried. Try again when the group next runs.
			q.unsent = true
			continue
		}
		if fresh {
			a.term = q.term
			a.serial = c.nextSerial()
			p.sentAt = 0
		}
		if a.term != q.term {
			undecided[a.class()] = true
			continue
		}

		// The chain is built anew each time, so that the leader does not wait for an expired attempt.
		a.after = after[a.class()]
		after[a.class()] = a.serial

		// A leader needs no receipt, because repeating an attempt to itself is free.
		due := p.sentAt == 0 || (repeat && leads)
		if !due {
			inquires = repeat
			continue
		}
		p.sentAt = c.nextSerial()

		switch {
		case leads && a.class() == classNormal:
			local = append(local, a)
		case leads:
			_ = c.accept(g, c.cfg.Self, c.cfg.Incarnation, a) // Propose has checked the entry.
		default:
			// The record may wait in a backlog while the proposal changes or moves, so it gets a copy.
			c.route(g, g.lead, record{attempt: new(*a)})
		}
	}

	if len(local) > 0 {
		_ = c.accept(g, c.cfg.Self, c.cfg.Incarnation, local...) // Normal entries are always valid.
	}
	if inquires {
		c.inquire(g, q.term)
	}
}

// sendReads passes raft the reads that it has not had in this term, or all of them with repeat.
func (c *Core) sendReads(g *group, q *requests, repeat bool) {
	if len(q.reads) > 0 && !c.readable(g) {
		// Try again when the group next runs.
		q.unsent = true
		return
	}

	for i := range q.reads {
		if r := &q.reads[i]; r.term != q.term || repeat {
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
func compareSerials(a, b uint64) int {
	return cmp.Compare(cmp.Or(a, math.MaxUint64), cmp.Or(b, math.MaxUint64))
}

// accept appends the attempts that this replica has not appended yet, if it leads their term. They are
// either normal entries of one term, in order, or a single configuration change.
func (c *Core) accept(g *group, from fabric.MemberID, incarnation uint64, attempts ...*attempt) error {
	first := attempts[0]
	if !g.leadsTerm(first.term) || !g.hasMember(from) {
		return nil
	}

	f := g.follower(from)
	if incarnation > f.incarnation {
		// Each incarnation numbers its attempts from the start.
		f.incarnation = incarnation
		clear(f.serials[:])
	}

	// Skip the attempts that are in the log already, and those that have overtaken their predecessor.
	last := f.serials[first.class()]
	entries := make([]*raftpb.Entry, 0, len(attempts))
	for _, a := range attempts {
		isNew := a.serial > last
		followsPredecessor := a.after <= last
		if isNew && followsPredecessor {
			last = a.serial
			entries = append(entries, a.entry())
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

	// A removal that has waited for another one may now concern the last voter. Every replica would reject it.
	if g.members.RemovesLastVoter(first.changes()) {
		return nil
	}

	// Raft replaces a configuration change with an empty entry while another change is pending. The
	// attempt has not entered the log in that case, and the proposer repeats it.
	err := g.node.Step(m)
	if err == nil && m.Entries[0].GetType() == first.entryType {
		f.serials[first.class()] = last
	}
	return nil
}

// settleRequests removes the requests that a Ready completes, and schedules the proposals that it
// shows to be lost. It gives the ReadStates the program's contexts.
func (c *Core) settleRequests(g *group, rd *raft.Ready) {
	// Raft answers every repetition of a read, and the program must see only the first answer.
	states := rd.ReadStates
	rd.ReadStates = nil
	q := g.requests
	if q == nil {
		return
	}

	before := q.len()
	rd.ReadStates = c.settleReads(q, states)
	c.settleProposals(q, rd)

	switch left := q.len(); {
	case left == 0:
		g.requests = nil
	case left < before:
		// Under steady load, a lost request is repeated only at the time that was already set.
		q.backoff = 0
		q.repeatAt = min(q.repeatAt, c.now+c.cfg.TickInterval)
	}
}

// settleReads removes the reads that raft has answered, and returns the answers for the program.
func (c *Core) settleReads(q *requests, states []raft.ReadState) (answers []raft.ReadState) {
	for _, s := range states {
		if len(s.RequestCtx) < 8 {
			continue
		}
		serial := binary.LittleEndian.Uint64(s.RequestCtx[len(s.RequestCtx)-8:])

		// The whole context must match, because an earlier incarnation used the same serial numbers.
		i := slices.IndexFunc(q.reads, func(r read) bool { return r.serial == serial })
		if i < 0 || !bytes.Equal(s.RequestCtx, c.readContext(serial)) {
			continue
		}

		answers = append(answers, raft.ReadState{Index: s.Index, RequestCtx: q.reads[i].context})
		q.reads = deleteRequest(q.reads, i)
	}
	return answers
}

// settleProposals removes the proposals that a Ready commits, and clears the attempts that are lost.
func (c *Core) settleProposals(q *requests, rd *raft.Ready) {
	// An attempt that may be hidden in a snapshot cannot be retried safely.
	if term := rd.Snapshot.GetMetadata().GetTerm(); term != 0 {
		q.dropProposals(func(p proposal) bool { return p.term != 0 && p.term <= term })
	}
	if len(rd.CommittedEntries) == 0 {
		return
	}

	for _, e := range rd.CommittedEntries {
		q.committed(e)
	}

	// Terms never decrease along a log, so the remaining attempts of earlier terms cannot commit.
	committedTerm := rd.CommittedEntries[len(rd.CommittedEntries)-1].GetTerm()
	for i := range q.proposals {
		if p := &q.proposals[i]; p.term != 0 && p.term < committedTerm {
			p.term = 0
			p.serial = 0
			q.unsent = true
			c.stats.Retries++
		}
	}
}
