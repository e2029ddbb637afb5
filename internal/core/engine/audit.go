package engine

import (
	"bytes"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// auditState is the engine's part in detecting Byzantine members. It records the actions of all
// members and passes them to an audit.Auditor in batches, because hashing and signing are too slow
// to run inside the engine. It also excludes quarantined members from elections and ordered
// delivery.
type auditState struct {
	in          audit.Input   // input collected for the next batch
	size        int           // size of in.Facts in bytes
	at          time.Duration // when the next batch is due
	last        time.Duration // when the last batch was emitted
	running     bool          // a batch was emitted and Audited has not been called yet
	term        uint64        // highest term in which this member's raft has sent a message
	leads       uint64        // highest term in which this member was the leader
	summary     []byte
	toAllAt     time.Duration // when this member's published state was last sent to all peers
	quarantined []fabric.MemberID
}

// auditPeer is the audit state of one peer.
type auditPeer struct {
	heardAt  time.Duration
	summary  []byte
	leads    uint64
	endorsed [2]uint64 // term and election round in which the peer was last recorded as backing a candidate
	queued   int       // bytes of the peer's packets in the next batch
}

const (
	// auditEvery is the minimum interval between auditor runs that are triggered by input from
	// peers.
	auditEvery = 10 * time.Millisecond
	// summaryEvery is the interval at which this member's row (its published state) is sent to all
	// peers just to distribute the audit summary. The election state machine, if enabled, sends the
	// row more often.
	summaryEvery = 200 * time.Millisecond
	// maxFactBytes limits the size of the observations that are queued for the auditor, and
	// maxPacketBytes limits the queued audit packets of one peer. Each item counts as its data plus
	// auditOverhead. Items beyond the limit are dropped, which may cause a member to be suspected.
	maxFactBytes   = 256 << 20
	maxPacketBytes = 8 * audit.MaxMessage
	auditOverhead  = 256
	// auditTicket is the ID under which audit packets are sent. It matches no tracked frame, so the
	// engine ignores whether such a packet was acknowledged or lost.
	auditTicket = orderTicket
)

// note queues an observed action of a member, such as a vote, for the auditor.
func (e *Engine) note(f audit.Fact) {
	if a := e.audit; a != nil && a.size < maxFactBytes {
		a.in.Facts, a.size = append(a.in.Facts, f), a.size+auditOverhead+len(f.Data)
		a.at = min(a.at, e.now.Mono+audit.SignInterval)
	}
}

// noteMessage records the leadership claim or vote that m implies. leads points to the last term in
// which the sender was recorded as the leader.
func (e *Engine) noteMessage(from fabric.MemberID, m *raftpb.Message, leads *uint64) {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if m.GetTerm() > *leads && m.GetTerm() >= e.audit.term {
			*leads = m.GetTerm()
			e.note(audit.Fact{Kind: audit.Leads, Member: from, Term: m.GetTerm()})
		}
	case raftpb.MsgVote:
		e.note(audit.Fact{Kind: audit.Vote, Member: from, Term: m.GetTerm(), Choice: from})
	case raftpb.MsgVoteResp:
		if !m.GetReject() {
			e.note(audit.Fact{Kind: audit.Vote, Member: from, Term: m.GetTerm(), Choice: fabric.MemberID(m.GetTo())})
		}
	}
}

func (e *Engine) noteSent(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if e.noteMessage(e.cfg.Self, m, &e.audit.leads); wire.ShowsTerm(m) {
			e.audit.term = max(e.audit.term, m.GetTerm())
		}
	}
}

func (e *Engine) noteStored(entries []*raftpb.Entry) {
	if e.audit == nil || len(e.peers) == 0 {
		return
	}
	for _, m := range entries {
		e.note(audit.Fact{Kind: audit.Log, Term: m.GetTerm(), Number: m.GetIndex(), Type: uint8(m.GetType()), Data: m.GetData()})
	}
}

// noteDelivered records the ordered frames that arrived directly from their senders.
func (e *Engine) noteDelivered(events []ordered.Event) {
	for i := range events {
		v := &events[i]
		if p := e.peer(v.From.Member); p != nil && v.View == nil && !v.Relayed && v.From.Incarnation == p.incarnation {
			e.note(audit.Fact{Kind: audit.Frames, Member: p.id, Term: uint64(v.From.Generation), Number: v.Seq, Data: v.Body})
		}
	}
}

// noteRow records two things from a peer's published state (its row) for the audit: the peer's
// digest of signed statements, and the candidate that it supports. The election state machine must
// have processed the row already.
func (e *Engine) noteRow(p *peer, row *fabric.Row) {
	if !p.features.Audit || row.Incarnation != p.incarnation || !p.reader.IsNewest(row) {
		return
	}
	p.audit.heardAt = e.now.Mono
	if s, ok := fabric.FindSection(row.Sections, fabric.SectionAudit); ok && !bytes.Equal(s.Value, p.audit.summary) {
		p.audit.summary = bytes.Clone(s.Value)
		e.auditSoon()
	}
	if e.arbiter == nil {
		return
	}
	term, attempt, nominee := e.arbiter.Endorsement(p.id)
	if now := [2]uint64{term, uint64(attempt)}; nominee != 0 && now != p.audit.endorsed {
		// Skip declarations of support for a candidate of a past term, which a peer keeps
		// publishing indefinitely.
		if p.audit.endorsed = now; term >= e.audit.term && e.audit.term != 0 {
			e.note(audit.Fact{Kind: audit.Endorsement, Member: p.id, Term: term, Number: uint64(attempt), Choice: nominee})
		}
	}
}

// AuditFrame queues a copy of the body of a frame for which wire.IsAuditFrame is true. direct is
// false if the frame came through a relay.
func (e *Engine) AuditFrame(now ordered.Instant, from fabric.MemberID, body []byte, direct bool) {
	e.begin(now)
	if a, p := e.audit, e.peer(from); a != nil && p != nil && len(body) <= audit.MaxMessage && p.audit.queued < maxPacketBytes {
		p.audit.queued += auditOverhead + len(body)
		a.in.Packets = append(a.in.Packets, audit.Packet{Peer: from, Direct: direct, Body: bytes.Clone(body)})
		e.auditSoon()
	}
}

func (e *Engine) auditSoon() { e.audit.at = min(e.audit.at, max(e.now.Mono, e.audit.last+auditEvery)) }

func (a *auditState) due() time.Duration {
	if a == nil || a.running {
		return math.MaxInt64
	}
	return a.at
}

// advanceAudit passes the next batch of input to the auditor if the batch is due.
func (e *Engine) advanceAudit() {
	a := e.audit
	if e.now.Mono < a.due() {
		return
	}
	in := a.in
	in.Now, in.CannotVote, in.Peers = e.now.Mono, !e.isTrusted(), make([]audit.Peer, len(e.peers))
	for i, p := range e.peers {
		in.Peers[i] = audit.Peer{
			ID: p.id, Incarnation: p.incarnation, Signs: p.features.Audit, Reachable: p.route != reach.None && !p.paused, LastReceived: p.audit.heardAt, Summary: p.audit.summary,
		}
		p.audit.queued = 0
	}
	a.in.Facts, a.in.Packets, a.size = nil, nil, 0
	a.running, a.last, a.at, e.out.Audit = true, e.now.Mono, math.MaxInt64, &in
}

// Audited processes the auditor's result for Output.Audit. The engine emits no further batch until
// Audited is called.
func (e *Engine) Audited(now ordered.Instant, out *audit.Output) {
	e.begin(now)
	a := e.audit
	a.running, a.at, a.summary = false, min(a.at, out.Next), out.Summary
	if len(out.Findings) > 0 || e.now.Mono-a.toAllAt >= summaryEvery {
		e.broadcast = true
	}
	for _, packet := range out.Packets {
		// Like snapshots, audit packets avoid datagram transports such as UDP, because the network
		// may limit their rate and raft needs that capacity.
		if port := e.router.BulkPort(e.now.Mono, packet.Peer, len(packet.Body)+fabric.MaxPrefix); port != reach.None {
			o := wire.AuditFrame(packet.Peer, packet.Body)
			o.Ticket = auditTicket
			o.Stream, o.Timestamp = e.number(o.Class)
			e.actions = append(e.actions, Action{Audit: &o, Port: port})
		}
	}
	before := a.quarantined
	a.quarantined = out.Quarantined
	for _, id := range a.quarantined {
		if !slices.Contains(before, id) {
			e.Gone(e.now, id)
		}
	}
}

// isQuarantined reports whether the audit has found a member to be Byzantine and has excluded it
// from elections and ordered delivery. The election state machine and the membership view protocol
// receive no input from such a member and treat it as dead.
func (e *Engine) isQuarantined(id fabric.MemberID) bool {
	return e.audit != nil && slices.Contains(e.audit.quarantined, id)
}

// allowedInQuarantine reports whether a message from a quarantined member may be passed to raft.
// The member can still follow the leader and serve its clients.
func (e *Engine) allowedInQuarantine(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		return m.GetTerm() <= e.audit.term
	case raftpb.MsgProp:
		// Allow only normal entries, because a configuration change could remove the members that
		// quarantine the sender.
		return !slices.ContainsFunc(m.Entries, func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal })
	}
	return m.GetType() == raftpb.MsgReadIndex
}
