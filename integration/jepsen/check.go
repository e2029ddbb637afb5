package jepsen

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/metrics"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// memoryPollInterval is how often the heap size and the elapsed time are compared with the Limits.
const memoryPollInterval = 20 * time.Millisecond

// Limits bounds the total resources that the checkers of one test may use. A checker that has not
// finished when a limit is reached reports an unknown verdict.
type Limits struct {
	Time time.Duration
	// Memory bounds the live heap of the process in bytes, including the history.
	Memory uint64
}

// Results holds the verdicts and measurements that are derived from a history. Durations are
// encoded in JSON as nanoseconds.
type Results struct {
	Verdict workload.Verdict `json:"verdict"`
	// Flags holds the flags of each server that ran, by transport. It omits those that set up the
	// cluster and its authentication.
	Flags map[string]Flags `json:"flags"`
	// Complete reports whether the checkers saw the history of a test that ran to its end. Other
	// results are neither reused nor compared.
	Complete bool `json:"complete"`
	// Ops counts the client operations by completion type.
	Ops      map[history.Type]int `json:"ops"`
	Checkers []workload.Result    `json:"checkers"`
	Faults   []Outcome            `json:"faults"`
	// Missed is the number of a timeline's injections that did not begin, had no effect or were not healed.
	Missed int `json:"missed,omitempty"`
	// BaselineGap is the longest time without an acknowledged write while no fault was active.
	BaselineGap time.Duration `json:"baseline_gap"`

	// These fields are set only for an existing cluster, whose faults may be unknown.
	Elections    []Election `json:"elections,omitempty"`
	WriteLatency Latency    `json:"write_latency,omitzero"`
	ReadLatency  Latency    `json:"read_latency,omitzero"`
}

// An Outcome is the record of one fault, and what the clients have noticed of it.
type Outcome struct {
	// Unless Done is set, Healed and Recovered are only the times at which the attempts ended. Problem is empty
	// if the history ends before a failure.
	timeline.Record
	// Index is the history index of the fault's first operation.
	Index int `json:"index"`
	// Recovered is when every member had served a read again. A timeline does not wait for that read, so its
	// faults count as recovered when they are healed.
	Recovered time.Duration `json:"recovered"`
	// Gap is the longest interval between two acknowledged writes that overlaps the fault. The
	// periodic writes that probe availability count too.
	Gap time.Duration `json:"gap"`
	// Done reports whether the fault took effect, was healed, and was followed by a successful read
	// through every member.
	Done bool `json:"done"`
	// Availability includes counts of requests and sessions only with Test.Availability or Test.Pair.
	Availability Availability `json:"availability"`
}

// failures holds the meaning of each operation's failure.
var failures = map[string]timeline.Failure{
	opStart:  timeline.NoEffect,
	opEffect: timeline.NoEffect,
	opHeal:   timeline.NotHealed,
	opRead:   timeline.NotRecovered,
}

// newOutcome returns the outcome of a fault that begins with an operation, which must then be passed to add.
func newOutcome(first *history.Op) Outcome {
	record := timeline.Record{Fault: first.Value.Fault, Parameters: first.Value.Parameters, Begin: first.Begin}
	return Outcome{Record: record, Index: first.Index}
}

// add records the victims, and the evidence or the failure, of an operation of the fault.
func (o *Outcome) add(op *history.Op) {
	o.AddVictims(op.Value.Victims)
	switch {
	case op.Type != history.OK:
		o.Fail(failures[op.F], op.Error)
	case op.F != opRead:
		o.Observe(op.Value.Observed)
	}
}

func (o *Outcome) measured() bool { return o.Done && o.Availability.Sessions > 0 }

// fromWorkload reports whether op belongs to one of the test's workloads, as opposed to the nemesis
// or the clients that only measure availability.
func fromWorkload(op *history.Op) bool {
	return op.Process != history.Nemesis && op.Workload != workload.Probe && op.Workload != workload.Availability
}

// Check runs the checkers on the history in the test directory dir, and writes the results and the
// report to that directory. A truncated history is checked up to the point where it ends.
func Check(ctx context.Context, dir string, limits Limits) (Entry, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Entry{}, err
	}
	e := Entry{Dir: dir}
	if e.Test, err = readTestAsRun(dir); err != nil {
		return e, err
	}
	file, err := os.Open(filepath.Join(dir, HistoryFile))
	if err != nil {
		return e, err
	}
	defer file.Close()
	limited, stop := limits.apply(ctx)
	defer stop()
	ops, err := history.Read(limitedReader{limited, file})
	if err != nil {
		return e, fmt.Errorf("%s: %w", file.Name(), err)
	}
	if e.Results = analyze(limited, e.Test, ops); ctx.Err() != nil {
		return e, context.Cause(ctx)
	}
	if hasLogs := e.Test.Existing == nil; hasLogs {
		findings := checkFindings(dir, e.Test)
		e.Results.Checkers = append(e.Results.Checkers, findings)
		e.Results.Verdict = max(e.Results.Verdict, findings.Verdict)
	}
	if e.Test.checksOrder() {
		order := checkOrder(dir)
		e.Results.Checkers = append(e.Results.Checkers, order)
		e.Results.Verdict = max(e.Results.Verdict, order.Verdict)
	}
	return e, errors.Join(WriteJSON(filepath.Join(dir, resultsFile), e.Results), writeReport(e, ops))
}

// A limitedReader returns io.EOF once its context is done. The checkers then report the cause of
// the cancellation.
type limitedReader struct {
	ctx context.Context
	io.Reader
}

func (r limitedReader) Read(b []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, io.EOF
	}
	return r.Reader.Read(b)
}

// apply returns a context that is canceled when a limit is exceeded, and a function that releases
// it.
func (l Limits) apply(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	begin, heap := time.Now(), []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	look := func() {
		switch metrics.Read(heap); {
		case time.Since(begin) >= l.Time:
			cancel(fmt.Errorf("the check did not finish within %v: check again with a larger --check-time", l.Time))
		case heap[0].Value.Uint64() > l.Memory:
			cancel(fmt.Errorf("the check needs more than %s of memory: check again with a larger --check-memory",
				humanize.IBytes(l.Memory)))
		}
	}
	look()
	go func() {
		for task.Sleep(ctx, memoryPollInterval) {
			look()
		}
	}()
	return ctx, func() { cancel(nil) }
}

func analyze(ctx context.Context, t *Test, ops []*history.Op) *Results {
	r := &Results{Ops: map[history.Type]int{}, Flags: map[string]Flags{}, Complete: t.ranToEnd(ops)}
	for _, transport := range t.Transports() {
		r.Flags[transport] = t.effectiveFlags().For(transport)
	}

	for _, op := range ops {
		if fromWorkload(op) {
			r.Ops[op.Type]++
		}
	}

	r.Checkers = workload.Check(ctx, t.Config, ops)
	if t.Pair != nil {
		r.Checkers = append(r.Checkers, workload.CheckRenewals(ops))
	}
	if t.Existing != nil {
		r.Checkers = append(r.Checkers, r.checkExisting(t, ops)...)
		r.Elections = findElections(ops)
		r.WriteLatency, r.ReadLatency = measureLatencies(ops)
	} else {
		r.Checkers = append(r.Checkers, checkReplicas(ops), r.checkFaults(t, ops))
	}
	for _, c := range r.Checkers {
		r.Verdict = max(r.Verdict, c.Verdict)
	}
	r.MeasureGaps(ops)
	r.measureAvailability(ops)
	return r
}

// ranToEnd reports whether the history contains the last operations of the test, and none of them
// was interrupted. They may have failed for another reason.
func (t *Test) ranToEnd(ops []*history.Op) bool {
	last := history.Filter(ops, func(op *history.Op) bool {
		if t.Existing != nil && !t.Existing.comparesMembers() {
			return op.Final
		}
		return op.F == opCompare && op.Value.Fault == ""
	})
	return len(last) > 0 && !slices.ContainsFunc(last, func(op *history.Op) bool {
		return op.Error == history.Unfinished || strings.Contains(op.Error, context.Canceled.Error())
	})
}

// checkFaults checks the faults of the test's scenario or schedule.
func (r *Results) checkFaults(t *Test, ops []*history.Op) workload.Result {
	if t.Scenario != nil {
		return r.checkTimeline(t, ops)
	}
	return r.checkNemesis(t, ops)
}

// checkNemesis fills in r.Faults, and reports an anomaly for every member that exited unexpectedly.
// The verdict is unknown unless every fault took effect, was healed, and was followed by a read
// through every member.
func (r *Results) checkNemesis(t *Test, ops []*history.Op) workload.Result {
	c := workload.Result{Checker: "nemesis"}
	done := 0
	var firstTerm uint64 // the term in which the current fault began
	for _, op := range history.Filter(ops, func(op *history.Op) bool { return op.Process == history.Nemesis && op.F != opCompare }) {
		if op.F == opCrash {
			addCrash(&c, op)
			continue
		}
		if op.F == opStart || r.Faults == nil {
			r.Faults = append(r.Faults, newOutcome(op))
			firstTerm = op.Value.Term
		}
		f := &r.Faults[len(r.Faults)-1]
		if f.Recovered = op.End; op.F != opRead && !f.Done {
			f.Healed = op.End
		}
		f.add(op)
		switch {
		case op.Type != history.OK:
			c.MarkUnknown("%s", op)
		case op.F == opRead:
			if done++; f.Problem == "" {
				f.Done, f.Availability.Terms = true, int(op.Value.Term-firstTerm)
			}
		}
	}
	c.Note = english.Plural(done, "fault", "")
	if done < len(t.Schedule) {
		c.MarkUnknown("the test ended after %d of %s", done, english.Plural(len(t.Schedule), "fault", ""))
	}
	return c
}

func addCrash(c *workload.Result, op *history.Op) {
	c.AddAnomaly("crash", []*history.Op{op}, "%s exited unexpectedly: see %s/%s", op.Member, op.Member, logFile)
}

// MeasureGaps computes the longest time without an acknowledged write during each fault (Gap) and
// outside of all faults (BaselineGap). The faults must have Begin and Recovered set.
func (r *Results) MeasureGaps(ops []*history.Op) {
	// end is the start of the last periodic probe write, after which no more writes are attempted.
	acks, end := []time.Duration{0}, time.Duration(0)
	for _, op := range ops {
		if op.Type == history.OK && op.Value.Wrote {
			acks = append(acks, op.End)
		}
		if op.Workload == workload.Probe {
			end = op.Begin
		}
	}
	acks = append(slices.DeleteFunc(acks, func(at time.Duration) bool { return at > end }), end)
	slices.Sort(acks)
	for i := 1; i < len(acks); i++ {
		from, to, calm := acks[i-1], acks[i], true
		for j := range r.Faults {
			if f := &r.Faults[j]; from < f.Recovered && to > f.Begin {
				f.Gap, calm = max(f.Gap, to-from), false
			}
		}
		if calm {
			r.BaselineGap = max(r.BaselineGap, to-from)
		}
	}
}
