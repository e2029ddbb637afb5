package workload

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// explain is the explanation for a key group. The argument applied holds those of all its operations
// that took effect. Their revisions allow only one order, so either a response is wrong in that
// order, or the order contradicts real time.
func (g *group) explain(all, applied []*history.Op) ([]*history.Op, string) {
	position := func(op *history.Op) int64 { return cmp.Or(2*g.revision(op), serialOrder(op)) }
	ordered := slices.SortedStableFunc(slices.Values(applied), func(a, b *history.Op) int {
		return cmp.Compare(position(a), position(b))
	})

	writers := map[int]*history.Op{}
	for _, op := range all {
		for _, s := range op.Value.Steps {
			writers[s.Put] = op
		}
	}
	delete(writers, 0)

	state := map[int]history.Step{}
	for i, op := range ordered {
		revision := position(op) / 2
		wrote := op.Value.Wrote || op.Type == history.Info
		if wrote && i > 0 && position(ordered[i-1]) == position(op) {
			return ordered[i-1 : i+1], explainSharedRevision(ordered[i-1], op, revision)
		}
		if ops, why := g.explainResponse(op, state, writers); why != "" {
			return ops, fmt.Sprintf("at revision %d, %s", revision, why)
		}
		for _, s := range op.Value.Steps {
			if wrote && s.Put != 0 {
				state[s.Key] = history.Step{Value: s.Put, ModRevision: revision, Version: state[s.Key].Version + 1}
			}
		}
	}

	for _, op := range applied {
		// A write precedes the reads of its revision, so this finds the write that op missed, if there is one.
		i := slices.IndexFunc(ordered, func(o *history.Op) bool { return position(o) > position(op) && o.Latest() < op.Begin })
		if i < 0 {
			continue
		}
		return of(ordered[i], op), explainLate(op, ordered[i], func(o *history.Op) string {
			return fmt.Sprintf("took effect at revision %d", position(o)/2)
		})
	}
	return applied, "no order of these operations is possible"
}

// explainResponse compares the response of op with the state of the keys before it. It returns an
// empty string if they agree. The map writers holds the write of each value.
func (g *group) explainResponse(
	op *history.Op, state map[int]history.Step, writers map[int]*history.Op,
) ([]*history.Op, string) {
	describe := func(s history.Step) string {
		if s.Value == 0 {
			return "empty"
		}
		text := fmt.Sprintf("%d (revision %d, version %d)", s.Value, s.ModRevision, s.Version)
		if w := writers[s.Value]; w != nil {
			text += fmt.Sprintf(" from operation %d", w.Index)
		}
		return text
	}

	for _, got := range readsOf(op) {
		want := state[got.Key]
		if got.Value == want.Value && got.ModRevision == want.ModRevision && (got.Version == want.Version || g.unseen) {
			continue
		}
		if _, why := explainUnwritten(got.Value, writers[got.Value], op); got.Value != 0 && why != "" {
			return of(writers[got.Value], op), why
		}
		return of(writers[got.Value], writers[want.Value], op),
			fmt.Sprintf("operation %d read k%d as %s, but it was %s", op.Index, got.Key, describe(got), describe(want))
	}

	c := op.Value.If
	if c == nil || (c.ModRevision == state[c.Key].ModRevision) == (op.Value.Else == nil) {
		return nil, ""
	}
	outcome := "passed"
	if op.Value.Else != nil {
		outcome = "failed"
	}
	return of(writers[state[c.Key].Value], op), fmt.Sprintf("operation %d %s its condition that k%d has revision %d, but the key was %s",
		op.Index, outcome, c.Key, c.ModRevision, describe(state[c.Key]))
}

// readsOf returns what an operation has read, including the keys that a range request did not find.
func readsOf(op *history.Op) []history.Step {
	switch {
	case op.Type != history.OK:
		return nil
	case op.Value.Else != nil:
		return []history.Step{*op.Value.Else}
	}

	reads := slices.DeleteFunc(slices.Clone(op.Value.Steps), func(s history.Step) bool { return s.Put != 0 })
	for key := range groupSize {
		if op.F == "read" && !slices.ContainsFunc(reads, func(s history.Step) bool { return s.Key == key }) {
			reads = append(reads, history.Step{Key: key})
		}
	}
	return reads
}
