package engine

import (
	"bytes"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// auditState is the engine's part in naming liars. It notes what members do, and hands that to a claims.Auditor in batches: hashes and
// signatures take too long to be made here. It keeps those that the auditor holds out of elections and order.
type auditState struct {
	in          audit.Input   // gathered for the next step
	size        int           // of its facts
	at          time.Duration // when that is due
	last        time.Duration // when the last one began
	running     bool          // Audited is owed
	term        uint64        // the greatest in which this member's raft has spoken
	leads       uint64        // and has led
	summary     []byte
	toAllAt     time.Duration // when the row last went to everybody
	quarantined []fabric.MemberID
}

// auditPeer is what was noted of a peer.
type auditPeer struct {
	heardAt  time.Duration
	summary  []byte
	leads    uint64
	endorsed [2]uint64 // term and attempt
	queued   int       // bytes of its packets that wait
}

const (
	// auditEvery bounds how often what peers send makes the auditor run.
	auditEvery = 10 * time.Millisecond
	// summaryEvery is how often the row goes to everybody for the auditor's sake alone. An arbiter has it go more often.
	summaryEvery = 200 * time.Millisecond
	// maxFactBytes bounds the facts that wait for the auditor, maxPacketBytes the packets of one peer. Each counts
	// auditOverhead beside its data. What does not fit is lost, and may make somebody look suspect.
	maxFactBytes   = 256 << 20
	maxPacketBytes = 8 * audit.MaxMessage
	auditOverhead  = 256
	// auditTicket is that of no agreed frame: nobody cares what becomes of a packet.
	auditTicket = orderTicket
)

// note has the auditor know of something.
func (e *Engine) note(f audit.Fact) {
	if a := e.audit; a != nil && a.size < maxFactBytes {
		a.in.Facts, a.size = append(a.in.Facts, f), a.size+auditOverhead+len(f.Data)
		a.at = min(a.at, e.now.Mono+audit.SignInterval)
	}
}

// noteMessage notes what a message shows of its sender; leads is the last term that it was noted to lead.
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

// noteDelivered notes the agreed frames that peers have sent here themselves.
func (e *Engine) noteDelivered(events []ordered.Event) {
	for i := range events {
		v := &events[i]
		if p := e.peer(v.From.Member); p != nil && v.View == nil && !v.Relayed && v.From.Incarnation == p.incarnation {
			e.note(audit.Fact{Kind: audit.Frames, Member: p.id, Term: uint64(v.From.Generation), Number: v.Seq, Data: v.Body})
		}
	}
}

// noteRow takes a peer's row, after the arbiter.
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
		if p.audit.endorsed = now; term >= e.audit.term && e.audit.term != 0 { // rows show the last one for ever
			e.note(audit.Fact{Kind: audit.Endorsement, Member: p.id, Term: term, Number: uint64(attempt), Choice: nominee})
		}
	}
}

// AuditFrame takes the body of a frame for which wire.IsClaims holds, and copies it. direct: it came by no relay.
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

// advanceAudit puts out the next batch when it is due.
func (e *Engine) advanceAudit() {
	a := e.audit
	if e.now.Mono < a.due() {
		return
	}
	in := a.in
	in.Now, in.CannotVote, in.Peers = e.now.Mono, !e.isTrusted(), make([]audit.Peer, len(e.peers))
	for i, p := range e.peers {
		in.Peers[i] = audit.Peer{
			ID: p.id, Incarnation: p.incarnation, Signs: p.features.Audit, Reachable: p.route != None && !p.paused, LastReceived: p.audit.heardAt, Summary: p.audit.summary,
		}
		p.audit.queued = 0
	}
	a.in.Facts, a.in.Packets, a.size = nil, nil, 0
	a.running, a.last, a.at, e.out.Audit = true, e.now.Mono, math.MaxInt64, &in
}

// Audited takes what the auditor made of Output.Audit. There is no further one before.
func (e *Engine) Audited(now ordered.Instant, out *audit.Output) {
	e.begin(now)
	a := e.audit
	a.running, a.at, a.summary = false, min(a.at, out.Next), out.Summary
	if len(out.Findings) > 0 || e.now.Mono-a.toAllAt >= summaryEvery {
		e.broadcast = true
	}
	for _, packet := range out.Packets {
		// As snapshots they leave datagrams, of which a network may allow few, to raft.
		if port := e.BulkPort(e.now, packet.Peer, len(packet.Body)+fabric.MaxPatch); port != None {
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

// isQuarantined reports whether a member is kept out of elections and order. To the arbiter and to views it is dead then: they get no
// sign of life of it.
func (e *Engine) isQuarantined(id fabric.MemberID) bool {
	return e.audit != nil && slices.Contains(e.audit.quarantined, id)
}

// allowedInQuarantine reports whether raft gets a message of a member that is held. It goes on following, and serving its clients.
func (e *Engine) allowedInQuarantine(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		return m.GetTerm() <= e.audit.term
	case raftpb.MsgProp: // it would remove those that hold it
		return !slices.ContainsFunc(m.Entries, func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal })
	}
	return m.GetType() == raftpb.MsgReadIndex
}
