package storm

import (
	"fmt"
	"time"
)

// A Spec is the specification of an experiment. Use Parse to create one.
type Spec struct {
	// Name is used in file names and titles. Claim is the hypothesis that the experiment tests.
	Name, Claim string
	// Cells lists the combinations of parameter values to test, in order and without the excluded
	// ones.
	Cells []Cell
	// Each parameter combination is run once with each seed from First to First+Seeds-1.
	First, Seeds uint64
	// WarmUp is the time before the fault and Duration the time after it. Both are simulated time,
	// or wall-clock time if Real is set.
	WarmUp, Duration time.Duration
	// Rate is the number of writes per second, and Size the size of each write in bytes.
	Rate, Size int
	// Baseline is the transport that others are compared with. It may be empty.
	Baseline string
	// Expect lists the conditions that the results must satisfy. They determine the exit status.
	Expect []Expectation

	// Real is set by ForReal if the experiment uses real processes instead of the simulator.
	Real bool

	// Text is the source of the specification, and File its file name.
	Text []byte
	File string
}

// Defaults and limits for the settings of a specification.
const (
	defaultSeeds    = 100
	maxSeeds        = 10_000_000
	defaultWarmUp   = 2 * time.Second
	defaultDuration = 5 * time.Second
	minDuration     = 100 * time.Millisecond
	maxDuration     = 10 * time.Minute
	defaultRate     = 100
	maxRate         = 10_000
	defaultSize     = 64
	maxSize         = 1 << 16
	maxCells        = 100_000
	maxExpect       = 1000
)

// Trials returns how many times the experiment is executed, which is once per parameter combination
// and seed.
func (s *Spec) Trials() uint64 { return uint64(len(s.Cells)) * s.Seeds }

// A Cell is one combination of experiment parameters. It has one value for each name that
// [Dimensions] returns, in the same order.
type Cell struct{ values []string }

// Value returns c's value for the named parameter.
func (c *Cell) Value(dimension string) string { return c.values[dimensionIndex(dimension)] }

// Values returns c's parameter values in the order of [Dimensions].
func (c *Cell) Values() []string { return c.values }

// String lists the transport and the parameters that differ from their defaults.
func (c *Cell) String() string {
	text := ""
	for i, v := range c.values {
		if v != dimensions[i].defaultValue || i == 0 {
			if text != "" {
				text += " "
			}
			text += fmt.Sprintf("%s=%s", dimensions[i].name, v)
		}
	}
	return text
}

// Dimensions returns the names of all experiment parameters, in the order of the columns of the
// results file.
func Dimensions() []string { return dimensionNames() }
