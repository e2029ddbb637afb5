package storm

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/simulate"
)

// A Side is what runs a trial.
type Side int

// These are the two sides.
const (
	Simulated Side = iota // the simulator
	Real                  // real processes on one machine, with emulated links
	sides
)

// String returns "simulated" or "real".
func (s Side) String() string {
	if s == Real {
		return "real"
	}
	return "simulated"
}

// MarshalText encodes the side as its String.
func (s Side) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// results returns the path of the side's results file in a run's directory.
func (s Side) results(dir string) string {
	if s == Real {
		return filepath.Join(dir, realResultsFile)
	}
	return filepath.Join(dir, resultsFile)
}

// faults returns the path of the side's file of faults in a run's directory.
func (s Side) faults(dir string) string {
	if s == Real {
		return filepath.Join(dir, realFaultsFile)
	}
	return filepath.Join(dir, faultsFile)
}

// A Selection is a part of a scenario's trials. The zero value selects all trials in the simulator.
type Selection struct {
	Side Side
	// Where selects the cells; see Spec.ParseWhere.
	Where map[string]string
	// Seeds, if not 0, selects only that many of each cell's seeds.
	Seeds uint64
}

func (s *Spec) selects(selection Selection, trial uint64) bool {
	c, seed := s.trial(trial)
	return seed-s.First < cmp.Or(selection.Seeds, s.Seeds) && c.Matches(selection.Where)
}

// SelectedCells returns the indexes of the selected cells.
func (s *Spec) SelectedCells(selection Selection) (cells []int) {
	for i := range s.Cells {
		if s.Cells[i].Matches(selection.Where) {
			cells = append(cells, i)
		}
	}
	return cells
}

// CheckSupported returns an error that names each fault and setting of the selected cells that the
// selected side cannot reproduce or measure.
func (s *Spec) CheckSupported(selection Selection) error {
	var reasons []string
	someSupported := false
	for _, i := range s.SelectedCells(selection) {
		if err := s.checkCell(selection.Side, &s.Cells[i]); err != nil {
			reasons = append(reasons, strings.Split(err.Error(), "\n")...)
		} else {
			someSupported = true
		}
	}
	if len(reasons) == 0 {
		return nil
	}

	slices.Sort(reasons)
	if someSupported {
		reasons = append(reasons, "select the other cells with --where")
	}
	return errors.New(strings.Join(slices.Compact(reasons), "\n"))
}

func (s *Spec) checkCell(side Side, c *Cell) error {
	if side == Simulated {
		return errors.Join(simulate.CheckSupported(c.Timeline), checkDelays(c.Timeline))
	}

	cfg, err := s.Processes(c)
	return errors.Join(err, cfg.CheckSupported(), checkDelays(c.Timeline))
}
