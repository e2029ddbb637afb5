package measure

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
)

// InTurn measures each system with the given function, and does so trials times. It reverses the
// order of the systems in every other repetition, so that changes in background load affect them
// equally.
func InTurn[S any](trials int, systems []S, one func(trial int, system S) error) error {
	for i := range trials {
		order := slices.Clone(systems)
		if i%2 == 1 {
			slices.Reverse(order)
		}
		for _, system := range order {
			if err := one(i, system); err != nil {
				return fmt.Errorf("repetition %d of the measurement of %v: %w", i+1, system, err)
			}
		}
	}
	return nil
}

// A Run holds the callbacks and the time estimate for a series of comparisons.
type Run struct {
	// Progress receives progress messages.
	Progress func(format string, args ...any)
	// Estimate is the approximate total running time, or 0 if unknown.
	Estimate time.Duration
	// Report is called for each result as soon as it is known.
	Report func(Result)
}

// Each runs the given function for every combination of benchmark parameters in cells, and reports
// the results. It continues after a failure, and returns all errors. A combination that fails with
// guard.ErrUnavailable is reported as skipped.
func Each[C any](ctx context.Context, r Run, cells []C, one func(C) ([]Result, error)) error {
	var errs []error
	begin := time.Now()
	for i, cell := range cells {
		left := r.Estimate
		if i > 0 {
			left = time.Since(begin) / time.Duration(i) * time.Duration(len(cells)-i)
		}
		about := ""
		if left > 0 {
			about = fmt.Sprintf("; about %v left", left.Round(time.Second))
		}
		r.Progress("%d/%d: %v%s", i+1, len(cells), cell, about)
		results, err := one(cell)
		if errors.Is(err, guard.ErrUnavailable) {
			results, err = []Result{{Name: fmt.Sprint(cell), Skipped: err.Error(), Origin: Here()}}, nil
		}
		for _, result := range results {
			r.Report(result)
		}
		if ctx.Err() != nil {
			return errors.Join(append(errs, err, context.Cause(ctx))...)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%v: %w", cell, err))
			r.Progress("FAILED: %v: %v", cell, err)
		}
	}
	return errors.Join(errs...)
}

// Progress returns a function that writes messages to w, prefixed with the elapsed time. The
// function is safe for concurrent use.
func Progress(w io.Writer) func(format string, args ...any) {
	var mu sync.Mutex
	begin := time.Now()
	return func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(w, "[%4.0fs] %s\n", time.Since(begin).Seconds(), strings.TrimSpace(fmt.Sprintf(format, args...)))
	}
}
