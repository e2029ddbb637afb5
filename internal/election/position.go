package election

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// position bounds the last entry of this member's raft log, by what raft was given and what it
// said. The two bounds differ while raft has appends that it did not answer.
//
// The last entry is known exactly once raft accepted an entry that the leader of the message's term
// made itself: only what raft was given since can be beyond it. An older entry that was accepted is
// only a lower bound, as entries of an earlier leader may still be behind it.
//
// After a restart there may also be entries on disk that this process does not know of. They are
// excluded by a newer leader than the first one seen, by an append without entries (it ends where
// the leader's log ends), or by reaching what the leader's row says that it has sent.
type position struct {
	known        bool            // lower and upper are exact, apart from pending
	lower, upper entry           // of what was answered
	sourceTerm   uint64          // of the leader whose appends are tracked
	firstTerm    uint64          // of the first append that this process saw
	termRuns     []entry         // first known index of each term in that leader's log
	pending      []pendingAppend // appends without an answer
	committed    uint64          // at least so much is committed by that leader's accepted appends
	overflow     entry           // greatest end of appends for which pending had no room
}

// pendingAppend is an append or a snapshot that raft has and did not answer.
type pendingAppend struct {
	term      uint64 // of the leader
	prev, end entry
	commit    uint64 // what is committed if it is accepted, as far as it reaches
	empty     bool
}

// deliver takes an append or a snapshot on its way to raft.
func (p *position) deliver(m *raftpb.Message) {
	h := pendingAppend{term: m.GetTerm(), prev: entry{m.GetLogTerm(), m.GetIndex()}}
	if m.GetType() == raftpb.MsgSnap {
		meta := m.GetSnapshot().GetMetadata()
		h.prev = entry{meta.GetTerm(), meta.GetIndex()}
	}
	if h.term < p.sourceTerm {
		return // raft drops it
	}
	if p.firstTerm == 0 {
		p.firstTerm = h.term
	}
	if h.term > p.sourceTerm {
		p.sourceTerm, p.termRuns, p.committed = h.term, p.termRuns[:0], 0
	}
	h.end, h.empty = h.prev, len(m.GetEntries()) == 0
	p.noteTerm(h.prev)
	for _, e := range m.GetEntries() {
		h.end = entry{e.GetTerm(), e.GetIndex()}
		p.noteTerm(h.end)
	}
	h.commit = min(m.GetCommit(), h.end.index)
	if h.prev.index < p.committed {
		return // raft answers with what is committed, and accepts nothing
	}
	if h.end.less(p.lower) && p.lower.term < h.term {
		p.lower = h.end // the log may be cut to that
	}
	if len(p.pending) == maxPendingAppends {
		p.overflow = maxEntry(p.overflow, p.pending[0].end)
		p.pending = append(p.pending[:0], p.pending[1:]...)
	}
	p.pending = append(p.pending, h)
}

// noteTerm records that the leader's log has a given term at an index.
func (p *position) noteTerm(e entry) {
	for i, r := range p.termRuns {
		switch {
		case r.term == e.term:
			p.termRuns[i].index = min(r.index, e.index)
			return
		case r.term > e.term:
			p.termRuns = append(p.termRuns, entry{})
			copy(p.termRuns[i+1:], p.termRuns[i:])
			p.termRuns[i] = e
			p.trimRuns()
			return
		}
	}
	p.termRuns = append(p.termRuns, e)
	p.trimRuns()
}

func (p *position) trimRuns() {
	if len(p.termRuns) > maxTermRuns {
		p.termRuns = append(p.termRuns[:0], p.termRuns[1:]...)
	}
}

// termAt is the term at an index of the leader's log, 0 if unknown.
func (p *position) termAt(index uint64) (term uint64) {
	for _, r := range p.termRuns {
		if r.index <= index {
			term = r.term
		}
	}
	return term
}

// answer takes raft's answer to an append. leaderHas is the last entry that the leader's row says
// it has sent.
func (p *position) answer(m *raftpb.Message, leaderHas entry) {
	if m.GetTerm() != p.sourceTerm || m.GetIndex() == 0 {
		return
	}
	if m.GetReject() {
		p.rejected(m.GetIndex())
		return
	}
	at := entry{p.termAt(m.GetIndex()), m.GetIndex()}
	if at.term == 0 {
		return
	}
	complete := p.known || at.term > p.firstTerm || leaderHas.term == at.term && leaderHas.index <= at.index
	kept := p.pending[:0]
	for _, h := range p.pending {
		switch {
		case h.term != p.sourceTerm && at.term != p.sourceTerm, h.term == p.sourceTerm && h.end.index > at.index:
			kept = append(kept, h)
		case h.term == p.sourceTerm && h.empty && h.end == at:
			complete = true
		}
		if h.term == p.sourceTerm && h.end.index <= at.index {
			p.committed = max(p.committed, h.commit)
		} else if h.term == p.sourceTerm && h.prev.index < p.committed {
			kept = kept[:len(kept)-1] // it came after that was committed, so raft has not accepted it
		}
	}
	p.pending = kept
	p.lower = maxEntry(p.lower, at)
	p.upper = maxEntry(p.upper, p.lower)
	if at.term != p.sourceTerm || !complete {
		return
	}
	p.known, p.upper = true, p.lower
	if !p.lower.less(p.overflow) {
		p.overflow = entry{}
	}
}

// rejected handles an answer that the log does not match at index. So raft accepted no earlier
// append of this leader that reached it.
func (p *position) rejected(index uint64) {
	last := -1
	for i, h := range p.pending {
		if h.prev.index == index {
			last = i
			break
		}
	}
	kept := p.pending[:0]
	for i, h := range p.pending {
		if h.term == p.sourceTerm && (h.prev.index >= index || i <= last && h.end.index >= index) {
			continue
		}
		kept = append(kept, h)
	}
	p.pending = kept
}

// campaigned takes the last entry from a campaign of this member's raft. An append of an older term
// is either in that log already, or will never be accepted. In a pre-vote the term is one above
// raft's.
func (p *position) campaigned(m *raftpb.Message) {
	at := entry{m.GetLogTerm(), m.GetIndex()}
	if m.GetType() == raftpb.MsgVote {
		p.pending, p.overflow, p.sourceTerm = p.pending[:0], entry{}, max(p.sourceTerm, m.GetTerm())
	}
	p.pending = slices.DeleteFunc(p.pending, func(h pendingAppend) bool { return h.term+1 < m.GetTerm() })
	p.known, p.lower, p.upper = true, at, at
}

// appended takes an append that this member's raft sends. It leads then, and its log may be longer
// than what it sent.
func (p *position) appended(m *raftpb.Message) {
	at := entry{m.GetLogTerm(), m.GetIndex()}
	if es := m.GetEntries(); len(es) > 0 {
		at = entry{es[len(es)-1].GetTerm(), es[len(es)-1].GetIndex()}
	}
	p.lower = maxEntry(p.lower, at)
	p.known, p.sourceTerm = false, max(p.sourceTerm, m.GetTerm())
	p.pending, p.overflow, p.firstTerm = p.pending[:0], entry{}, max(p.firstTerm, m.GetTerm())
}

// set sets the last entry, from somebody who sees the storage.
func (p *position) set(at entry) {
	p.known, p.lower, p.upper, p.overflow = true, at, at, entry{}
	kept := p.pending[:0]
	for _, h := range p.pending {
		if at.less(h.end) {
			kept = append(kept, h)
		}
	}
	p.pending = kept
}

// highest is the greatest possible last entry, valid if known.
func (p *position) highest() entry {
	high := maxEntry(p.upper, p.overflow)
	for _, h := range p.pending {
		high = maxEntry(high, h.end)
	}
	return high
}

func maxEntry(a, b entry) entry {
	if a.less(b) {
		return b
	}
	return a
}
