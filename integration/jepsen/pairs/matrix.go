package pairs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/jepsen"
)

const (
	// runTimeout bounds one run, including the checks of a cluster that does not recover.
	runTimeout = 5 * time.Minute
	// timeFormat names the directories of a cell, so that they sort by age.
	timeFormat = "20060102T150405.000Z"
)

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
	// Inside is a command that passes its additional argument to [RunInNamespace].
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
	dvDir := filepath.Join(o.Dir, fmt.Sprintf("%d-%s", number, jepsen.DV))
	stockDir := filepath.Join(o.Dir, fmt.Sprintf("%d-%s", number, jepsen.Stock))
	var round Round

	runs, ctx := errgroup.WithContext(ctx)
	if o.condition().heavy {
		runs.SetLimit(1)
	}
	spec := func(transport string, server jepsen.Binary) runSpec {
		return runSpec{
			Cell:    o.Cell,
			Binary:  server.Path,
			Stock:   m.Stock.Path,
			Seed:    uint64(number),
			Flags:   m.Flags.For(transport),
			Roaming: m.Flags.NeedRoaming(),
			PeerTLS: m.Flags.NeedPeerTLS(),
		}
	}
	runs.Go(func() (err error) {
		round.DV, err = m.result(ctx, dvDir, spec(jepsen.DV, m.DV))
		return err
	})
	runs.Go(func() (err error) {
		round.Stock, err = m.result(ctx, stockDir, spec(jepsen.Stock, m.Stock))
		return err
	})

	err := runs.Wait()
	return round, err
}

// result returns the result in dir. If there is none, it performs the run first.
func (m *Matrix) result(ctx context.Context, dir string, spec runSpec) (*Result, error) {
	result := new(Result)
	if jepsen.ReadJSON(filepath.Join(dir, resultFile), result) == nil {
		return result, nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	// The members would append to the logs of an interrupted run.
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	if err := jepsen.WriteJSON(filepath.Join(dir, specFile), spec); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	if err := jepsen.Run(ctx, dir, m.Inside, io.Discard); err != nil {
		return nil, err
	}
	return result, jepsen.ReadJSON(filepath.Join(dir, resultFile), result)
}
