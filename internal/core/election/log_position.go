package election

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// position tracks a lower and an upper bound for the last entry of the local raft log. It derives
// them from the appends that raft receives and from raft's responses. The bounds differ while raft
// has unanswered appends.
//
// The last entry is known exactly once raft has accepted an entry that was created in the current
// leader's term, because only appends received since then can extend the log. An accepted entry of
// an older term gives only a lower bound, because entries from an earlier leader may still follow
// it.
//
// After a restart, the log on disk may contain entries that this process has not seen. They are
// ruled out by a leader newer than the first one observed, by an empty append (which ends where the
// leader's log ends), or by reaching the last entry that the leader reports having sent.
type position struct {
	known        bool            // the end of the log is known exactly, except for pending appends
	lower, upper entry           // bounds of the last log entry, from the appends that raft has answered
	sourceTerm   uint64          // term of the leader whose appends are tracked
	firstTerm    uint64          // term of the first append that this process saw
	termRuns     []entry         // first known index of each term in that leader's log
	pending      []pendingAppend // appends that raft has not answered
	committed    uint64          // lower bound of raft's commit index, from that leader's accepted appends
	overflow     entry           // highest last entry among the appends that were evicted because pending was full
}

// pendingAppend is an append or snapshot that raft has received but not answered.
type pendingAppend struct {
	term      uint64 // the leader's term
	prev, end entry
	commit    uint64 // raft's commit index if it accepts the append
	empty     bool
}

// deliver records an append or snapshot that is being passed to raft.
func (p *position) deliver(m *raftpb.Message) {
	h := pendingAppend{term: m.GetTerm(), prev: entry{m.GetLogTerm(), m.GetIndex()}}
	if m.GetType() == raftpb.MsgSnap {
		meta := m.GetSnapshot().GetMetadata()
		h.prev = entry{meta.GetTerm(), meta.GetIndex()}
	}
	if h.term < p.sourceTerm {
		return // Raft drops messages from older leaders.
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
		return // Raft responds with its commit index and appends nothing.
	}
	if h.end.less(p.lower) && p.lower.term < h.term {
		p.lower = h.end // The append may truncate the log to this entry.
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

// termAt returns the term at an index of the leader's log, or 0 if it is unknown.
func (p *position) termAt(index uint64) (term uint64) {
	for _, r := range p.termRuns {
		if r.index <= index {
			term = r.term
		}
	}
	return term
}

// answer records raft's response to an append. leaderHas is the last entry that the leader reports
// having sent.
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
			// Stop tracking this append. It starts below the commit index, so raft has not accepted
			// it.
			kept = kept[:len(kept)-1]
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

// rejected records that raft's log does not match the leader's at index. Raft therefore has not
// accepted any earlier append of this leader that reached that index.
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

// campaigned records the last entry that the local raft reports in a vote or pre-vote request. An
// append of an older term is either in that log already or will never be accepted. A pre-vote
// carries a term one above raft's.
func (p *position) campaigned(m *raftpb.Message) {
	at := entry{m.GetLogTerm(), m.GetIndex()}
	if m.GetType() == raftpb.MsgVote {
		p.pending, p.overflow, p.sourceTerm = p.pending[:0], entry{}, max(p.sourceTerm, m.GetTerm())
	}
	p.pending = slices.DeleteFunc(p.pending, func(h pendingAppend) bool { return h.term+1 < m.GetTerm() })
	p.known, p.lower, p.upper = true, at, at
}

// appended records an append that the local raft sends as leader. A leader's log may be longer than
// what it has sent, so the position becomes unknown.
func (p *position) appended(m *raftpb.Message) {
	at := entry{m.GetLogTerm(), m.GetIndex()}
	if es := m.GetEntries(); len(es) > 0 {
		at = entry{es[len(es)-1].GetTerm(), es[len(es)-1].GetIndex()}
	}
	p.lower = maxEntry(p.lower, at)
	p.known, p.sourceTerm = false, max(p.sourceTerm, m.GetTerm())
	p.pending, p.overflow, p.firstTerm = p.pending[:0], entry{}, max(p.firstTerm, m.GetTerm())
}

// set records the last entry as read from raft's storage.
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

// highest returns the upper bound of the last entry, including pending appends. It is valid only if
// known is set.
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
