package wire

import (
	"encoding/binary"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// Acknowledgments are replicated as state instead of being sent as messages. A follower's accepts
// (successful MsgAppResps) and heartbeat responses are cumulative, because the leader keeps only
// their maximum. The follower therefore writes the latest of each into its row, and the leader
// synthesizes one message whenever a sequence number in the row has increased. A thousand accepts
// between two reads of the row cost one message.
//
// Invariant R1: every message synthesized from a row equals a message that the owner's raft node
// emitted to that addressee.
//
// # Why the fields are updated together
//
// The triple (term, addressee, index) always comes from a single message, namely the one with the
// highest index for that term and addressee. Combining the latest term with the highest index of
// any term could acknowledge entries that a newer leader has overwritten, and the leader would then
// commit entries that the follower lacks. Within a term there is one leader, and the follower's log
// keeps matching the leader's up to the acknowledged index. The highest index therefore stays valid
// when raft repeats a lower one.
//
// The context of a heartbeat response is the leader's read counter for the term, and acknowledging
// one value also acknowledges all lower values. Keeping the context when a later response has none
// only repeats an earlier message, which is harmless because raft takes the maximum.
//
// # Why repeated messages are counted
//
// After ReportUnreachable, a leader keeps an idle follower in the probe state until the follower
// repeats an accept, and CheckQuorum depends on heartbeat responses that are all identical. The seq
// fields therefore count messages, and an increase yields a message even if no other field has
// changed. No other change to a row yields a message, so a member whose raft node is stuck does not
// appear active just because its fabric is running.
//
// # Ordering between rows and frames
//
// Rows and frames can overtake each other. For example, a leader may see an accept before an
// earlier rejection, or a heartbeat response before an earlier accept. Raft tolerates any
// reordering and loss. It ignores a late rejection whose index is at or below Match. A rejection
// above Match, whether late or early, makes the leader probe again from Match+1, which costs a
// round trip but is safe because Match never decreases. RowReader.Observe returns the accept first,
// so that the heartbeat response does not make the leader resend entries that were just
// acknowledged.
//
// # Layout of sectionid.Raft, version 1
//
// "ack" is the accept and "hb" is the heartbeat response.
//
//	offset  size  field          allowed changes
//	     0     8  ack term       increases
//	     8     8  ack addressee  only when the term increases
//	    16     8  ack index      increases within a term
//	    24     8  ack seq        increases; if zero, all ack fields are zero
//	    32     8  hb term        increases
//	    40     8  hb addressee   only when the term increases
//	    48     8  hb context     increases within a term
//	    56     8  hb seq         increases; if zero, all hb fields are zero
//	    64     1  flags          bit 0: hb has a context; stays set within a term
//	    65     7  reserved       zero
//
// These rules apply within one incarnation, and a restart resets all fields. Later versions may
// only append fields.
const (
	rowSectionVersion = 1
	rowSectionLen     = 72
	rowHasContext     = 1
)

// rowCell holds one cumulative acknowledgment: the highest value emitted for a term and addressee,
// and the number of messages emitted.
type rowCell struct {
	term  uint64
	to    uint64
	value uint64
	seq   uint64
	has   bool // whether value is set
}

// note records an acknowledgment that raft has emitted. It returns false if the acknowledgment has
// an older term than the stored one, or the same term and a different addressee.
func (c *rowCell) note(term, to, value uint64, has bool) bool {
	switch {
	case c.seq == 0 || term > c.term:
		// The old value must not survive, because it refers to another leader's log.
		*c = rowCell{term: term, to: to, value: value, seq: c.seq, has: has}
	case term < c.term || to != c.to:
		return false
	case has:
		c.value = max(c.value, value)
		c.has = true
	}

	// Count the message even if it changed nothing else.
	c.seq++
	return true
}

// checkSuccessorOf returns an error if a correct member could not have published the acknowledgment
// state c after old.
func (c *rowCell) checkSuccessorOf(old *rowCell) error {
	switch {
	case c.seq < old.seq, c.term < old.term:
		return fmt.Errorf("regressed from %v to %v", *old, *c)
	case c.seq == old.seq && *c != *old:
		return fmt.Errorf("changed from %v to %v without a new sequence number", *old, *c)
	case c.term > old.term:
		// The addressee and the value start afresh in a new term.
		return nil
	case old.seq != 0 && c.to != old.to:
		return fmt.Errorf("changed the acknowledged leader within term %d from %v to %v",
			c.term, fabric.MemberID(old.to), fabric.MemberID(c.to))
	case c.value < old.value, old.has && !c.has:
		return fmt.Errorf("regressed from %v to %v within a term", *old, *c)
	}
	return nil
}

// A RowWriter accumulates the acknowledgments emitted by a member's raft node in its row. It is not
// safe for concurrent use. The caller must serialize Note, AppendSection and the assignment of row
// versions, so that a higher version never holds older state.
type RowWriter struct {
	self fabric.MemberID
	ack  rowCell
	hb   rowCell
}

// NewRowWriter returns an empty RowWriter for a new incarnation of the member self.
func NewRowWriter(self fabric.MemberID) *RowWriter { return &RowWriter{self: self} }

// Note records m in the row if possible, and reports whether it did. If it returns true, the row
// has changed. Otherwise the caller must send m in a frame. m must be a message that raft passed to
// the transport.
func (w *RowWriter) Note(m *raftpb.Message) bool {
	addressed := m.GetTo() != 0 && m.GetFrom() == uint64(w.self)
	if !addressed || m.GetTerm() == 0 || !fitsRow(m) {
		return false
	}

	switch m.GetType() {
	case raftpb.MsgAppResp:
		// A successful MsgAppResp without an index only informs a stale leader of the newer term,
		// so it is sent as an ordinary message.
		if m.GetIndex() == 0 || m.Context != nil {
			return false
		}
		return w.ack.note(*m.Term, *m.To, *m.Index, true)

	case raftpb.MsgHeartbeatResp:
		if m.Index != nil {
			return false
		}

		// The reader could not reproduce any other context, not even an empty one (invariant R1).
		switch {
		case m.Context == nil:
			return w.hb.note(*m.Term, *m.To, 0, false)
		case len(m.Context) == readContextLen:
			return w.hb.note(*m.Term, *m.To, binary.LittleEndian.Uint64(m.Context), true)
		}
	}
	return false
}

// RepeatDelay is how long the publication of a row may be delayed if its only change is a
// MsgAppResp that repeats an acknowledged index. The row can then be combined with the next update.
// Under load the next update comes within a millisecond, and the timer fires needlessly at most
// once per RepeatDelay. It is shorter than the fabrics' delay of an ack, so that the row carries that
// too.
const RepeatDelay = 15 * time.Millisecond

// Repeats reports whether m is a MsgAppResp that does not advance the index already recorded for
// publication. About half of all successful MsgAppResps are such repeats, because a follower also
// responds to every MsgApp that only updates the commit index.
//
// A repeat must still be passed to Note, but its publication can be delayed by RepeatDelay, because
// the leader waits for it only while probing the follower. Call Repeats before Note.
func (w *RowWriter) Repeats(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgAppResp || w.ack.seq == 0 {
		return false
	}
	return m.GetTerm() == w.ack.term && m.GetTo() == w.ack.to && m.GetIndex() <= w.ack.value
}

// fitsRow reports whether m has only fields that a row can represent.
func fitsRow(m *raftpb.Message) bool {
	hasLog := m.LogTerm != nil || m.Commit != nil || len(m.Entries) > 0
	return !hasLog && !hasVoteOrRejection(m) && !needsProto(m)
}

// Accept returns the successful MsgAppResp that is currently recorded for publication, and the
// number of such responses recorded so far. m is nil if there have been none.
func (w *RowWriter) Accept() (m *raftpb.Message, seq uint64) {
	c := &w.ack
	if c.seq == 0 {
		return nil, 0
	}

	return &raftpb.Message{
		Type:  raftpb.MsgAppResp.Enum(),
		From:  new(uint64(w.self)),
		To:    new(c.to),
		Term:  new(c.term),
		Index: new(c.value),
	}, c.seq
}

// AppendSection appends the recorded acknowledgments, with a section header, to dst.
func (w *RowWriter) AppendSection(dst []byte) []byte {
	le := binary.LittleEndian
	value := make([]byte, 0, rowSectionLen)
	for _, c := range [...]*rowCell{&w.ack, &w.hb} {
		for _, v := range [...]uint64{c.term, c.to, c.value, c.seq} {
			value = le.AppendUint64(value, v)
		}
	}

	flags := uint64(0)
	if w.hb.has {
		flags = rowHasContext
	}
	value = le.AppendUint64(value, flags)
	return appendSection(dst, sectionid.Raft, rowSectionVersion, value)
}

func parseRowSection(s *fabric.Section) (ack, hb rowCell, err error) {
	b := s.Value
	if s.Version < rowSectionVersion || !wellFormed(s, rowSectionVersion, rowSectionLen, 0) {
		return ack, hb, unreadable(s, "peer's ack state")
	}

	le := binary.LittleEndian
	flags := le.Uint64(b[64:])
	if s.Version == rowSectionVersion && flags&^rowHasContext != 0 {
		return ack, hb, fmt.Errorf("reserved bits are set in flags %#x", flags)
	}

	ack = parseRowCell(b)
	ack.has = ack.seq != 0 // Every accept has an index, so it needs no flag.
	hb = parseRowCell(b[32:])
	hb.has = flags&rowHasContext != 0

	if err := ack.validate(true); err != nil {
		return ack, hb, fmt.Errorf("ack %w", err)
	}
	if err := hb.validate(false); err != nil {
		return ack, hb, fmt.Errorf("heartbeat response %w", err)
	}
	return ack, hb, nil
}

func parseRowCell(b []byte) rowCell {
	le := binary.LittleEndian
	return rowCell{term: le.Uint64(b), to: le.Uint64(b[8:]), value: le.Uint64(b[16:]), seq: le.Uint64(b[24:])}
}

func (c *rowCell) validate(needsValue bool) error {
	switch {
	case *c == rowCell{}:
	// Raft has not emitted such a message yet.
	case c.seq == 0:
		return fmt.Errorf("state %v has nonzero fields but no sequence number", *c)
	case c.term == 0 || c.to == 0,
		needsValue && c.value == 0,
		!c.has && c.value != 0:
		return fmt.Errorf("state %v lacks a term, an addressee or a valid acknowledged value", *c)
	}
	return nil
}
