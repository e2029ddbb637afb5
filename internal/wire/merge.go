package wire

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
)

// Merger makes one MsgApp of several that continue each other. raft sends one for
// each proposal, so that a Ready of a leader with many clients holds a dozen for
// each follower: every one of them is a message for the follower's raft to step
// through, and an answer of which only the last one counts.
//
// A follower that steps through the merged message is where it would be after the
// others in their order: the first one's (Index, LogTerm) is what has to match, the
// entries are the same, the commit index is the last one's, and so is the index of
// the accept. If the first is rejected, all are. One thing has to be seen to: raft
// takes nothing of a MsgApp whose Index is below what it has committed, so that a run
// begins only at or above its commit index. (Should a former leader have told more, the
// next message is rejected and the leader goes back, as after a loss.)
//
// The zero value is ready. It is not safe for concurrent use.
type Merger struct {
	out  []*raftpb.Message
	runs []mergeRun
}

// mergeRun is the newest MsgApp to one follower.
type mergeRun struct {
	to    uint64
	at    int  // in out; -1: nothing may be added to it
	owned bool // it was made here
	size  int  // bytes of its entries, headers included
}

const (
	// maxMergedBytes bounds the entries of a merged message: it is to be on its way
	// before the next ones are there.
	maxMergedBytes = 64 << 10
	// mergedEntries is how many entries a merged message begins with room for.
	mergedEntries = 16
)

// Merge returns the messages to send for msgs, which it leaves as they are. The
// slice is valid until Merge or Release is called, the messages as long as anybody
// wants them.
func (g *Merger) Merge(msgs []*raftpb.Message) []*raftpb.Message {
	if !mayRepeat(msgs) {
		return msgs
	}
	g.Release()
	for _, m := range msgs {
		r := g.run(m.GetTo())
		if m.GetType() != raftpb.MsgApp || !mergeable(m) {
			r.at = -1
			g.out = append(g.out, m)
			continue
		}
		size := EntriesSize(m)
		if r.at >= 0 && r.size+size <= maxMergedBytes && continues(g.out[r.at], m) &&
			!needsProto(m) && (r.owned || !needsProto(g.out[r.at])) {
			g.extend(r, m)
			r.size += size
			continue
		}
		r.at, r.owned, r.size = len(g.out), false, size
		if *m.Index < *m.Commit {
			r.at = -1
		}
		g.out = append(g.out, m)
	}
	return g.out
}

// mayRepeat reports whether a member may get more than one of the messages. raft sends to its followers in the order of their ids.
func mayRepeat(msgs []*raftpb.Message) bool {
	for i := 1; i < len(msgs); i++ {
		if msgs[i].GetTo() <= msgs[i-1].GetTo() {
			return true
		}
	}
	return false
}

// Release lets go of the messages of the last call.
func (g *Merger) Release() {
	if len(g.out) > 0 {
		clear(g.out)
		g.out, g.runs = g.out[:0], g.runs[:0]
	}
}

func (g *Merger) run(to uint64) *mergeRun {
	i := slices.IndexFunc(g.runs, func(r mergeRun) bool { return r.to == to })
	if i < 0 {
		i = len(g.runs)
		g.runs = append(g.runs, mergeRun{to: to, at: -1})
	}
	return &g.runs[i]
}

// extend has the message of a run say what m says as well.
func (g *Merger) extend(r *mergeRun, m *raftpb.Message) {
	a := g.out[r.at]
	if !r.owned {
		a = &raftpb.Message{
			Type: a.Type, To: a.To, From: a.From, Term: a.Term, Index: a.Index, LogTerm: a.LogTerm,
			Entries: append(make([]*raftpb.Entry, 0, max(mergedEntries, len(a.Entries)+len(m.Entries))), a.Entries...),
		}
		g.out[r.at], r.owned = a, true
	}
	a.Entries, a.Commit = append(a.Entries, m.Entries...), m.Commit
}

// mergeable reports whether m has the fields that raft gives a MsgApp, and no others that a patch has room for.
func mergeable(m *raftpb.Message) bool {
	return m.Term != nil && m.From != nil && m.Index != nil && m.LogTerm != nil && m.Commit != nil &&
		m.Vote == nil && m.Reject == nil && m.RejectHint == nil && m.Context == nil
}

// continues reports whether b says what comes right after a. Both are mergeable.
func continues(a, b *raftpb.Message) bool {
	last, term := *a.Index, *a.LogTerm
	if n := len(a.Entries); n > 0 {
		last, term = a.Entries[n-1].GetIndex(), a.Entries[n-1].GetTerm()
	}
	return *b.Index == last && *b.LogTerm == term && *b.Term == *a.Term && *b.From == *a.From && *b.Commit >= *a.Commit
}

// EntriesSize is what the entries of m take.
func EntriesSize(m *raftpb.Message) int {
	n := len(m.Entries) * entryHeader
	for _, e := range m.Entries {
		n += len(e.GetData())
	}
	return n
}

// MaxSize is no less than what m takes as patch and body. shareable: that body may be one of others, too (see Batch.Add).
func MaxSize(m *raftpb.Message) (size int, shareable bool) {
	size = EntriesSize(m) + len(m.Context) + fabric.MaxPatch
	if needsProto(m) {
		return size + proto.Size(m), false
	}
	return size, m.GetType() == raftpb.MsgApp
}
