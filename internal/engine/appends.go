package engine

import (
	"go.etcd.io/raft/v3/raftpb"
)

// raft does not know how much of what it has sent still waits in front of a slow link.
// To a follower that it probes it sends the same megabyte again with each heartbeat that
// is answered, and one that is told of a full queue it begins to probe. So the transport
// remembers which entries are under way to a peer, and leaves out what raft repeats
// meanwhile, and what stands behind a gap that a full queue has made. Nobody has to be told:
// the next heartbeat's answer has raft send an empty append, which comes after all that
// waits, and the follower's rejection says where to go on.
//
// TestCatchUp measures what that is worth: a follower that is 10 MB behind is there after
// the time that 10 MB take, and never was at 5 Mbit/s without it.
type appends struct {
	open int // large frames that are neither acknowledged nor lost
	// Under way, while open is not 0, are the entries behind from up to end, as the
	// leader of term has them.
	term, from, end uint64
}

const (
	// largeAppend is from how many bytes on that is worth the acknowledgement; smaller
	// ones may be repeated.
	largeAppend = 32 << 10
)

// next returns what is to be sent of a MsgApp: all of it, the entries that are not under
// way, or nil.
func (a *appends) next(m *raftpb.Message) *raftpb.Message {
	n := uint64(len(m.Entries))
	if n == 0 || m.Index == nil { // what is empty asks where the follower is
		return m
	}
	begin, end := m.GetIndex(), m.GetIndex()+n
	switch {
	case a.open == 0 || m.GetTerm() != a.term || begin < a.from:
		a.term, a.from = m.GetTerm(), begin
	case begin > a.end || end <= a.end:
		return nil
	case begin < a.end:
		m = dropPrefix(m, a.end-begin)
	}
	a.end = end
	return m
}

// dropPrefix is m without its first entries, which the follower will have by then.
func dropPrefix(m *raftpb.Message, entries uint64) *raftpb.Message {
	last := m.Entries[entries-1]
	return &raftpb.Message{
		Type: m.Type, To: m.To, From: m.From, Term: m.Term, Commit: m.Commit,
		Index: last.Index, LogTerm: last.Term, Entries: m.Entries[entries:],
	}
}

// sent notes that a large frame is about to leave.
func (a *appends) sent() {
	a.open++
}

// settled: a large frame is not under way any more. It may have been one of a peer that was removed
// and added again since. To take entries for arrived too early has them sent twice at
// most; to wait for a frame that there never was would hold them back for ever.
func (a *appends) settled() { a.open = max(a.open-1, 0) }

// lost: raft may begin anew wherever it likes.
func (a *appends) lost() {
	a.term = 0
}

// refused is told that a queue had no room for entries behind an index, and reports whether
// raft need not hear of it: something is under way that is going to show the gap.
func (a *appends) refused(index uint64, large bool) (known bool) {
	if large {
		a.settled()
	}
	a.end = min(a.end, index)
	return a.open > 0 && a.term != 0
}
