package engine

import "slices"

// incarnationsKept is the number of incarnations per peer for which forwarded proposals are
// deduplicated.
const incarnationsKept = 4

// incarnations lists the recent incarnations of a peer that were authenticated by answering at the
// peer's URL, directly or through a relay. The list is ordered by time of authentication and not by
// number, because a forged maximal number would otherwise lock out all later incarnations.
//
// The list is kept when the peer is removed, because the peer may be added again without
// restarting.
type incarnations struct {
	list []process // most recently authenticated last

	// stranger is the last incarnation whose proposals were discarded because it was not in list, and
	// discarded is the highest of their numbers.
	stranger  uint64
	discarded uint64
}

// process is one incarnation of a peer and the numbers of the proposals that it has forwarded.
type process struct {
	incarnation uint64
	proposals   numberSet
	sequence    sequence // used with Config.OrderProposals
}

// add records an authenticated incarnation. It must be called before proposals from that
// incarnation are accepted.
func (l *incarnations) add(incarnation uint64) {
	latest := process{incarnation: incarnation}
	if i := l.index(incarnation); i >= 0 {
		latest = l.list[i] // Keep the numbers that were seen.
		l.list = slices.Delete(l.list, i, i+1)
	}

	l.list = append(l.list, latest)
	if len(l.list) > incarnationsKept {
		l.list = slices.Delete(l.list, 0, 1)
	}
}

func (l *incarnations) index(incarnation uint64) int {
	return slices.IndexFunc(l.list, func(x process) bool { return x.incarnation == incarnation })
}

// isNew records a proposal number and reports whether it is seen for the first time. It returns
// false for an unknown or evicted incarnation, whose duplicates cannot be detected.
func (l *incarnations) isNew(incarnation, number uint64) bool {
	i := l.index(incarnation)
	if i < 0 {
		if incarnation != l.stranger {
			l.stranger = incarnation
			l.discarded = 0
		}
		l.discarded = max(l.discarded, number)
		return false
	}
	if l.list[i].proposals.has(number) {
		return false
	}

	l.list[i].proposals.add(number)
	return true
}

// discardHeld discards the proposals that wait for their predecessors.
func (l *incarnations) discardHeld() {
	for i := range l.list {
		s := &l.list[i].sequence
		*s = sequence{last: s.last}
	}
}

// trim frees the memory for the proposal numbers. Those that were skipped so far count as seen.
func (l *incarnations) trim() {
	for i := range l.list {
		if n := &l.list[i].proposals; n.bits != nil {
			*n = numberSet{floor: n.top}
		}
	}
}

// numberSet is a sliding-window set of mostly increasing numbers. Numbers that are numbersKept or
// more below the highest one are reported as present, because their state has been forgotten.
type numberSet struct {
	floor uint64 // if not zero, all numbers up to it are reported as present
	top   uint64
	bits  []uint64
}

const numbersKept = 1 << 17

func (n *numberSet) has(i uint64) bool {
	switch {
	case n.floor != 0 && i <= n.floor:
		return true
	case n.bits == nil || i > n.top:
		return false
	case n.top-i >= numbersKept:
		return true
	}
	return n.bits[i%numbersKept/64]&(1<<(i%64)) != 0
}

func (n *numberSet) add(i uint64) {
	if n.bits == nil {
		n.bits = make([]uint64, numbersKept/64)
		n.top = i
	}

	// Slide the window, and clear the bits that the new numbers take over.
	if i > n.top {
		if i-n.top >= numbersKept {
			clear(n.bits)
			n.top = i
		}
		for n.top < i { // This form of the loop does not overflow if i is the largest uint64.
			n.top++
			n.bits[n.top%numbersKept/64] &^= 1 << (n.top % 64)
		}
	}

	if n.top-i < numbersKept {
		n.bits[i%numbersKept/64] |= 1 << (i % 64)
	}
}
