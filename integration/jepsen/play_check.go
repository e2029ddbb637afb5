package jepsen

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// checkTimeline is like checkNemesis, for a test with a scenario. The verdict is unknown unless every
// injection of the timeline took effect and was healed, and every member served a read at the end.
func (r *Results) checkTimeline(t *Test, ops []*history.Op) workload.Result {
	c := workload.Result{Checker: "nemesis"}
	ops = history.Filter(ops, func(op *history.Op) bool { return op.Process == history.Nemesis && op.F != opCompare })

	recovered := false
	for i, op := range ops {
		switch {
		case op.F == opCrash:
			addCrash(&c, op)
		case op.Type != history.OK:
			c.MarkUnknown("%s", op)
		case op.F == opStart:
			r.Faults = append(r.Faults, outcomeOf(op, ops[i+1:]))
		case op.F == opRead:
			recovered = true
		}
	}
	if !recovered {
		c.MarkUnknown("the test ended before the cluster had recovered")
	}

	// An injection that is not done counts like one that has not begun.
	var done []timeline.Record
	for _, f := range r.Faults {
		if f.Done {
			done = append(done, f.Record)
		}
	}

	var missed []string
	for _, m := range t.Scenario.Timeline.NotInjected(done, t.TimeLimit) {
		planned := m.Count
		for _, d := range done {
			if d.Fault == m.Fault {
				planned++
			}
		}
		r.Missed += m.Count
		missed = append(missed, fmt.Sprintf("%s (%d of %d)", m.Fault, m.Count, planned))
	}

	c.Note = english.Plural(len(r.Faults), "fault", "")
	if r.Missed > 0 {
		c.Note += "; missed: " + strings.Join(missed, ", ")
		c.MarkUnknown("some injections found no target in time, or had no effect: change the timeline")
	}
	return c
}

// outcomeOf follows the injection that begins with start through the later operations of the nemesis.
// An election can outlast its cause, so terms count until the first injection after the healing.
func outcomeOf(start *history.Op, later []*history.Op) Outcome {
	o := newOutcome(start)
	o.add(start)
	o.Healed = start.End

	var tookEffect, healed bool
	for _, op := range later {
		if op.Value.Term > start.Value.Term {
			o.Availability.Terms = int(op.Value.Term - start.Value.Term)
		}
		if !healed {
			o.Healed = op.End
		} else if op.F == opStart {
			break
		}
		if op.Value.Key != start.Value.Key {
			continue
		}

		o.add(op)
		switch op.F {
		case opEffect:
			tookEffect = op.Type == history.OK
		case opHeal:
			healed = true
			o.Done = tookEffect && op.Type == history.OK
		}
	}

	o.Recovered = o.Healed
	return o
}
