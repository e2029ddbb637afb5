package wire

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A RowReader synthesizes raft messages from the rows of one peer. It is not safe for concurrent
// use.
//
// Use the same reader for all rows of a peer, whichever port delivers them, for as long as raft
// runs. A new reader treats the first row as new, so replacing the reader could make an old row
// look like recent activity.
type RowReader struct {
	self  fabric.MemberID
	owner fabric.MemberID
	slabs slabs

	// The newest row that was accepted.
	incarnation uint64
	version     uint64
	ack         rowCell
	hb          rowCell
}

// NewRowReader returns a reader with which the member self reads the raft acknowledgments that the
// member owner publishes.
func NewRowReader(self, owner fabric.MemberID) *RowReader {
	return &RowReader{self: self, owner: owner}
}

// Observe processes a peer's row and appends the resulting messages to dst: at most one MsgAppResp,
// followed by at most one MsgHeartbeatResp. A message results if its sequence number has increased
// and it is addressed to self. It has exactly the fields in the row, including the term, so raft
// discards it if it is stale. The messages share no memory with the row.
//
// Observe ignores rows that are not newer than the last row accepted, and rows that carry no raft
// state. It returns a *RefusedError, and leaves the reader unchanged, if a field changed in a way
// that the format forbids or if the row is from an older incarnation. The latter is an error so
// that operators can see why a member whose incarnation did not increase is being ignored.
func (r *RowReader) Observe(dst []*raftpb.Message, row *fabric.Row) ([]*raftpb.Message, error) {
	if row.Owner != r.owner {
		return dst, Refused(r.owner, RefusedRow, "peer sent the published state of member %s as its own", row.Owner)
	}
	if row.Incarnation < r.incarnation {
		return dst, Refused(r.owner, RefusedRow,
			"state from the peer's older process (incarnation %d) arrived after state from incarnation %d; "+
				"it was delayed, or the member's clock was set back", row.Incarnation, r.incarnation)
	}
	if row.Incarnation == r.incarnation && row.Version <= r.version {
		return dst, nil
	}

	section, ok := fabric.FindSection(row.Sections, fabric.SectionRaft)
	if !ok {
		return dst, nil
	}
	ack, hb, err := parseRowSection(&section)
	if err != nil {
		return dst, Refused(r.owner, RefusedRow, "invalid peer state, version %d: %w", row.Version, err)
	}

	// A new incarnation starts from empty cells.
	var oldAck, oldHB rowCell
	if row.Incarnation == r.incarnation {
		oldAck = r.ack
		oldHB = r.hb
	}
	if err := ack.checkSuccessorOf(&oldAck); err != nil {
		return dst, Refused(r.owner, RefusedRow, "invalid peer state, version %d: ack %w", row.Version, err)
	}
	if err := hb.checkSuccessorOf(&oldHB); err != nil {
		return dst, Refused(r.owner, RefusedRow,
			"invalid peer state, version %d: heartbeat response %w", row.Version, err)
	}

	r.incarnation = row.Incarnation
	r.version = row.Version
	r.ack = ack
	r.hb = hb

	// The accept comes first, or the heartbeat response would make the leader resend its entries.
	if ack.seq > oldAck.seq && ack.to == uint64(r.self) {
		dst = append(dst, r.message(raftpb.MsgAppResp, &ack))
	}
	if hb.seq > oldHB.seq && hb.to == uint64(r.self) {
		dst = append(dst, r.message(raftpb.MsgHeartbeatResp, &hb))
	}
	return dst, nil
}

// IsNewest reports whether row is the peer's latest row that Observe has accepted.
func (r *RowReader) IsNewest(row *fabric.Row) bool {
	return row.Incarnation == r.incarnation && row.Version == r.version
}

// Accepted returns the highest index that the peer has acknowledged to leader in term. It returns
// zero if the peer's latest successful MsgAppResp is for another leader or term.
func (r *RowReader) Accepted(leader fabric.MemberID, term uint64) uint64 {
	if r.ack.to != uint64(leader) || r.ack.term != term {
		return 0
	}
	return r.ack.value
}

func (r *RowReader) message(typ raftpb.MessageType, c *rowCell) *raftpb.Message {
	s := r.slabs.message(0)
	s.typ = typ
	s.from = uint64(r.owner)
	s.to = c.to
	s.term = c.term

	m := &s.m
	m.Type = &s.typ
	m.From = &s.from
	m.To = &s.to
	m.Term = &s.term

	switch {
	case typ == raftpb.MsgAppResp:
		s.index = c.value
		m.Index = &s.index
	case c.has:
		binary.LittleEndian.PutUint64(s.context[:], c.value)
		m.Context = s.context[:]
	}
	return m
}
