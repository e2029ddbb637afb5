package storm

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// A Spec is a parsed scenario file, which specifies an experiment. Use Parse to create one.
type Spec struct {
	// Name is used in file names and titles. Claim is the hypothesis that the experiment tests,
	// and may be empty.
	Name, Claim string
	// Cells lists the combinations of parameter values to test, in order and without the excluded
	// ones.
	Cells []Cell
	// Each parameter combination is run once with each seed from First to First+Seeds-1.
	First, Seeds uint64
	// WarmUp is the time before the timeline starts, and Duration is the length of the timeline.
	WarmUp, Duration time.Duration
	// Baseline is the transport that others are compared with.
	Baseline string
	// Expect lists the conditions that the results must satisfy. They determine the exit status.
	Expect []Expectation

	// Text is the source of the specification, and File its file name.
	Text []byte
	File string

	dimensions []dimension // the built-in ones, and then the variables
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
	maxDimensions   = 100
	maxSteps        = 100
	maxExpect       = 1000
)

// Trials returns how many times the experiment is executed, which is once per parameter combination
// and seed.
func (s *Spec) Trials() uint64 { return uint64(len(s.Cells)) * s.Seeds }

// values returns the distinct values of a dimension in the cells that match where, in the order in which
// the scenario lists them.
func (s *Spec) values(dimension string, where map[string]string) (all []string) {
	for i := range s.Cells {
		c := &s.Cells[i]
		if v := c.Value(dimension); c.Matches(where) && !slices.Contains(all, v) {
			all = append(all, v)
		}
	}
	return all
}

// Swept returns the dimensions that have several values in the cells that match where.
func (s *Spec) Swept(where map[string]string) []string {
	return slices.DeleteFunc(namesOf(s.dimensions), func(name string) bool { return len(s.values(name, where)) < 2 })
}

// A Cell is one combination of values, with one for each dimension of its Spec.
type Cell struct {
	// Timeline holds the steps of the preset and those of the scenario, with the cell's values in the
	// place of variables.
	Timeline timeline.Timeline
	// Distances holds the round-trip times between sites.
	Distances timeline.Distances
	// FirstLeader, if not empty, names the member that leads when the timeline starts.
	FirstLeader string
	// Priorities holds the leader priority of each member. It is nil if the scenario sets none, and for stock etcd.
	Priorities []int
	// Rate is the number of writes per second, and Size the size of each write in bytes.
	Rate int
	Size int

	dimensions []dimension
	values     []string
	baseline   int // index of the cell that differs only in having Spec.Baseline as its transport, or -1
}

// Value returns c's value in the named dimension, or "" if there is no such dimension.
func (c *Cell) Value(dimension string) string {
	i := indexOf(c.dimensions, dimension)
	if i < 0 {
		return ""
	}
	return c.values[i]
}

// String lists the transport and the other values that differ from their defaults.
func (c *Cell) String() string {
	names := []string{"transport"}
	for _, d := range c.dimensions {
		if d.name != "transport" && c.Value(d.name) != d.defaultValue {
			names = append(names, d.name)
		}
	}
	return c.describe(names)
}

// label is like Value, but returns the text for reports.
func (c *Cell) label(dimension string) string {
	return labelOf(c.dimensions, dimension, c.Value(dimension))
}

// describe lists the labels of c's values in the named dimensions.
func (c *Cell) describe(dimensions []string) string { return list(dimensions, c.label) }

func list(dimensions []string, valueOf func(dimension string) string) string {
	var all []string
	for _, name := range dimensions {
		all = append(all, name+"="+valueOf(name))
	}
	return strings.Join(all, " ")
}

// describeWithout lists c's values in all dimensions but one, in the order of their names.
func (c *Cell) describeWithout(dimension string) string {
	names := without(namesOf(c.dimensions), dimension)
	slices.Sort(names)
	return list(names, c.Value)
}

func without(names []string, omitted ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(omitted, name) })
}

// The following accessors ignore errors, because the parser has validated the values.

func (c *Cell) int(name string) int {
	n, _ := strconv.Atoi(c.Value(name))
	return n
}

func (c *Cell) float(name string) float64 {
	x, _ := strconv.ParseFloat(c.Value(name), 64)
	return x
}

func (c *Cell) bool(name string) bool { return c.Value(name) == "true" }

// time returns 0 for the value automatic.
func (c *Cell) time(name string) time.Duration {
	d, _ := time.ParseDuration(c.Value(name))
	return d
}

// lanFactor is the factor by which the transport stock-lan shortens raft's timers.
const lanFactor = 10

// raftTimers returns raft's heartbeat interval and election timeout.
func (c *Cell) raftTimers() (heartbeat, election time.Duration) {
	if transportOf(c.Value("transport")).LAN {
		return c.time("heartbeat") / lanFactor, c.time("election") / lanFactor
	}
	return c.time("heartbeat"), c.time("election")
}
