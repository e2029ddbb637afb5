package wire

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// A RowReader synthesizes raft messages from the rows of one peer. It is not safe for concurrent
// use.
//
// Use the same reader for all rows of a peer, whichever port delivers them, for as long as raft
// runs. A new reader treats the first row as new, so replacing the reader could make an old row
// look like recent activity: a delayed copy of a crashed follower's last row would yield its
// heartbeat response again, and CheckQuorum would count that follower. The exception is a peer that
// is known to have restarted, possibly with a lower incarnation, which the old reader would refuse.
type RowReader struct {
	self  fabric.MemberID
	owner fabric.MemberID
	slabs slabs

	// The newest row that was accepted. The four fields change together, and the pair (incarnation,
	// version) only increases. Within an incarnation, each cell is a valid successor of its previous
	// value (see checkSuccessorOf).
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
		return dst, Refused(r.owner, RefusedRow, "peer sent the row of member %s as its own", row.Owner)
	}
	if row.Incarnation < r.incarnation {
		return dst, Refused(r.owner, RefusedRow,
			"state from the peer's older process (incarnation %d) arrived after state from incarnation %d; "+
				"it was delayed, or the member's clock was set back", row.Incarnation, r.incarnation)
	}

	// Rows can travel over several ports, so version 8 may arrive over udp before version 7 arrives
	// over the stream. Version 7 must be dropped here, or the checks below would take it for a
	// regression and blame a correct peer.
	if row.Incarnation == r.incarnation && row.Version <= r.version {
		return dst, nil
	}

	section, ok := fabric.FindSection(row.Sections, sectionid.Raft)
	if !ok {
		return dst, nil
	}
	ack, hb, err := parseRowSection(&section)
	if err != nil {
		return dst, Refused(r.owner, RefusedRow, "invalid row, version %d: %w", row.Version, err)
	}

	// A new incarnation starts from empty cells. Its writer counts from 1 again, so against the old
	// cells its rows would be refused until it had sent as many responses as its predecessor.
	var oldAck, oldHB rowCell
	if row.Incarnation == r.incarnation {
		oldAck = r.ack
		oldHB = r.hb
	}
	if err := ack.checkSuccessorOf(&oldAck); err != nil {
		return dst, Refused(r.owner, RefusedRow, "invalid row, version %d: ack %w", row.Version, err)
	}
	if err := hb.checkSuccessorOf(&oldHB); err != nil {
		return dst, Refused(r.owner, RefusedRow,
			"invalid row, version %d: heartbeat response %w", row.Version, err)
	}

	// Store nothing until both cells have passed. If a refused row left a high version or sequence
	// number behind, the valid rows after it would be ignored or refused too.
	r.incarnation = row.Incarnation
	r.version = row.Version
	r.ack = ack
	r.hb = hb

	// Compare sequence numbers, not values. A leader that probes an idle follower waits for an accept
	// of the index that it already knows, and would never get one if only a new index counted. Check
	// the addressee because all peers get the same row, but raft answered only one (invariant R1).
	//
	// The accept comes first. Suppose that the leader's log ends at 12, its Match for the peer is 10,
	// and the row accepts 12. On a heartbeat response, raft sends a MsgApp to a follower whose Match
	// is behind. In the other order it would do so although the peer already has everything.
	if ack.seq > oldAck.seq && ack.to == uint64(r.self) {
		dst = append(dst, r.message(raftpb.MsgAppResp, &ack))
	}
	if hb.seq > oldHB.seq && hb.to == uint64(r.self) {
		dst = append(dst, r.message(raftpb.MsgHeartbeatResp, &hb))
	}
	return dst, nil
}

// IsNewest reports whether row is the peer's latest row that Observe has accepted. Readers of the
// row's other sections call it after Observe, to skip rows that were overtaken or refused.
func (r *RowReader) IsNewest(row *fabric.Row) bool {
	return row.Incarnation == r.incarnation && row.Version == r.version
}

// Accepted returns the highest index that the peer has acknowledged to leader in term. It returns
// zero if the peer's latest successful MsgAppResp is for another leader or term. An accept of index
// 12 in term 3 says nothing about term 4, whose leader may have a different entry at that index.
func (r *RowReader) Accepted(leader fabric.MemberID, term uint64) uint64 {
	if r.ack.to != uint64(leader) || r.ack.term != term {
		return 0
	}
	return r.ack.value
}

// Followed returns the member that the peer has acknowledged as the leader of term. It returns 0 if the
// peer's latest responses belong to other terms.
func (r *RowReader) Followed(term uint64) fabric.MemberID {
	// Raft answers the leader of a past term with an accept of index 0 in its current term.
	switch {
	case r.hb.term == term:
		return fabric.MemberID(r.hb.to)
	case r.ack.term == term && r.ack.value != 0:
		return fabric.MemberID(r.ack.to)
	}
	return 0
}

// message rebuilds the response that c records. Fields that raft left unset stay nil (invariant R1).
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
