package engine

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A forwarded proposal can overtake another one that is resent, that takes another port because of its size,
// or whose datagram is late. With Config.OrderProposals, each proposal therefore carries the number of its
// predecessor in the field Commit, which raft does not use in a MsgProp, and the receiver restores the order.

// MaxOrderedProposals takes the place of maxProposals with Config.OrderProposals. It is larger, because further
// proposals are dropped: without a number they could overtake the others. It also limits the proposals that a
// receiver holds for one process.
const MaxOrderedProposals = 1 << 16

// A ForwardedProposal is a proposal that a peer has sent to this member.
type ForwardedProposal struct {
	From    fabric.MemberID
	Message *raftpb.Message
}

// A predecessor describes a proposal to the next one for the same peer.
type predecessor struct {
	number      uint64
	incarnation uint64 // the receiver's
	until       time.Duration
}

// sendInOrder numbers the proposal in f, and reports whether f should be sent now.
func (q *Proposals) sendInOrder(p *peer, f *Frame) bool {
	if size, _ := wire.MaxSize(f.M); size > q.maxFrame {
		return false // Its successors would wait in vain.
	}

	// A new proposal must not take the room in the port for which its predecessors wait.
	if f.By == NoCarrier || q.portIsFull(p) {
		if prop := q.newProposal(p, f.M, q.now+ResendFor); prop != nil {
			q.queue(prop, *q.fullUntil.of(p.id))
		}
		return false
	}

	f.Ticket, f.Proposal = q.keep(p, f.M)
	if f.Ticket == 0 {
		return false
	}
	f.M = q.message(q.inFlight[f.Ticket])
	q.choosePort(f)
	return true
}

// message returns the message for a new copy of prop. It names the predecessor if that is worth waiting for.
func (q *Proposals) message(prop *proposal) *raftpb.Message {
	if q.now >= prop.previous.until || prop.previous.incarnation != prop.incarnation {
		return prop.m
	}

	return &raftpb.Message{
		Type:    prop.m.Type,
		From:    prop.m.From,
		To:      prop.m.To,
		Term:    prop.m.Term,
		Index:   prop.m.Index,
		Commit:  new(prop.previous.number),
		Entries: prop.m.Entries,
	}
}

// Sequence takes a proposal that IsNew has accepted, and lists it in Output.Forwarded after its predecessor.
// It waits for a missing predecessor for ResendFor, and discards one that arrives later.
func (q *Proposals) Sequence(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message, h wire.ProposalHeader) {
	q.begin(now)
	if q.peers.get(from) == nil {
		return
	}
	known := q.received.of(from)
	i := known.index(h.Sender)
	if i < 0 {
		return
	}

	arrived := heldProposal{
		ForwardedProposal: ForwardedProposal{From: from, Message: m},
		number:            h.Number,
		previous:          m.GetCommit(),
		until:             q.now + ResendFor,
	}
	m.Commit = nil // Raft may forward m to a member for which the number means nothing.

	// The port has acknowledged the proposals that IsNew discarded, so they will not be resent.
	if h.Sender == known.stranger && arrived.previous <= known.discarded {
		arrived.previous = 0
	}

	s := &known.list[i].sequence
	s.add(arrived, &q.out)
	q.releaseAt = min(q.releaseAt, s.release(q.now, &q.out))
}

// releaseOverdue ends the waits for predecessors that are no longer resent.
func (q *Proposals) releaseOverdue() {
	if q.now < q.releaseAt {
		return
	}

	q.releaseAt = never
	for _, known := range q.received.states {
		for i := range known.list {
			q.releaseAt = min(q.releaseAt, known.list[i].sequence.release(q.now, &q.out))
		}
	}
}

// A sequence restores the order of one process's proposals. The numbers that it passes on only increase.
type sequence struct {
	last  uint64         // the number that was last passed on
	held  []heldProposal // sorted by number, and all above last
	bytes int            // the size of held
}

type heldProposal struct {
	ForwardedProposal
	number   uint64
	previous uint64        // the number of the predecessor, or 0
	until    time.Duration // when the wait for the predecessor ends
}

// add passes on, holds or discards a proposal. The caller must then call release.
func (s *sequence) add(h heldProposal, out *Output) {
	if h.number <= s.last {
		return
	}

	earlier, _ := slices.BinarySearchFunc(s.held, h.number, func(held heldProposal, number uint64) int {
		return cmp.Compare(held.number, number)
	})
	if h.previous > s.last {
		s.held = slices.Insert(s.held, earlier, h)
		s.bytes += wire.EntriesSize(h.Message)
		return
	}

	// If earlier proposals are held, the sender has given up those for which they wait.
	for range earlier {
		s.passFirst(out)
	}
	s.pass(h, out)
}

// release passes on the proposals that need not or cannot wait any longer, and returns when it is next due.
func (s *sequence) release(now time.Duration, out *Output) (due time.Duration) {
	for len(s.held) > 0 {
		first := &s.held[0]
		waits := first.previous > s.last && now < first.until
		fits := len(s.held) <= MaxOrderedProposals && s.bytes <= maxProposalBytes
		if waits && fits {
			return first.until
		}
		s.passFirst(out)
	}

	s.held = nil
	return never
}

func (s *sequence) passFirst(out *Output) {
	s.bytes -= wire.EntriesSize(s.held[0].Message)
	s.pass(s.held[0], out)
	s.held[0] = heldProposal{}
	s.held = s.held[1:]
}

func (s *sequence) pass(h heldProposal, out *Output) {
	s.last = h.number
	out.Forwarded = append(out.Forwarded, h.ForwardedProposal)
}
