package groupsim

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/core/multiraft"
)

// Config describes one run.
type Config struct {
	// Seed determines the entire run.
	Seed uint64
	// Trace, if not nil, receives a timeline of phases, faults and leader changes.
	Trace io.Writer
	// TraceGroup, if not zero, restricts the timeline to one group and adds that group's requests,
	// its writes and raft's log.
	TraceGroup multiraft.ID

	faults []faultKind // the faults to choose from; nil means all, and empty ends the run after the failover
	// failedNominees, if not zero, replaces the run with one election in which that many nominees fail.
	failedNominees int
	bug            programBug // a bug to plant in the program around the core
}

// A programBug is a bug in the simulated program, which tests use as a negative control.
type programBug int

const (
	splitBrain    programBug = iota + 1 // hosts 1 and 2 each believe that they are the only voter
	forgetEntries                       // a restart loses synced entries that are not known to be committed
	alterEntry                          // a host stores an entry with different data
	alterSnapshot                       // a snapshot holds the wrong state
	readLocally                         // a read is answered from the local state
	keepBusy                            // a host keeps sending requests when it should be idle
	favorHost                           // after a failover, one host takes over the leadership of all its groups
)

// A Failure is a violated invariant. It ends the run.
type Failure struct {
	Check   string        // the name of the checker
	At      time.Duration // virtual time
	Group   multiraft.ID  // zero if the failure does not concern one group
	Message string
}

// A Report is the result of one run.
type Report struct {
	Seed      uint64
	Hash      uint64 // covers every network event, every frame's content and every applied entry
	Simulated time.Duration
	Counts    Counts
	Failure   *Failure // nil if all checks passed
}

// Replay returns the command that repeats the run with a timeline.
func (r *Report) Replay() string {
	s := fmt.Sprintf("raftdv-lab sim groups --seed %d --trace", r.Seed)
	if r.Failure != nil && r.Failure.Group != 0 {
		s += fmt.Sprintf(" --group %d", r.Failure.Group)
	}
	return s
}

// String describes the outcome, and for a failed run how to replay it.
func (r *Report) String() string {
	f := r.Failure
	if f == nil {
		return fmt.Sprintf("seed %d passed", r.Seed)
	}
	return fmt.Sprintf("seed %d FAILED at %v: %s: %s\n  replay with: %s", r.Seed, f.At, f.Check, f.Message, r.Replay())
}

// Counts records how often each kind of event occurred.
type Counts map[string]int

// Add adds the counts of other to c.
func (c Counts) Add(other Counts) {
	for name, n := range other {
		c[name] += n
	}
}

// Write prints one line for each kind of event, sorted by name.
func (c Counts) Write(w io.Writer) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		fmt.Fprintf(w, "%10d  %s\n", c[name], name)
	}
}

// RunMany runs n consecutive seeds, beginning with cfg.Seed, on the given number of goroutines. It
// calls done with each report, one call at a time and in no particular order. If ctx is canceled,
// RunMany finishes the runs that have begun and returns the context's error.
func RunMany(ctx context.Context, cfg Config, n, workers int, done func(*Report)) error {
	var (
		next atomic.Int64
		mu   sync.Mutex // serializes done
		wg   sync.WaitGroup
	)
	for range workers {
		wg.Go(func() {
			for ctx.Err() == nil {
				i := next.Add(1) - 1
				if i >= int64(n) {
					return
				}

				one := cfg
				one.Seed += uint64(i)
				r := Run(one)

				mu.Lock()
				done(r)
				mu.Unlock()
			}
		})
	}

	wg.Wait()
	return ctx.Err()
}
