package engine

import (
	"cmp"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// These constants bound the entries that a leader has sent to one follower, and that the follower's raft has not
// acknowledged yet. Raft exceeds a bound by up to one append.
const (
	// maxInflightBytes leaves time for a slow sync. Without it, raft reads all that a returning follower lacks for
	// one Ready, which in etcd can be 512 MB, and the follower may have to write that at once.
	maxInflightBytes = 64 << 20
	// maxEagerBytes applies if Engine.Send processes all entries at once: ordered delivery encodes them, and strict
	// mode signs them.
	maxEagerBytes = maxSentBytes
)

// LimitInflight lowers c.MaxInflightBytes to what suits an engine with these options, but not below
// c.MaxSizePerMsg, as raft requires.
func (o Options) LimitInflight(c *raft.Config) {
	limit := uint64(maxInflightBytes)
	if o.Ordered || o.Strict {
		limit = maxEagerBytes
	}

	limit = max(limit, c.MaxSizePerMsg)
	requested := cmp.Or(c.MaxInflightBytes, limit) // To raft, 0 means no limit.
	c.MaxInflightBytes = min(requested, limit)
}

// appends tracks the log entries that are in flight to one follower, so that they are not sent
// twice over a slow link.
//
// Raft does not know how much of its output is still queued. It starts to probe a follower when a
// loss is reported, and while probing it resends the same megabyte for every heartbeat
// response. The engine therefore drops entries that are already in flight, and entries that follow
// a gap. Raft does not need to be notified. The next heartbeat response
// makes it send an empty append, which arrives after all queued data, and the follower's rejection
// tells raft where to continue.
//
// TestFollowerCatchesUpAtLinkSpeed measures the effect. A follower that is 10 MB behind on a 5
// Mbit/s link catches up in about the transmission time of 10 MB, and does not catch up at all
// without this filter.
type appends struct {
	// While anything is known to be in flight, it is the entries with indexes in (from, end] of the
	// log of term's leader.
	term uint64
	from uint64
	end  uint64
}

// largeAppend is the number of bytes for which a port is asked to report the arrival. Fewer may be sent
// repeatedly.
const largeAppend = 32 << 10

// next returns the part of the MsgApp m that must be sent. The result is m, a copy without the
// entries that are in flight, or nil. inFlight is true if earlier appends are known to be on their way.
// restarts is true if m does not continue them, because raft has gone back to earlier entries.
func (a *appends) next(m *raftpb.Message, inFlight bool) (rest *raftpb.Message, restarts bool) {
	n := uint64(len(m.Entries))
	if n == 0 || m.Index == nil { // An empty append probes the follower's position.
		return m, false
	}

	begin := m.GetIndex()
	end := begin + n
	switch {
	case !inFlight || m.GetTerm() != a.term || begin < a.from:
		restarts = begin < a.end
		a.term = m.GetTerm()
		a.from = begin
	case begin > a.end || end <= a.end:
		// The entries follow a gap, or are all in flight.
		return nil, false
	case begin < a.end && m.Context == nil: // A signature holds only for all of its entries.
		m = dropPrefix(m, a.end-begin)
	}

	a.end = end
	return m, restarts
}

// dropPrefix returns a copy of m without the given number of leading entries.
func dropPrefix(m *raftpb.Message, entries uint64) *raftpb.Message {
	last := m.Entries[entries-1]
	return withEntries(m, last.Index, last.Term, m.Entries[entries:])
}

// lost forgets which entries are in flight to the follower, so that raft may resend from any index.
func (a *appends) lost() {
	a.term = 0
}

// cut records that the entries after index are not in flight after all.
func (a *appends) cut(index uint64) {
	a.end = min(a.end, index)
}
