package engine

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/wire"
)

// maxAheadBytes bounds the entries that a follower is sent before raft has released them for it. Like raft's
// own limit, it can be exceeded by one append. Together, the two limits allow more than a fabric's queue holds,
// so some frames may be refused and retransmitted.
const maxAheadBytes = maxEagerBytes

// An appendSharer keeps large entries from passing through the order once for each follower.
//
// During a burst, raft releases an entry for each follower at another time, namely when that follower's ack
// makes room. Each of these appends would need its own frame, and every member receives and hashes every
// frame. The sharer therefore addresses the first append to all followers that need its entries next, and
// removes those entries from raft's later appends.
//
// This is safe because an append describes only the leader's log and commit index, whoever receives it, and
// because raft accepts an ack beyond the entries that it has sent. To raft, the loss of a copy looks like the loss
// of the append that it has replaced. While raft probes a follower, it ignores the rejection of a trimmed append.
// It repeats the append after the next heartbeat, and a repetition is not trimmed.
type appendSharer struct {
	byPeer   perPeer[sharedProgress]
	burstEnd uint64            // the highest index that a large append has carried
	out      []*raftpb.Message // reused
}

// sharedProgress describes the appends that one follower has been sent in a term.
type sharedProgress struct {
	// last is the position at which the last append has ended, and commit is that append's commit index.
	last   wire.LogPosition
	commit uint64
	// released is the index at which raft's own last append has ended. It does not exceed last.LastIndex.
	released uint64
	// ahead lists the copies that end after released.
	ahead []sharedCopy
}

type sharedCopy struct {
	end  uint64
	size int
}

// share returns the messages to send in place of msgs, which it does not modify. The result is valid until
// release is called.
func (s *appendSharer) share(o *Order, msgs []*raftpb.Message) []*raftpb.Message {
	if !o.cfg.Ordered {
		return msgs
	}

	for _, m := range msgs {
		p := o.peers.get(addressee(m))
		if p == nil || m.GetType() != raftpb.MsgApp {
			s.out = append(s.out, m)
			continue
		}

		rest := s.byPeer.of(p.id).trim(m)
		if rest == nil {
			continue
		}
		s.out = append(s.out, rest)

		// Small appends between large ones are copied too, because copies cannot continue after a gap.
		if isLarge(m) {
			s.burstEnd = max(s.burstEnd, endOf(m))
		}
		inBurst := m.GetCommit() < s.burstEnd
		if inBurst && canShareFrame(o, p, rest) {
			s.addCopies(o, rest)
		}
	}
	return s.out
}

// canShareFrame reports whether copies of the append m to p would travel in the same ordered frame as m.
func canShareFrame(o *Order, p *peer, m *raftpb.Message) bool {
	isSplitForSigning := p.features.Strict && len(m.Entries) > audit.MaxSigned
	return !isSplitForSigning && o.reasonNotToHold(p, m) == ""
}

// addCopies addresses m to the other members of the view whose next entry it holds.
func (s *appendSharer) addCopies(o *Order, m *raftpb.Message) {
	first := len(s.out)
	for _, p := range o.peers.all {
		if !o.mayBeInView(p) || !p.canSend() {
			continue
		}

		progress := s.byPeer.of(p.id)
		if progress.needs(m) && progress.hasRoom() {
			s.out = append(s.out, progress.copy(m, p.id))
		}
	}

	// Large appends share a frame only if they have the same entries and are adjacent.
	slices.SortStableFunc(s.out[first:], func(a, b *raftpb.Message) int {
		return cmp.Compare(a.GetIndex(), b.GetIndex())
	})
}

// release drops the references to the messages that share has returned.
func (s *appendSharer) release() {
	clear(s.out)
	s.out = s.out[:0]
}

// trim returns raft's append m without the entries that copies have carried, or nil if nothing new remains.
// It removes each entry only once, so that raft's retransmissions pass.
func (s *sharedProgress) trim(m *raftpb.Message) *raftpb.Message {
	begin := m.GetIndex()
	overlapsCopies := m.GetTerm() == s.last.Term && s.released <= begin && begin < s.last.LastIndex
	s.released = endOf(m)
	if !overlapsCopies {
		s.ahead = nil
		s.record(m)
		return m
	}
	s.ahead = slices.DeleteFunc(s.ahead, func(c sharedCopy) bool { return c.end <= s.released })

	// Raft detects losses with empty appends, so those must always be sent.
	hasNews := s.needs(m) || m.GetCommit() > s.commit
	if len(m.Entries) > 0 && !hasNews {
		return nil
	}

	rest := s.continuation(m)
	s.record(rest)
	return rest
}

// needs reports whether m holds the entry that follows the last append.
func (s *sharedProgress) needs(m *raftpb.Message) bool {
	return m.GetTerm() == s.last.Term && m.GetIndex() <= s.last.LastIndex && s.last.LastIndex < endOf(m)
}

func (s *sharedProgress) hasRoom() bool {
	size := 0
	for _, c := range s.ahead {
		size += c.size
	}
	return size < maxAheadBytes
}

// copy returns the part of another follower's append that this follower needs.
func (s *sharedProgress) copy(m *raftpb.Message, to fabric.MemberID) *raftpb.Message {
	c := s.continuation(m)
	c.To = new(uint64(to))

	s.record(c)
	s.ahead = append(s.ahead, sharedCopy{end: endOf(c), size: wire.EntriesSize(c)})
	return c
}

// continuation returns an append that begins where the last one has ended, and has the remaining entries of m.
// An empty one begins there too, because a follower commits only up to the end of an append.
func (s *sharedProgress) continuation(m *raftpb.Message) *raftpb.Message {
	sent := min(s.last.LastIndex, endOf(m)) - m.GetIndex()
	return withEntries(m, new(s.last.LastIndex), new(s.last.LastTerm), m.Entries[sent:])
}

// record makes m the last append.
func (s *sharedProgress) record(m *raftpb.Message) {
	s.commit = m.GetCommit()
	s.last = wire.LogPosition{Term: m.GetTerm(), LastTerm: m.GetLogTerm(), LastIndex: endOf(m)}
	if n := len(m.Entries); n > 0 {
		s.last.LastTerm = m.Entries[n-1].GetTerm()
	}
}

// endOf returns the index at which the append m ends.
func endOf(m *raftpb.Message) uint64 { return m.GetIndex() + uint64(len(m.Entries)) }
