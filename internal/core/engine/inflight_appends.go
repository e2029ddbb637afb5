package engine

import (
	"cmp"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// maxInflightBytes bounds the entries that a leader has sent to one follower, and that the follower has
// not acknowledged yet. Raft exceeds the bound by up to one append, and the sum should fit into the
// queue of a fabric, which holds about 8 MiB.
const maxInflightBytes = 6 << 20

// LimitInflight lowers c.MaxInflightBytes to what the queue of a fabric holds, but not below
// c.MaxSizePerMsg, as raft requires. It is meant for the raft node whose messages an engine sends.
//
// Without a limit, raft sends a returning follower all entries that it lacks in one Ready, which in etcd
// can be 512 MB. Frames are encoded on raft's goroutine, so the leader would stall for seconds, only to
// have nearly all of them refused.
func LimitInflight(c *raft.Config) {
	limit := max(maxInflightBytes, c.MaxSizePerMsg)
	requested := cmp.Or(c.MaxInflightBytes, limit) // To raft, 0 means no limit.
	c.MaxInflightBytes = min(requested, limit)
}

// appends tracks the log entries that are in flight to one follower, so that they are not sent
// twice over a slow link.
//
// Raft does not know how much of its output is still queued. It starts to probe a follower when a
// full queue is reported, and while probing it resends the same megabyte for every heartbeat
// response. The engine therefore drops entries that are already in flight, and entries that follow
// a gap caused by a full queue. Raft does not need to be notified. The next heartbeat response
// makes it send an empty append, which arrives after all queued data, and the follower's rejection
// tells raft where to continue.
//
// TestFollowerCatchesUpAtLinkSpeed measures the effect. A follower that is 10 MB behind on a 5
// Mbit/s link catches up in about the transmission time of 10 MB, and does not catch up at all
// without this filter.
type appends struct {
	open int // number of large frames that are neither acknowledged nor lost
	// While open is nonzero, the entries with indexes in (from, end] of the log of term's leader
	// are in flight.
	term uint64
	from uint64
	end  uint64
}

const (
	// largeAppend is the size in bytes from which an append is tracked until it is acknowledged.
	// Smaller appends may be sent repeatedly.
	largeAppend = 32 << 10
)

// next returns the part of the MsgApp m that must be sent. The result is m, a copy without the
// entries that are in flight, or nil. inOrder is true if ordered delivery carries a large append to
// the follower, which open does not count.
func (a *appends) next(m *raftpb.Message, inOrder bool) *raftpb.Message {
	n := uint64(len(m.Entries))
	if n == 0 || m.Index == nil { // An empty append probes the follower's position.
		return m
	}

	begin := m.GetIndex()
	end := begin + n
	inFlight := a.open > 0 || inOrder
	switch {
	case !inFlight || m.GetTerm() != a.term || begin < a.from:
		// Nothing is known to be in flight, or raft has gone back to earlier entries.
		a.term = m.GetTerm()
		a.from = begin
	case begin > a.end || end <= a.end:
		// The entries follow a gap, or are all in flight.
		return nil
	case begin < a.end && m.Context == nil: // A signature holds only for all of its entries.
		m = dropPrefix(m, a.end-begin)
	}

	a.end = end
	return m
}

// dropPrefix returns a copy of m without the given number of leading entries.
func dropPrefix(m *raftpb.Message, entries uint64) *raftpb.Message {
	last := m.Entries[entries-1]
	return withEntries(m, last.Index, last.Term, m.Entries[entries:])
}

// sent records that a large frame is about to be sent.
func (a *appends) sent() {
	a.open++
}

// settled records that a large frame is no longer in flight. The count stops at zero, because the
// frame may have been sent before the peer was removed and added again. A count that is too low
// only causes duplicates, whereas one that is too high would withhold entries forever.
func (a *appends) settled() {
	a.open = max(a.open-1, 0)
}

// lost forgets which entries are in flight to the follower, so that raft may resend from any index.
func (a *appends) lost() {
	a.term = 0
}

// refused records that a full send queue rejected the entries after index. It reports whether an
// earlier append is still in flight. In that case raft need not be notified, because the follower
// will later reject an append and so reveal the missing entries.
func (a *appends) refused(index uint64, large bool) (known bool) {
	if large {
		a.settled()
	}
	a.end = min(a.end, index)
	return a.open > 0 && a.term != 0
}
