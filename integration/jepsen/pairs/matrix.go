package pairs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

const (
	// runTimeout bounds one run, including the checks of a cluster that does not recover.
	runTimeout = 5 * time.Minute
	// timeFormat names the directories of a cell, so that they sort by age.
	timeFormat = "20060102T150405.000Z"
)

// limits bounds the checkers of one run.
var limits = jepsen.Limits{Time: time.Minute, Memory: 2 << 30}

// A Matrix runs cells and stores their results.
type Matrix struct {
	DV, Stock jepsen.Binary
	// Lab is the fingerprint of the program that Inside runs.
	Lab string
	// Flags holds the flags for the members. Only etcd-dv gets the --dv-* flags.
	Flags jepsen.Flags
	// Store is the directory below which the runs are kept.
	Store string
	// Resume reuses the latest rounds that the store has for the same cell, binaries and flags.
	Resume bool
	// Parallel is the number of cells that run at once, each with both systems. It must be positive.
	// Runs whose condition depends on the CPUs always run alone.
	Parallel int
	// Inside is a command that passes its additional argument to [jepsen.RunInNamespace].
	Inside []string
	// Progress receives a line for each round.
	Progress io.Writer

	mu sync.Mutex // guards Progress
}

// An Outcome holds the rounds of a cell and the verdict on them.
type Outcome struct {
	Cell
	Verdict Verdict
	Rounds  []Round
	// Dir holds the cell's runs, and Command runs the cell again.
	Dir, Command string
}

// Run runs each cell until it is decided. It returns an outcome for every cell even after an error.
func (m *Matrix) Run(ctx context.Context, cells []Cell) ([]Outcome, error) {
	outcomes := make([]Outcome, len(cells))
	var light, heavy []*Outcome
	for i, c := range cells {
		outcomes[i] = Outcome{Cell: c, Verdict: Undecided, Dir: m.dir(c), Command: m.command(c)}
		if c.condition().heavy {
			heavy = append(heavy, &outcomes[i])
		} else {
			light = append(light, &outcomes[i])
		}
	}

	if err := m.decideAll(ctx, light, m.Parallel); err != nil {
		return outcomes, err
	}
	return outcomes, m.decideAll(ctx, heavy, 1)
}

// dir returns the directory for a cell's rounds. Repeating a cell never overwrites earlier evidence.
func (m *Matrix) dir(c Cell) string {
	binaries := fmt.Sprintf("%.12s-%.12s-%.12s", m.DV.SHA256, m.Stock.SHA256, m.Lab)
	if len(m.Flags) > 0 {
		binaries += fmt.Sprintf("-%.6x", sha256.Sum256([]byte(m.Flags.String())))
	}
	parent := filepath.Join(m.Store, "pairs", binaries, fmt.Sprintf("%s_%s_%d", c.Condition, c.Event, c.Members))

	earlier, _ := os.ReadDir(parent) // The directory is missing if the cell has never run.
	if m.Resume && len(earlier) > 0 {
		return filepath.Join(parent, earlier[len(earlier)-1].Name())
	}
	return filepath.Join(parent, time.Now().UTC().Format(timeFormat))
}

func (m *Matrix) command(c Cell) string {
	command := fmt.Sprintf("raftdv-lab jepsen pairs --conditions=%s --events=%s --members=%d --dv=%q --stock=%q --store=%q",
		c.Condition, c.Event, c.Members, m.DV.Path, m.Stock.Path, m.Store)
	return command + m.Flags.Suffix()
}

func (m *Matrix) decideAll(ctx context.Context, outcomes []*Outcome, parallel int) error {
	cells, ctx := errgroup.WithContext(ctx)
	cells.SetLimit(parallel)
	for _, o := range outcomes {
		cells.Go(func() error { return m.decide(ctx, o) })
	}
	return cells.Wait()
}

func (m *Matrix) decide(ctx context.Context, o *Outcome) error {
	for o.Verdict == Undecided {
		number := len(o.Rounds) + 1
		round, err := m.round(ctx, o, number)
		if err != nil {
			return fmt.Errorf("%v: %w", o.Cell, err)
		}
		o.Rounds = append(o.Rounds, round)
		o.Verdict = Judge(o.Cell, o.Rounds)

		m.mu.Lock()
		fmt.Fprintf(m.Progress, "%v, round %d: %s\n", o.Cell, number, round.summary(o.Cell))
		m.mu.Unlock()
	}
	return nil
}

// round returns the round with the given number, and runs it unless the store has it.
func (m *Matrix) round(ctx context.Context, o *Outcome, number int) (Round, error) {
	runs, ctx := errgroup.WithContext(ctx)
	if o.condition().heavy {
		runs.SetLimit(1)
	}

	var round Round
	runs.Go(func() (err error) {
		round.DV, err = m.result(ctx, o, jepsen.DV, number)
		return err
	})
	runs.Go(func() (err error) {
		round.Stock, err = m.result(ctx, o, jepsen.Stock, number)
		return err
	})

	err := runs.Wait()
	return round, err
}

// result returns the result of one system in a round. If the store has none, it performs the run first.
func (m *Matrix) result(ctx context.Context, o *Outcome, transport string, round int) (*Result, error) {
	dir := filepath.Join(o.Dir, fmt.Sprintf("%d-%s", round, transport))
	result := new(Result)
	if jepsen.ReadJSON(filepath.Join(dir, resultFile), result) == nil {
		return result, nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	t := o.test(transport, uint64(round))
	t.SetFlags(m.Flags)
	t.Binaries = map[string]jepsen.Binary{jepsen.DV: m.DV, jepsen.Stock: m.Stock}
	t.Lab = m.Lab

	// The members would append to the logs of an interrupted run.
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o755), jepsen.WriteTest(dir, t)); err != nil {
		return nil, err
	}

	running, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	if err := jepsen.Run(running, dir, m.Inside, io.Discard); err != nil {
		if h, _ := os.Stat(filepath.Join(dir, jepsen.HistoryFile)); running.Err() != nil || (h != nil && h.Size() > 0) {
			return nil, err // The run has hung, or its history may show a violation.
		}

		// One cluster that does not start costs a round, and not the whole matrix.
		result.Checkers = []workload.Result{{Checker: "nemesis"}}
		result.Checkers[0].MarkUnknown("%v", err)
		return result, nil
	}
	checked, err := jepsen.Check(ctx, dir, limits)
	if err := errors.Join(err, t.CheckBinaries(), jepsen.ReadJSON(filepath.Join(dir, jepsen.PairFile), result)); err != nil {
		return nil, err
	}

	result.Checkers = checked.Results.Checkers
	result.Availability = checked.Results.Faults[0].Availability
	return result, jepsen.WriteJSON(filepath.Join(dir, resultFile), result)
}
