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
	known bool  // the end of the log is known exactly, except for pending appends
	lower entry // lower bound of the last log entry, from the appends that raft has answered
	upper entry // the corresponding upper bound

	sourceTerm uint64          // term of the leader whose appends are tracked
	firstTerm  uint64          // term of the first append that this process saw
	termRuns   []entry         // first known index of each term in that leader's log
	pending    []pendingAppend // appends that raft has not answered
	committed  uint64          // lower bound of raft's commit index, from that leader's accepted appends
	overflow   entry           // highest last entry among the appends that were evicted because pending was full
}

// pendingAppend is an append or snapshot that raft has received but not answered.
type pendingAppend struct {
	term   uint64 // the leader's term
	prev   entry
	end    entry
	commit uint64 // raft's commit index if it accepts the append
	empty  bool
}

// namedEntry returns the entry that precedes an append, or the last entry of a candidate.
func namedEntry(m *raftpb.Message) entry {
	return entry{term: m.GetLogTerm(), index: m.GetIndex()}
}

// deliver records an append or snapshot that is being passed to raft.
func (p *position) deliver(m *raftpb.Message) {
	h := pendingAppend{term: m.GetTerm(), prev: namedEntry(m), empty: len(m.GetEntries()) == 0}
	if m.GetType() == raftpb.MsgSnap {
		meta := m.GetSnapshot().GetMetadata()
		h.prev = entry{term: meta.GetTerm(), index: meta.GetIndex()}
	}

	if h.term < p.sourceTerm {
		return // Raft drops messages from older leaders.
	}
	if p.firstTerm == 0 {
		p.firstTerm = h.term
	}
	if h.term > p.sourceTerm {
		// What is known about the previous leader's log does not apply to this one's.
		p.sourceTerm = h.term
		p.termRuns = p.termRuns[:0]
		p.committed = 0
	}

	h.end = h.prev
	p.noteTerm(h.prev)
	for _, e := range m.GetEntries() {
		h.end = entry{term: e.GetTerm(), index: e.GetIndex()}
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
		// Raft may still accept the evicted append, so its end remains part of the upper bound.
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
			p.termRuns = slices.Insert(p.termRuns, i, e)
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

	at := entry{term: p.termAt(m.GetIndex()), index: m.GetIndex()}
	if at.term == 0 {
		return
	}
	reachedEmpty := p.accepted(at)

	p.lower = maxEntry(p.lower, at)
	p.upper = maxEntry(p.upper, p.lower)

	// The end is exact only if no entry from before a restart, and none from an earlier leader, can
	// follow it. See the comment on position.
	reachedLeader := reachedEmpty || (leaderHas.term == at.term && leaderHas.index <= at.index)
	seenAll := p.known || at.term > p.firstTerm || reachedLeader
	if !seenAll || at.term != p.sourceTerm {
		return
	}

	p.known = true
	p.upper = p.lower
	if !p.lower.less(p.overflow) {
		p.overflow = entry{}
	}
}

// accepted drops the pending appends that are settled now that raft has accepted the entry at. It
// reports whether one of them is an empty append that ends there.
func (p *position) accepted(at entry) (reachedEmpty bool) {
	kept := p.pending[:0]
	for _, h := range p.pending {
		switch {
		case h.term != p.sourceTerm:
			// An earlier leader's entries can follow only an entry of an earlier term.
			if at.term != p.sourceTerm {
				kept = append(kept, h)
			}
		case h.end.index <= at.index:
			p.committed = max(p.committed, h.commit)
			if h.empty && h.end == at {
				reachedEmpty = true
			}
		case h.prev.index < p.committed:
			// The append starts below the commit index, so raft has not accepted it.
		default:
			kept = append(kept, h)
		}
	}

	p.pending = kept
	return reachedEmpty
}

// rejected records that raft's log does not match the leader's at index. Raft therefore has not
// accepted any earlier append of this leader that reached that index.
func (p *position) rejected(index uint64) {
	answered := slices.IndexFunc(p.pending, func(h pendingAppend) bool { return h.prev.index == index })

	kept := p.pending[:0]
	for i, h := range p.pending {
		startsBeyond := h.prev.index >= index
		reachedEarlier := i <= answered && h.end.index >= index
		if h.term == p.sourceTerm && (startsBeyond || reachedEarlier) {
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
	if m.GetType() == raftpb.MsgVote {
		p.enterOwnTerm(m.GetTerm())
	}
	p.pending = slices.DeleteFunc(p.pending, func(h pendingAppend) bool { return h.term+1 < m.GetTerm() })

	p.known = true
	p.lower = namedEntry(m)
	p.upper = p.lower
}

// appended records an append that the local raft sends as leader. A leader's log may be longer than
// what it has sent, so the position becomes unknown.
func (p *position) appended(m *raftpb.Message) {
	at := namedEntry(m)
	if es := m.GetEntries(); len(es) > 0 {
		last := es[len(es)-1]
		at = entry{term: last.GetTerm(), index: last.GetIndex()}
	}

	p.lower = maxEntry(p.lower, at)
	p.known = false
	p.firstTerm = max(p.firstTerm, m.GetTerm())
	p.enterOwnTerm(m.GetTerm())
}

// enterOwnTerm forgets the pending appends when raft campaigns or leads in the given term.
func (p *position) enterOwnTerm(term uint64) {
	p.pending = p.pending[:0]
	p.overflow = entry{}
	p.sourceTerm = max(p.sourceTerm, term)
}

// set records the last entry as read from raft's storage.
func (p *position) set(at entry) {
	p.known = true
	p.lower = at
	p.upper = at
	p.overflow = entry{}

	// Appends that reach further may still be on their way to the storage.
	p.pending = slices.DeleteFunc(p.pending, func(h pendingAppend) bool { return !at.less(h.end) })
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
