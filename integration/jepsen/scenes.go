package jepsen

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

const (
	// timelineOps bounds the number of operations that the timeline page shows around faults. It
	// shows up to timelineBefore operations before each, and timelineAfter operations after it.
	timelineOps                   = 10000
	timelineBefore, timelineAfter = 15, 60
	// contextOps bounds the operations that are shown between those of an anomaly, so that the
	// anomaly fits on a screen.
	contextOps = 3
)

// A scene is a section of the timeline page. Its rows are events in chronological order, and each
// column holds operations that do not overlap.
type scene struct {
	ID, Title string
	// These fields are set only for an anomaly. Visualization is the name of a file, if there is one.
	Why, Caption, Visualization string
	Boxes                       []box
}

type box struct {
	*history.Op
	Column, From, To int
	Marked           bool
}

// scenes returns the sections of the timeline page: one for each anomaly that has operations, one
// for the start of the test, and one for the start of each fault.
func scenes(r *Results, ops []*history.Op) (all []scene) {
	for _, c := range r.Checkers {
		for i, a := range c.Anomalies {
			if len(a.Ops) == 0 {
				continue
			}
			s := anomalyScene(a, r.Faults, ops)
			s.ID = fmt.Sprintf("%s-%d", c.Checker, i)
			s.Title = c.Checker + ": " + a.Kind
			if i < len(c.Visualizations) {
				s.Visualization = visualizationFile(c.Checker, i)
			}
			all = append(all, s)
		}
	}

	ops = history.Filter(ops, func(op *history.Op) bool { return op.Process == history.Nemesis || fromWorkload(op) })
	all = append(all, scene{ID: "start", Title: "Start of the test", Boxes: boxes(nil, ops[:min(timelineAfter, len(ops))])})

	// Every fault has a section, because the main page links to it.
	after := min(timelineAfter, timelineOps/max(len(r.Faults), 1))
	before := after * timelineBefore / timelineAfter
	for i, f := range r.Faults {
		at, _ := slices.BinarySearchFunc(ops, f.Index, func(op *history.Op, index int) int { return op.Index - index })
		around := slices.Concat(ops[max(at-before, 0):at], ops[at+1:min(at+1+after, len(ops))])
		all = append(all, scene{
			ID:    fmt.Sprintf("fault-%d", i),
			Title: fmt.Sprintf("%.1f s: %s", f.Begin.Seconds(), f.Fault),
			Boxes: boxes(ops[at:at+1], around),
		})
	}
	return all
}

// anomalyScene shows the operations of an anomaly, and the last few on the same key between them.
func anomalyScene(a workload.Anomaly, faults []Outcome, ops []*history.Op) scene {
	isMarked := func(op *history.Op) bool { return slices.Contains(a.Ops, op.Index) }
	marked := history.Filter(ops, isMarked)
	first, last := marked[0], marked[len(marked)-1]
	between := history.Filter(ops, func(op *history.Op) bool {
		sameKey := op.Workload == last.Workload && op.Value.Key == last.Value.Key
		return sameKey && first.Index < op.Index && op.Index < last.Index && !isMarked(op)
	})
	shown := between[max(len(between)-contextOps, 0):]

	caption := []string{"The outlined operations make up the anomaly."}
	if len(shown) < len(between) {
		caption = append(caption,
			fmt.Sprintf("Of the %d others on this key between them, the last %d are shown.", len(between), len(shown)))
	}
	for _, f := range faults {
		if f.Begin <= last.End && last.Begin <= f.Recovered {
			caption = append(caption, fmt.Sprintf("The fault %q began at %.1f s.", f.Fault, f.Begin.Seconds()))
		}
	}

	return scene{Why: a.Description, Caption: strings.Join(caption, " "), Boxes: boxes(marked, shown)}
}

// boxes lays out two lists of operations, each in order of invocation. The marked ones get the
// leftmost columns, so that they are visible without scrolling.
func boxes(marked, others []*history.Op) (all []box) {
	var times []time.Duration
	for _, op := range slices.Concat(marked, others) {
		times = append(times, op.Begin, op.End)
	}
	slices.Sort(times)
	row := func(t time.Duration) int { i, _ := slices.BinarySearch(times, t); return i + 1 }

	for i, op := range slices.Concat(marked, others) {
		b := box{Op: op, Column: 1, From: row(op.Begin), To: row(op.End) + 1, Marked: i < len(marked)}
		overlaps := func(o box) bool { return o.Column == b.Column && o.From < b.To && b.From < o.To }
		for slices.ContainsFunc(all, overlaps) {
			b.Column++
		}
		all = append(all, b)
	}
	return all
}
