package wire

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
)

// A Merger combines consecutive MsgApps to the same follower into one message. Raft sends a MsgApp
// for each proposal, so one Ready of a busy leader can hold a dozen per follower. The follower
// would have to step through and acknowledge each of them, although only the last acknowledgment
// matters.
//
// The merged message leaves the follower in the same state as the original sequence. It has the
// Index and LogTerm of the first message, the entries of all, and the commit index of the last, so
// it is acknowledged with the same final index. If the first message would be rejected, so would
// the rest.
//
// Raft ignores the entries of a MsgApp whose Index is below the follower's commit index. A run of
// merged messages therefore starts only at a message whose Index is at least its Commit. If the
// follower learned a higher commit index from an earlier leader, it rejects the next message and
// the leader retries, as it does after a loss.
//
// The zero value is ready to use. A Merger is not safe for concurrent use.
type Merger struct {
	out  []*raftpb.Message // keeps the order of the messages to each member
	runs []mergeRun        // one for each addressee in out
}

// mergeRun tracks the latest MsgApp to one follower.
//
// Invariant: unless at is noRun, out[at] is mergeable and is the last message to that follower in
// out. Adding entries to it therefore moves them only past messages to other members.
type mergeRun struct {
	to    uint64
	at    int  // index in Merger.out, or noRun
	owned bool // whether the Merger allocated the message and may modify it
	size  int  // encoded size of the entries, including their headers
}

const (
	// noRun is the value of mergeRun.at if there is no message that can be extended.
	noRun = -1
	// maxMergedBytes limits the entries of a merged message, so that transmission can begin before
	// later entries are encoded.
	maxMergedBytes = 64 << 10
	// mergedEntries is the initial capacity of a merged message's entry slice.
	mergedEntries = 16
)

// Merge returns the messages to send in place of msgs, which it does not modify. The returned slice
// is valid until the next call to Merge or Release, but the messages in it may be retained.
func (g *Merger) Merge(msgs []*raftpb.Message) []*raftpb.Message {
	if !mayRepeat(msgs) {
		return msgs
	}

	g.Release()
	for _, m := range msgs {
		r := g.run(m.GetTo())
		if m.GetType() != raftpb.MsgApp || !mergeable(m) {
			// End the run. Given MsgApp, MsgHeartbeat, MsgApp, merging the two appends would deliver
			// the later entries before the heartbeat, in an order that raft did not choose.
			r.at = noRun
			g.out = append(g.out, m)
			continue
		}

		size := EntriesSize(m)
		if g.canExtend(r, m, size) {
			g.extend(r, m)
			r.size += size
			continue
		}

		*r = mergeRun{to: r.to, at: len(g.out), size: size}
		if *m.Index < *m.Commit {
			// Suppose that the follower has committed index 10, m has Index 8 and entries 9 and 10,
			// and the next message has Index 10 and entry 11. Sent separately, m is answered with the
			// commit index and entry 11 is appended. Merged, they have Index 8, so raft ignores all
			// three entries. The follower's commit index is unknown here, but this leader has told it
			// of none above m.Commit.
			r.at = noRun
		}
		g.out = append(g.out, m)
	}
	return g.out
}

// mayRepeat reports whether msgs may contain more than one message for the same member. The check
// is cheap because raft sends to its followers in order of ID: a single broadcast has strictly
// increasing addressees, which cannot repeat. A false alarm costs only the pass through Merge.
func mayRepeat(msgs []*raftpb.Message) bool {
	for i := 1; i < len(msgs); i++ {
		if msgs[i].GetTo() <= msgs[i-1].GetTo() {
			return true
		}
	}
	return false
}

// Release drops the references to the messages returned by the last call to Merge.
func (g *Merger) Release() {
	if len(g.out) > 0 {
		clear(g.out)
		g.out = g.out[:0]
		g.runs = g.runs[:0]
	}
}

func (g *Merger) run(to uint64) *mergeRun {
	i := slices.IndexFunc(g.runs, func(r mergeRun) bool { return r.to == to })
	if i < 0 {
		i = len(g.runs)
		g.runs = append(g.runs, mergeRun{to: to, at: noRun})
	}
	return &g.runs[i]
}

// canExtend reports whether m, whose entries take size bytes, can be added to the run's message.
func (g *Merger) canExtend(r *mergeRun, m *raftpb.Message, size int) bool {
	if r.at == noRun || r.size+size > maxMergedBytes || !continues(g.out[r.at], m) {
		return false
	}

	// Merging would lose the fields that need protobuf. This check is last because it is slowest.
	return !needsProto(m) && (r.owned || !needsProto(g.out[r.at]))
}

// extend adds the entries and commit index of m to the run's message.
func (g *Merger) extend(r *mergeRun, m *raftpb.Message) {
	a := g.out[r.at]
	if !r.owned {
		// The first message belongs to raft, and its entries may share an array with raft's log.
		// Appending in place could write into that array, so copy the message once per run.
		entries := make([]*raftpb.Entry, 0, max(mergedEntries, len(a.Entries)+len(m.Entries)))
		a = &raftpb.Message{
			Type:    a.Type,
			To:      a.To,
			From:    a.From,
			Term:    a.Term,
			Index:   a.Index,
			LogTerm: a.LogTerm,
			Entries: append(entries, a.Entries...),
		}
		g.out[r.at] = a
		r.owned = true
	}

	a.Entries = append(a.Entries, m.Entries...)

	// With the first message's commit index, the follower would hold the entries but not learn that
	// they are committed until a later message. continues has checked that the index does not fall.
	a.Commit = m.Commit
}

// mergeable reports whether m has exactly the header fields that raft sets on a MsgApp.
func mergeable(m *raftpb.Message) bool {
	hasLeader := m.Term != nil && m.From != nil
	hasPosition := m.Index != nil && m.LogTerm != nil && m.Commit != nil
	hasOthers := hasVoteOrRejection(m) || m.Context != nil
	return hasLeader && hasPosition && !hasOthers
}

// continues reports whether b starts immediately after the last entry of a. Both messages must be
// mergeable.
func continues(a, b *raftpb.Message) bool {
	// A MsgApp without entries, which raft sends to announce a commit index, ends where it starts.
	lastIndex := *a.Index
	lastTerm := *a.LogTerm
	if n := len(a.Entries); n > 0 {
		lastIndex = a.Entries[n-1].GetIndex()
		lastTerm = a.Entries[n-1].GetTerm()
	}

	// Merging drops the Index and LogTerm of b, so the follower cannot make raft's log matching check
	// for b. Make it here. It fails, for example, if the leader went back after a rejection and b
	// repeats entries of a.
	adjacent := *b.Index == lastIndex && *b.LogTerm == lastTerm
	sameLeader := *b.Term == *a.Term && *b.From == *a.From
	return adjacent && sameLeader && *b.Commit >= *a.Commit
}

// EntriesSize returns the encoded size of the entries of m in bytes.
func EntriesSize(m *raftpb.Message) int {
	n := len(m.Entries) * entryHeader
	for _, e := range m.Entries {
		n += len(e.GetData())
	}
	return n
}

// MaxSize returns an upper bound on the encoded size of m, and reports whether its body can be
// shared with other messages (see Batch.Add).
func MaxSize(m *raftpb.Message) (size int, shareable bool) {
	size = EntriesSize(m) + len(m.Context) + fabric.MaxPrefix
	if needsProto(m) {
		return size + proto.Size(m), false
	}
	return size, m.GetType() == raftpb.MsgApp
}
