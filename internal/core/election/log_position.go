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

	sourceTerm uint64         // term of the leader whose appends are tracked
	firstTerm  uint64         // term of the first append that this process saw
	termRuns   []entry        // first known index of each term in that leader's log
	matched    uint64         // highest index that raft has acknowledged to that leader
	pending    pendingAppends // appends that raft has not answered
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
		p.matched = 0
	}

	h.end = h.prev
	p.noteTerm(h.prev)
	for _, e := range m.GetEntries() {
		h.end = entry{term: e.GetTerm(), index: e.GetIndex()}
		p.noteTerm(h.end)
	}

	if h.end.index > p.matched && h.end.less(p.lower) && p.lower.term < h.term {
		p.lower = h.end // The append may truncate the log to this entry.
	}
	p.pending.add(h)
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
		p.pending.rejected(m)
		return
	}

	at := entry{term: p.termAt(m.GetIndex()), index: m.GetIndex()}
	reachedEmpty := p.pending.hasEmpty(p.sourceTerm, at)
	p.pending.accepted(m, at.index > p.matched)
	p.matched = max(p.matched, at.index)
	if at.term == 0 {
		return
	}

	// An earlier leader's entries can follow only an entry of an earlier term.
	if at.term == p.sourceTerm {
		p.pending.dropBefore(p.sourceTerm)
	}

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
	p.matched = 0
	p.sourceTerm = max(p.sourceTerm, term)
}

// set records the last entry as read from raft's storage.
func (p *position) set(at entry) {
	p.known = true
	p.lower = at
	p.upper = at

	// Appends that reach further may still be on their way to the storage.
	p.pending = slices.DeleteFunc(p.pending, func(h pendingAppend) bool { return !at.less(h.end) })
}

// highest returns the upper bound of the last entry, including pending appends. It is valid only if
// known is set.
func (p *position) highest() entry {
	return maxEntry(p.upper, p.pending.highest())
}

func maxEntry(a, b entry) entry {
	if a.less(b) {
		return b
	}
	return a
}
