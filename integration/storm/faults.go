package storm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/raftdv/dv/integration/rig/journal"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// These files have a line of JSON for each trial that has a timeline. It is written before the trial's result, so a
// trial that has been killed in between appears again, and its last line counts. Runs of early releases lack them.
const (
	faultsFile     = "faults.jsonl"
	realFaultsFile = "real-faults.jsonl"
)

// trialFaults is a line of such a file.
type trialFaults struct {
	Trial  uint64            `json:"trial"`
	Faults []timeline.Record `json:"faults"`
}

// hasFaults reports whether any cell has a timeline.
func (s *Spec) hasFaults() bool {
	return slices.ContainsFunc(s.Cells, func(c Cell) bool { return len(c.Timeline) > 0 })
}

// openFaults opens a file of faults for appending. It returns nil, which discards all lines, if the scenario has none.
func (s *Spec) openFaults(path string) (*journal.Journal, error) {
	if !s.hasFaults() {
		return nil, nil
	}
	accept := func([]byte) error { return nil }
	return journal.OpenLines(path, nil, accept, accept)
}

// eachFaults calls f for every line of a file of faults, which need not exist.
func eachFaults(path string, f func(trialFaults)) error {
	in, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer in.Close()

	visit := func(text []byte) error {
		var line trialFaults
		if err := json.Unmarshal(text, &line); err != nil {
			return fmt.Errorf("%s is damaged: %w: restore it, or run the trials again in another directory", path, err)
		}
		f(line)
		return nil
	}
	_, err = journal.Read(in, visit, visit)
	return err
}

// readFaults returns the records of those of the given trials that have any.
func readFaults(path string, trials ...uint64) (map[uint64][]timeline.Record, error) {
	found := map[uint64][]timeline.Record{}
	err := eachFaults(path, func(line trialFaults) {
		if slices.Contains(trials, line.Trial) {
			found[line.Trial] = line.Faults
		}
	})
	return found, err
}

// mergeFaults appends the simulated faults of the shards to those in dir.
func (s *Spec) mergeFaults(dir string, shards []string) error {
	whole, err := s.openFaults(Simulated.faults(dir))
	if err != nil {
		return err
	}

	var errs []error
	var addErr error // The journal repeats its first error.
	for _, shard := range shards {
		errs = append(errs, eachFaults(Simulated.faults(shard), func(line trialFaults) { addErr = whole.Add(line) }))
	}
	return errors.Join(append(errs, addErr, whole.Close())...)
}

// readVain returns the result of vainFault for each trial that has one.
func readVain(path string) (map[uint64]*timeline.Record, error) {
	vain := map[uint64]*timeline.Record{}
	err := eachFaults(path, func(line trialFaults) {
		delete(vain, line.Trial)
		if r := vainFault(line.Faults); r != nil {
			vain[line.Trial] = r
		}
	})
	return vain, err
}

// vainFault returns the first fault that had no effect or was never injected, or nil. A step that only lacked a target
// for some of its repetitions does not count, because its own earlier injections may have cost the cluster its leader.
func vainFault(records []timeline.Record) *timeline.Record {
	for i, r := range records {
		wasInjected := func(other timeline.Record) bool { return other.Fault == r.Fault }
		switch r.Failure() {
		case timeline.NoEffect:
			return &r
		case timeline.NotInjected:
			if !slices.ContainsFunc(records[:i], wasInjected) {
				return &r
			}
		default:
		}
	}
	return nil
}
