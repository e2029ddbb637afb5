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
	"time"

	"github.com/dustin/go-humanize"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

// memoryPollInterval is how often the checkers' memory is looked at.
const memoryPollInterval = 20 * time.Millisecond

// Limits bound the checkers of one test together. What they have not decided by then is unknown.
type Limits struct {
	Time time.Duration
	// Memory is the heap of the process in bytes, with the history.
	Memory uint64
}

// Results are what a history shows. Durations in its JSON are nanoseconds.
type Results struct {
	Verdict workload.Verdict `json:"verdict"`
	// Complete: the test came as far as its final reads.
	Complete bool `json:"complete"`
	// Ops counts the operations of clients by how they ended.
	Ops      map[history.Type]int `json:"ops"`
	Checkers []workload.Result    `json:"checkers"`
	Faults   []Outcome            `json:"faults"`
	// BaselineGap is the longest time without a write while there was no fault.
	BaselineGap time.Duration `json:"baseline_gap"`
}

// An Outcome is what came of a fault.
type Outcome struct {
	Fault string `json:"fault"`
	// Index is that of its first operation in the history.
	Index int `json:"index"`
	// Begin is when the nemesis began to make it, Healed when it had undone it, and Recovered when every member had answered a read.
	Begin     time.Duration `json:"begin"`
	Healed    time.Duration `json:"healed"`
	Recovered time.Duration `json:"recovered"`
	// Observed is how the nemesis knows that it has acted.
	Observed []string `json:"observed"`
	// Gap is the longest time between two acknowledged writes, of clients or probes, that reaches into the fault.
	Gap time.Duration `json:"gap"`
	// Done reports that the fault was seen to act, was healed, and was followed by a read through every member.
	Done bool `json:"done"`
	// Availability has requests and sessions only if Test.Availability is set.
	Availability Availability `json:"availability"`
}

func (o *Outcome) measured() bool { return o.Done && o.Availability.Sessions > 0 }

// fromWorkload reports whether a client of one of the test's workloads made op.
func fromWorkload(op *history.Op) bool {
	return op.Process != history.Nemesis && op.Workload != workload.Probe && op.Workload != workload.Availability
}

// Check checks the history in the folder of a test, and writes results and report there. A history that breaks off is
// checked as far as it goes.
func Check(ctx context.Context, dir string, limits Limits) (Entry, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Entry{}, err
	}
	e := Entry{Dir: dir}
	if e.Test, err = ReadTest(dir); err != nil {
		return e, err
	}
	file, err := os.Open(filepath.Join(dir, historyFile))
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
	return e, errors.Join(writeJSON(filepath.Join(dir, resultsFile), e.Results), writeReport(e, ops))
}

// limitedReader ends with its context. The checkers then say why.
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

// apply returns a context that ends at a limit.
func (l Limits) apply(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	begin, heap := time.Now(), []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	look := func() {
		switch metrics.Read(heap); {
		case time.Since(begin) >= l.Time:
			cancel(fmt.Errorf("not decided within %v: check again with a larger --check-time", l.Time))
		case heap[0].Value.Uint64() > l.Memory:
			cancel(fmt.Errorf("not decided within %s: check again with a larger --check-memory", humanize.IBytes(l.Memory)))
		}
	}
	look()
	go func() {
		for sleep(ctx.Done(), memoryPollInterval) {
			look()
		}
	}()
	return ctx, func() { cancel(nil) }
}

func analyze(ctx context.Context, t *Test, ops []*history.Op) *Results {
	r := &Results{Ops: map[history.Type]int{}}
	for _, op := range ops {
		if r.Complete = r.Complete || op.Final; fromWorkload(op) {
			r.Ops[op.Type]++
		}
	}
	r.Checkers = append(workload.Check(ctx, t.Config, ops), checkReplicas(ops), r.checkNemesis(t, ops))
	for _, c := range r.Checkers {
		r.Verdict = max(r.Verdict, c.Verdict)
	}
	r.MeasureGaps(ops)
	r.measureAvailability(ops)
	return r
}

// checkNemesis: no member ends by itself. And the test says nothing unless every fault was seen, healed, and followed by a read
// through every member.
func (r *Results) checkNemesis(t *Test, ops []*history.Op) workload.Result {
	c := workload.Result{Checker: "nemesis"}
	done, sound := 0, true // sound: every operation of the present fault was ok
	var firstTerm uint64   // of the present fault
	for _, op := range history.Filter(ops, func(op *history.Op) bool { return op.Process == history.Nemesis && op.F != opCompare }) {
		if op.F == opCrash {
			c.AddAnomaly("crash", []*history.Op{op}, "%s has ended by itself: see %s/%s", op.Member, op.Member, logFile)
			continue
		}
		if op.F == opStart || r.Faults == nil {
			r.Faults = append(r.Faults, Outcome{Fault: op.Value.Fault, Index: op.Index, Begin: op.Begin})
			firstTerm, sound = op.Value.Term, true
		}
		f := &r.Faults[len(r.Faults)-1]
		if f.Recovered = op.End; op.F != opRead && !f.Done {
			f.Healed = op.End
		}
		switch {
		case op.Type != history.OK:
			sound = false
			c.MarkUnknown("%s", op)
		case op.F == opRead:
			if done++; sound {
				f.Done, f.Availability.Terms = true, int(op.Value.Term-firstTerm)
			}
		case op.Value.Observed != "":
			f.Observed = append(f.Observed, op.Value.Observed)
		}
	}
	if c.Note = fmt.Sprintf("%d faults", done); done < len(t.Schedule) {
		c.MarkUnknown("the test ended after %d of %d faults", done, len(t.Schedule))
	}
	return c
}

// MeasureGaps sets Calm and the Gap of each fault. The faults must have Begin and Recovered set.
func (r *Results) MeasureGaps(ops []*history.Op) {
	acks, end := []time.Duration{0}, time.Duration(0) // end: nobody tries to write any more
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
