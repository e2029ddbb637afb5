package storm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/faulttable"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/dev/fingerprint"
)

// Replay simulates a trial again, and returns an error unless its result is the one stored in dir. If trace is
// set, it first prints the events.
func (s *Spec) Replay(w io.Writer, dir string, trial uint64, trace bool) error {
	stored, err := s.find(dir, Simulated, trial)
	if err != nil {
		return err
	}
	if real, _ := s.find(dir, Real, trial); stored == nil && real != nil {
		return fmt.Errorf("trial %d has run only on real processes: repeat it with --real", trial)
	}

	var events []event
	var record func(time.Duration, string)
	if trace {
		record = func(at time.Duration, what string) { events = append(events, event{at, what}) }
	}
	again, err := s.simulate(trial, record)
	if err != nil {
		return err
	}
	printEvents(w, events)
	s.printReplay(w, Simulated, &again, stored)
	if err := printFaults(w, "the replay", again.Faults); err != nil {
		return err
	}

	fmt.Fprintln(w)
	switch {
	case stored == nil:
		fmt.Fprintln(w, "no stored result for this simulation")
	case !slices.Equal(s.row(&again), s.row(stored)):
		return fmt.Errorf("the stored result differs from the result of the replay%s", otherBuild(dir))
	default:
		fmt.Fprintln(w, "matches the stored result")
	}
	return nil
}

// ReplayReal runs a trial again with a RealRunner, and prints its result and its faults beside those stored in dir.
// It returns an error if the trial fails for more than the lack of a leader.
func (s *Spec) ReplayReal(w io.Writer, dir string, trial uint64, runner Runner) error {
	stored, err := s.find(dir, Real, trial)
	if err != nil {
		return err
	}
	faults, err := readFaults(Real.faults(dir), trial)
	if err != nil {
		return err
	}
	again, err := runner.Try(trial)
	if err != nil {
		return err
	}

	s.printReplay(w, Real, &again, stored)
	err = errors.Join(printFaults(w, "the replay", again.Faults), printFaults(w, "the stored trial", faults[trial]))
	if err != nil {
		return err
	}
	fmt.Fprintln(w, "\nReal processes repeat the faults of a trial, but not its exact timing.")
	if again.aborted() {
		return fmt.Errorf("the trial has failed: %s", again.Failure)
	}
	return nil
}

// find returns the stored result of a trial, or nil.
func (s *Spec) find(dir string, side Side, trial uint64) (found *Result, err error) {
	err = s.each(side.results(dir), nil, func(r *Result) {
		if r.Trial == trial {
			found = r
		}
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return found, err
}

// otherBuild returns a clause that explains a differing result, if another build has run the trials in dir.
func otherBuild(dir string) string {
	meta, _ := ReadMeta(dir)
	if lab, _ := fingerprint.Self(); lab == meta.Lab {
		return ""
	}
	return ", because another build has run it: use that build of version " + meta.Version
}

// An event is a line of the simulator's trace.
type event struct {
	at   time.Duration
	what string
}

// printEvents counts time from the start of the timeline, as the scenario and the report do.
func printEvents(w io.Writer, events []event) {
	var start time.Duration
	if i := slices.IndexFunc(events, func(e event) bool { return e.what == "the timeline starts" }); i >= 0 {
		start = events[i].at
	}

	trace := simulate.TraceTo(w)
	for _, e := range events {
		trace(e.at-start, e.what)
	}
}

// printReplay prints a result beside the stored one, which may be nil.
func (s *Spec) printReplay(w io.Writer, side Side, again, stored *Result) {
	left := s.row(again)
	right := make([]string, len(left))
	if stored != nil {
		right = s.row(stored)
	}

	const format = "%-20s %-22s %s"
	fmt.Fprintf(w, format+"\n", side.String()+" trial", "replay", "stored")
	for i, name := range s.header() {
		fmt.Fprintln(w, strings.TrimSpace(fmt.Sprintf(format, name, left[i], right[i])))
	}
}

// printFaults prints the records of a trial, if it has any.
func printFaults(w io.Writer, of string, records []timeline.Record) error {
	if len(records) == 0 {
		return nil
	}
	fmt.Fprintf(w, "\nFaults of %s\n", of)
	return faulttable.Write(w, records)
}
