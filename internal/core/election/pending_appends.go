package election

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// pendingAppends lists the appends and snapshots that raft has received but not answered, oldest first.
//
// Raft answers each of them once, in order, so a response settles the oldest append that can have caused it.
// The index in a response says nothing about the appends after that one: an append that raft would reject
// now may be accepted once the appends before it have filled the gap.
//
// A response passes over an older append only if that append never reached raft, or was overtaken on its way
// there. Such an append stays pending until a response shows that it cannot extend the log.
type pendingAppends []pendingAppend

// pendingAppend is an append or snapshot that raft has received but not answered.
type pendingAppend struct {
	term  uint64 // the leader's term
	prev  entry
	end   entry
	empty bool

	// If the list is full, one record stands for several appends, and end is the highest of their last entries.
	merged bool
	owed   int // the number of responses that raft owes for this record
}

// add records an append. Any number of appends fit, because those beyond maxPendingAppends share a record.
func (q *pendingAppends) add(h pendingAppend) {
	h.owed = 1
	if len(*q) < maxPendingAppends {
		*q = append(*q, h)
		return
	}

	last := &(*q)[len(*q)-1]
	if last.term == h.term {
		last.end = maxEntry(last.end, h.end)
		last.empty = false
		last.merged = true
		last.owed++
		return
	}

	// The appends of earlier leaders are not settled one by one, so a single record serves for all of them.
	earlier := pendingAppend{term: last.term, end: q.highest(), merged: true}
	*q = append((*q)[:0], earlier, h)
}

// highest returns the highest entry that the appends may add to the log.
func (q pendingAppends) highest() (high entry) {
	for i := range q {
		high = maxEntry(high, q[i].end)
	}
	return high
}

// hasEmpty reports whether an empty append of the given term ends at the entry at.
func (q pendingAppends) hasEmpty(term uint64, at entry) bool {
	return slices.ContainsFunc(q, func(h pendingAppend) bool { return h.term == term && h.empty && h.end == at })
}

// accepted settles the append that m acknowledges. isNew reports whether m acknowledges more than raft's
// earlier responses did.
func (q *pendingAppends) accepted(m *raftpb.Message, isNew bool) {
	index := m.GetIndex()
	endsThere := func(h pendingAppend) bool { return h.end.index == index || (h.merged && h.end.index > index) }

	// Raft ignores an append that starts below its commit index, and acknowledges the commit index instead.
	// That is an index that it has acknowledged before, unless this process or this leader is new.
	mayBeIgnored := func(h pendingAppend) bool { return h.merged || h.prev.index < index || h.end.index == index }

	i := -1
	if isNew {
		i = q.oldest(m.GetTerm(), endsThere)
	}
	if i < 0 {
		i = q.oldest(m.GetTerm(), mayBeIgnored)
	}
	q.settle(i, func(h pendingAppend) bool { return h.end.index <= index })
}

// rejected settles the append that m rejects.
func (q *pendingAppends) rejected(m *raftpb.Message) {
	index := m.GetIndex()
	i := q.oldest(m.GetTerm(), func(h pendingAppend) bool { return h.merged || h.prev.index == index })

	// The log does not match the leader's at index, so raft has accepted no older append that reaches it.
	q.settle(i, func(h pendingAppend) bool { return h.end.index >= index })
}

// oldest returns the position of the oldest append of the given term that fits, or -1.
func (q pendingAppends) oldest(term uint64, fits func(pendingAppend) bool) int {
	return slices.IndexFunc(q, func(h pendingAppend) bool { return h.term == term && fits(h) })
}

// settle records one response to the append at position i, unless i is negative. It also drops the obsolete
// ones among the same leader's appends that the response has passed over.
func (q *pendingAppends) settle(i int, obsolete func(pendingAppend) bool) {
	if i < 0 {
		return
	}

	list := *q
	answered := &list[i]
	answered.owed--

	rest := list[i:]
	if answered.owed == 0 {
		rest = rest[1:]
	}
	older := slices.DeleteFunc(list[:i], func(h pendingAppend) bool { return h.term == answered.term && obsolete(h) })
	*q = append(older, rest...)
}

// dropBefore drops the appends of leaders before the given term.
func (q *pendingAppends) dropBefore(term uint64) {
	*q = slices.DeleteFunc(*q, func(h pendingAppend) bool { return h.term < term })
}
