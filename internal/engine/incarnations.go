package engine

import "slices"

// incarnationsKept is of how many processes of a peer it is known what they have forwarded.
const incarnationsKept = 4

// incarnations are the processes of a peer that have shown themselves: by answering under its URL, by relays
// or not. That alone counts, and not what somebody says of it, or which number is the highest: one
// that nobody can exceed would shut out all that come after it.
//
// It outlives the peer, which may be removed and added again while the process lives.
type incarnations struct {
	list []process // the last one has shown itself last
}

// process is one of them, and what it has forwarded.
type process struct {
	incarnation uint64
	proposals   numberSet
}

// add is told before anything is taken of a process.
func (l *incarnations) add(incarnation uint64) {
	now := process{incarnation: incarnation}
	if i := l.index(incarnation); i >= 0 {
		now = l.list[i]
		l.list = slices.Delete(l.list, i, i+1)
	}
	if l.list = append(l.list, now); len(l.list) > incarnationsKept {
		l.list = slices.Delete(l.list, 0, 1)
	}
}

func (l *incarnations) index(incarnation uint64) int {
	return slices.IndexFunc(l.list, func(x process) bool { return x.incarnation == incarnation })
}

// isNew reports whether raft is to get the proposal with a number, once. Of a process that is
// not known here, or not any more, nobody knows.
func (l *incarnations) isNew(incarnation, number uint64) bool {
	i := l.index(incarnation)
	if i < 0 || l.list[i].proposals.has(number) {
		return false
	}
	l.list[i].proposals.add(number)
	return true
}

// numberSet is a set of numbers that mostly rise. It forgets those that are numbersKept below the
// highest one, and takes them for members: of those nobody knows.
type numberSet struct {
	top  uint64
	bits []uint64
}

const numbersKept = 1 << 17

func (n *numberSet) has(i uint64) bool {
	switch {
	case n.bits == nil || i > n.top:
		return false
	case n.top-i >= numbersKept:
		return true
	}
	return n.bits[i%numbersKept/64]&(1<<(i%64)) != 0
}

func (n *numberSet) add(i uint64) {
	if n.bits == nil {
		n.bits, n.top = make([]uint64, numbersKept/64), i
	}
	if i > n.top {
		if i-n.top >= numbersKept {
			clear(n.bits)
			n.top = i
		}
		for n.top < i { // which may be the highest number that there is
			n.top++
			n.bits[n.top%numbersKept/64] &^= 1 << (n.top % 64)
		}
	}
	if n.top-i < numbersKept {
		n.bits[i%numbersKept/64] |= 1 << (i % 64)
	}
}
