package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// rows holds the content of this member's row, which is the state that it publishes to its peers,
// and the peers to which the row must be sent.
type rows struct {
	writer  *wire.RowWriter
	version uint64
	prompt  [][]fabric.MemberID // per port, the peers that must get this member's state now
	late    [][]fabric.MemberID // per port, the peers that must get this member's state by lateAt
	lateAt  time.Duration       // 0 if late is empty
	last    int                 // port that was served last, for round-robin
	resent  uint64              // sequence number of the last ack that was resent as a message

	sections []byte
	spare    []fabric.MemberID
}

func (r *rows) init(self fabric.MemberID, ports int) {
	r.writer = wire.NewRowWriter(self)
	r.prompt, r.late = make([][]fabric.MemberID, ports), make([][]fabric.MemberID, ports)
}

// take puts the message m into this member's published state if that state can represent it, and
// reports whether it did.
func (r *rows) take(now time.Duration, p *peer, m *raftpb.Message) bool {
	repeats := r.writer.Repeats(m)
	if p.route == reach.None || !r.writer.Note(m) {
		return false
	}
	switch {
	case !repeats:
		r.promptOn(p.route, p.id)
	case !slices.Contains(r.prompt[p.route], p.id) && !slices.Contains(r.late[p.route], p.id):
		if r.lateAt == 0 {
			r.lateAt = now + wire.RepeatDelay
		}
		r.late[p.route] = append(r.late[p.route], p.id)
	}
	return true
}

func (r *rows) promptOn(port int, id fabric.MemberID) {
	if port != reach.None && !slices.Contains(r.prompt[port], id) {
		r.prompt[port] = append(r.prompt[port], id)
	}
}

func (r *rows) due() time.Duration {
	if r.lateAt == 0 {
		return math.MaxInt64
	}
	return r.lateAt
}

// advance makes the delayed transmissions of this member's published state (its row) due
// immediately, once lateAt has passed.
func (r *rows) advance(now time.Duration) {
	if r.lateAt == 0 || now < r.lateAt {
		return
	}
	r.lateAt = 0
	for port, ids := range r.late {
		for _, id := range ids {
			r.promptOn(port, id)
		}
		r.late[port] = ids[:0]
	}
}

func (r *rows) forget(id fabric.MemberID) {
	is := func(o fabric.MemberID) bool { return o == id }
	for port := range r.prompt {
		r.prompt[port], r.late[port] = slices.DeleteFunc(r.prompt[port], is), slices.DeleteFunc(r.late[port], is)
	}
}

// rowToAll schedules this member's published state to be sent to all peers that a port reaches.
func (e *Engine) rowToAll() {
	r := &e.rows
	for _, p := range e.peers {
		if p.paused || !p.features.Elections {
			continue
		}
		route, extra := e.router.RowPorts(e.now.Mono, p.id)
		r.promptOn(route, p.id)
		r.promptOn(extra, p.id)
	}
	e.router.Published(e.now.Mono)
	if o := e.order.endpoint; o != nil {
		o.Published(e.now)
	}
	if e.audit != nil {
		e.audit.toAllAt = e.now.Mono
	}
}

// Rows returns the number of updates of this member's state (rows) that wait to be published.
func (e *Engine) Rows() (n int) {
	for _, ids := range e.rows.prompt {
		if len(ids) > 0 {
			n++
		}
	}
	return n
}

// NextRow returns the next update of this member's state (a row) to publish, with its port and
// destinations. ok is false if there is none. The results are valid until the next call. Only one
// goroutine at a time may publish, because row versions must increase.
func (e *Engine) NextRow(now ordered.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	e.begin(now)
	r := &e.rows
	port = reach.None
	for i := range r.prompt {
		if next := (r.last + 1 + i) % len(r.prompt); len(r.prompt[next]) > 0 {
			port = next
			break
		}
	}
	if port == reach.None {
		return row, port, nil, false
	}
	r.last, to = port, r.prompt[port]
	r.prompt[port], r.spare = r.spare[:0], to
	if r.lateAt != 0 {
		r.late[port] = slices.DeleteFunc(r.late[port], func(id fabric.MemberID) bool { return slices.Contains(to, id) })
		if !slices.ContainsFunc(r.late, func(ids []fabric.MemberID) bool { return len(ids) > 0 }) {
			r.lateAt = 0
		}
	}
	r.version++
	// The sections of the published state must be appended in the order of their IDs.
	r.sections = r.writer.AppendSection(r.sections[:0])
	raft := len(r.sections)
	e.buildRollbackSection()
	limit := fabric.MaxRowSections
	confirmation := e.confirmation()
	if confirmation != nil {
		limit -= wire.ConfirmationLen
	}
	if o := e.order.endpoint; o != nil {
		r.sections = o.AppendSection(r.sections)
	}
	if e.arbiter != nil {
		before := len(r.sections)
		r.sections = e.arbiter.AppendSection(r.sections)
		// The published state can exceed its size limit while a cluster of 32 members is
		// reconfigured. Drop the section for ordered delivery then, because elections matter more.
		if len(r.sections)+e.rollbackSectionLen() > limit {
			r.sections = append(r.sections[:raft], r.sections[before:]...)
		}
	}
	var links []byte
	if s := e.router.Section(); len(r.sections)+e.rollbackSectionLen()+len(s) <= limit {
		links = s
		limit -= len(links)
	}
	if e.early != nil {
		r.sections = e.appendEarly(r.sections, limit)
	}
	if e.rollback != nil && len(r.sections)+e.rollback.own.Len() <= limit {
		r.sections = e.rollback.own.AppendSection(r.sections, r.version)
	}
	if a := e.audit; a != nil && len(r.sections)+fabric.SectionHeaderLen+len(a.summary) <= limit {
		r.sections = fabric.AppendSection(r.sections, fabric.Section{ID: fabric.SectionAudit, Version: 1, Value: a.summary})
	}
	r.sections = append(r.sections, links...)
	if confirmation != nil {
		r.sections = confirmation.AppendSection(r.sections)
	}
	return fabric.Row{Owner: e.cfg.Self, Incarnation: e.cfg.Incarnation, Version: r.version, Sections: r.sections}, port, to, true
}

// repeatAck resends the newest ack to a peer as a message, because the state update that carried it
// may have been lost on the old route. Each ack is resent at most once, so that a member whose raft
// is stuck does not appear active just because its route keeps changing.
func (e *Engine) repeatAck(p *peer) {
	m, seq := e.rows.writer.Accept()
	if seq <= e.rows.resent || m.GetTo() != uint64(p.id) || p.paused {
		return
	}
	e.rows.resent = seq
	e.sendOwn(p, m)
}

// Row processes a peer's published state (its row) that arrived on port, and appends the raft
// messages that the row represents to dst.
func (e *Engine) Row(now ordered.Instant, row *fabric.Row, port int, dst []*raftpb.Message) ([]*raftpb.Message, error) {
	e.begin(now)
	p := e.peer(row.Owner)
	if p == nil || p.paused {
		return dst, nil
	}
	held := e.isQuarantined(p.id)
	var refused error
	if held {
		e.router.RowArrived(p.id, port)
	} else if err := e.router.Row(e.now.Mono, row, port); err != nil {
		refused = wire.Refused(p.id, wire.RefusedRow, "%w", err)
	}
	e.takeRouter()
	if o := e.endpointFor(p); o != nil {
		_, _ = o.Row(e.now, row, true) // Output.Faults reports the error.
		if !o.Idle() {
			e.takeOrder()
		}
	}
	if e.arbiter != nil && !held {
		if err := e.arbiter.Row(e.now.Mono, row); err != nil {
			refused = wire.Refused(row.Owner, wire.RefusedRow, "invalid peer state, version %d: %w", row.Version, err)
		}
		e.takeArbiter()
	}
	before := len(dst)
	dst, err := p.reader.Observe(dst, row)
	passed := dst[:before]
	for _, m := range dst[before:] {
		if e.receive(p.id, m) {
			passed = append(passed, m)
		}
	}
	clear(dst[len(passed):])
	if e.audit != nil {
		e.noteRow(p, row)
	}
	if e.early != nil && err == nil && !held {
		err = e.rowEarly(p, row)
	}
	if e.rollback != nil && err == nil {
		err = e.rowRollback(p, row)
	}
	if e.confirm != nil && err == nil {
		err = e.rowConfirmation(p, row)
	}
	if refused == nil {
		refused = err
	}
	return passed, refused
}
