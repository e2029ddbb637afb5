package storm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
)

// A Runner runs an experiment's trials one at a time. A trial is one execution with one parameter
// combination and seed. A Runner is not safe for concurrent use, so each worker has its own.
type Runner interface {
	// Try executes the experiment once, with one parameter combination and seed. An error means
	// that the Runner is broken, not that the cluster under test failed. The execution is then
	// retried once on a new Runner, unless the error is ErrUnavailable.
	Try(trial uint64) (Result, error)
	Close() error
}

// RunConfig configures Spec.Run.
type RunConfig struct {
	// Dir is an existing directory for the results. An interrupted run in it is resumed.
	Dir string
	// Selection selects the side, the cells and the seeds. The default is all trials in the simulator.
	Selection
	// Shard selects the part of the experiment to run. The default is all of it.
	Shard Shard
	// Jobs is the number of simulations that run concurrently. The default is 1.
	Jobs int
	// New creates a Runner.
	New func() (Runner, error)
	// Progress, if not nil, is called after each simulation. Calls are serialized.
	Progress func(Progress)
}

// Progress describes the progress of a run.
type Progress struct {
	// Done is the number of simulations with results, out of Total. Before counts those of earlier
	// invocations, and Failed the failures among all.
	Done, Total, Before, Failed uint64
	// Elapsed is the duration of this invocation. Left is the estimated remaining time, or zero if
	// unknown.
	Elapsed, Left time.Duration
}

// maxJobs is the maximum of RunConfig.Jobs. Each job is a process.
const maxJobs = 1024

// ErrUnavailable is returned if this machine cannot run the experiment at all.
var ErrUnavailable = errors.New("the experiment cannot be run on this machine")

// ErrInterrupted is returned if the context is canceled before the run completes. Finished results
// are kept.
var ErrInterrupted = errors.New("interrupted")

// Validate returns an error that lists all invalid fields of c.
func (c *RunConfig) Validate() error {
	var errs []error
	if i, err := os.Stat(c.Dir); err != nil || !i.IsDir() {
		errs = append(errs, fmt.Errorf("%q is not a directory", c.Dir))
	}
	if c.Jobs < 0 || c.Jobs > maxJobs {
		errs = append(errs, fmt.Errorf("cannot run %d jobs: use 1 to %d", c.Jobs, maxJobs))
	}
	if h := c.Shard; h != (Shard{}) && (h.N < 1 || h.I < 1 || h.I > h.N) {
		errs = append(errs, fmt.Errorf("invalid shard %d/%d: use 1/%[2]d to %[2]d/%[2]d", h.I, max(h.N, 1)))
	}
	return errors.Join(errs...)
}

// Run runs the simulations that have no results yet. If ctx is canceled, Run waits for those in
// progress. The first new result removes the directory's report, which it outdates.
func (s *Spec) Run(ctx context.Context, cfg RunConfig) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	cfg.Jobs = cmp.Or(cfg.Jobs, 1)
	cfg.Shard = cmp.Or(cfg.Shard, Shard{1, 1})

	unlock, err := lock(cfg.Dir)
	if err != nil {
		return err
	}
	defer unlock()
	st, err := openStore(s, cfg.Shard, cfg.Side, cfg.Dir)
	if err != nil {
		return err
	}
	r := &running{ctx: ctx, cfg: cfg, st: st, begun: time.Now(), cursor: cfg.Shard.next(0)}
	for trial := r.cursor; trial < s.Trials(); trial = cfg.Shard.next(trial + 1) {
		if !s.selects(cfg.Selection, trial) {
			continue
		}
		r.progress.Total++
		if st.done(trial) {
			r.progress.Before++
		}
		if st.failed[trial] {
			r.progress.Failed++
		}
	}
	r.progress.Done = r.progress.Before
	var wg sync.WaitGroup
	for range cfg.Jobs {
		wg.Go(r.work)
	}
	wg.Wait()
	err = errors.Join(r.err, st.close())
	if err == nil && r.progress.Done < r.progress.Total {
		err = fmt.Errorf("%w: %w", ErrInterrupted, context.Cause(ctx))
	}
	return err
}

// running is the state that the workers of a run share.
type running struct {
	ctx   context.Context
	cfg   RunConfig
	begun time.Time

	mu       sync.Mutex // guards the fields below
	st       *store
	cursor   uint64 // all simulations with lower numbers have been assigned to a worker
	err      error  // stops the run if not nil
	progress Progress
}

// take returns the number of the next simulation to run, or false if there is none.
func (r *running) take() (trial uint64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.err == nil && r.ctx.Err() == nil && r.cursor < r.st.spec.Trials() {
		trial, r.cursor = r.cursor, r.cfg.Shard.next(r.cursor+1)
		if r.st.spec.selects(r.cfg.Selection, trial) && !r.st.done(trial) {
			return trial, true
		}
	}
	return 0, false
}

// put stores a result.
func (r *running) put(res *Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.st.added {
		// If this process is killed, no report may remain that lacks its results.
		r.err = errors.Join(r.err, removeReport(r.cfg.Dir))
	}
	r.err = errors.Join(r.err, r.st.add(res))

	p := &r.progress
	p.Done++
	if res.Failure != "" {
		p.Failed++
	}
	p.Elapsed = time.Since(r.begun)
	p.Left = time.Duration(float64(p.Elapsed) / float64(p.Done-p.Before) * float64(p.Total-p.Done))
	if r.cfg.Progress != nil {
		r.cfg.Progress(*p)
	}
}

func (r *running) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = errors.Join(r.err, err)
}

// work runs simulations until none are left.
func (r *running) work() {
	var runner Runner
	defer func() {
		if runner != nil {
			if err := runner.Close(); err != nil {
				r.fail(err)
			}
		}
	}()
	for {
		i, ok := r.take()
		if !ok {
			return
		}
		var res Result
		var err error
		for range 2 {
			if runner == nil {
				if runner, err = r.cfg.New(); err != nil {
					r.fail(err)
					return
				}
			}
			if res, err = runner.Try(i); err == nil {
				break
			}
			_ = runner.Close() // err is more informative than the error from Close
			runner = nil
			if r.ctx.Err() != nil {
				return // the error was caused by the cancellation
			}
			if errors.Is(err, ErrUnavailable) {
				r.fail(err)
				return
			}
		}
		if err != nil {
			res = failed(i, err.Error())
		}
		res.Trial = i
		r.put(&res)
	}
}
