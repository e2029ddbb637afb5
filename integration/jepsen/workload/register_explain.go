package workload

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// A chain is a write, the compare-and-sets that follow from it, and the reads of their values.
// Because values are unique, a linearization must keep the operations of a chain together. A
// register is therefore linearizable unless real time contradicts the order within a chain, or puts
// each of two chains before the other (Gibbons and Korach, Testing Shared Memories, 1997).
type chain struct {
	writes []*history.Op // in the order of their values; the first is nil for the empty register
	// first is the operation that ended first, and last is the latest to have begun so far.
	first, last *link
}

// A link is an operation of a chain.
type link struct {
	*history.Op
	chain *chain
	depth int // the index in chain.writes of the value that the operation wrote or read
}

// explainRegister is the explanation for a register. The argument applied holds those of all its
// operations that took effect.
func explainRegister(all, applied []*history.Op) ([]*history.Op, string) {
	writers := map[int]*history.Op{}
	for _, op := range all {
		if op.F != "read" {
			writers[op.Value.Value] = op
		}
	}

	successors := map[int]*history.Op{} // the compare-and-set that replaced each value
	for _, op := range applied {
		if v := observed(op); v != 0 {
			if _, why := explainUnwritten(v, writers[v], op); why != "" {
				return of(writers[v], op), why
			}
		}
		if op.F != "cas" {
			continue
		}
		if other := successors[op.Value.Old]; other != nil {
			return of(writers[op.Value.Old], other, op), fmt.Sprintf(
				"operations %d and %d both replaced the value %d, which was written only once", other.Index, op.Index, op.Value.Old)
		}
		successors[op.Value.Old] = op
	}

	links, unreachable := linkOperations(applied, successors)
	if unreachable != nil {
		return unreachable, "no write leads to the values of these operations: each compare-and-set expects another's"
	}
	for i, l := range links {
		l.chain.last = l
		if newer := l.missed(links[:i]); newer != nil {
			return l.explainMissed(newer)
		}
	}
	return applied, "no order of these operations is possible"
}

// observed returns the value that an operation found in the register, or zero.
func observed(op *history.Op) int {
	if op.F == "read" {
		return op.Value.Value
	}
	return op.Value.Old
}

// linkOperations assigns each operation to its chain, and returns separately those that have none.
func linkOperations(ops []*history.Op, successors map[int]*history.Op) (links []*link, unreachable []*history.Op) {
	places := map[int]link{}
	addChain := func(value int, write *history.Op) {
		c := &chain{writes: of(write)}
		places[value] = link{chain: c}
		for cas := successors[value]; cas != nil; cas = successors[cas.Value.Value] {
			places[cas.Value.Value] = link{chain: c, depth: len(c.writes)}
			c.writes = append(c.writes, cas)
		}
	}
	addChain(0, nil)
	for _, op := range ops {
		if op.F == "write" {
			addChain(op.Value.Value, op)
		}
	}

	for _, op := range ops {
		l, ok := places[op.Value.Value]
		if !ok {
			unreachable = append(unreachable, op)
			continue
		}
		l.Op = op
		if l.chain.first == nil || op.Latest() < l.chain.first.Latest() {
			l.chain.first = &l
		}
		links = append(links, &l)
	}
	return links, unreachable
}

// missed returns one of the earlier operations that has a newer value than l and ended before l
// began, or nil. It prefers a write.
func (l *link) missed(earlier []*link) (newer *link) {
	for _, e := range earlier {
		isNewer := e.depth > l.depth
		if e.chain != l.chain {
			isNewer = l.chain.writes[0] == nil || l.chain.first.Latest() < e.chain.last.Begin
		}
		if !isNewer || e.Latest() >= l.Begin {
			continue
		}

		if e.F != "read" && (e.chain == l.chain || l.chain.first.Latest() < e.Begin) {
			return e
		}
		if newer == nil {
			newer = e
		}
	}
	return newer
}

// explainMissed returns the operations that prove the value of newer to be newer than that of l.
func (l *link) explainMissed(newer *link) ([]*history.Op, string) {
	why := explainLate(l.Op, newer.Op, describeRegisterOp)
	if l.chain == newer.chain {
		why += fmt.Sprintf("; %d follows from %d by compare-and-set", newer.Value.Value, l.Value.Value)
		return withWrites(l, newer), why
	}
	if l.chain.writes[0] == nil {
		return slices.Concat(withWrites(l), withWrites(newer)), why + "; a register is empty only before its first write"
	}

	// Choose operations that are marked anyway, if their times suffice.
	before, after := l.chain.first, newer.chain.last
	if before.Latest() < newer.Begin {
		after = newer
	}
	if write := l.chain.writes[l.depth]; write.Latest() < after.Begin {
		before = &link{Op: write, chain: l.chain, depth: l.depth}
	}

	why += fmt.Sprintf("; that value is newer, because operation %d %s and ended before operation %d began",
		before.Index, describeRegisterOp(before.Op), after.Index)
	if before.Value.Value != observed(l.Op) || after.depth != newer.depth {
		why += ", and no write fits between a value and the compare-and-set that replaces it"
	}
	return slices.Concat(withWrites(before, l), withWrites(after, newer)), why
}

// withWrites returns operations of one chain, and the writes of their values and of those in between.
func withWrites(links ...*link) (ops []*history.Op) {
	low, high := links[0].depth, links[0].depth
	for _, l := range links {
		ops = append(ops, l.Op)
		low = min(low, l.depth)
		high = max(high, l.depth)
	}
	return append(ops, links[0].chain.writes[low:high+1]...)
}

func describeRegisterOp(op *history.Op) string {
	value := strconv.Itoa(op.Value.Value)
	switch {
	case op.F == "write":
		return "wrote " + value
	case op.F == "cas":
		return fmt.Sprintf("replaced %d with %s", op.Value.Old, value)
	case op.Value.Value == 0:
		return "found the register empty"
	}
	return "read " + value
}
