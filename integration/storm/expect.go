package storm

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
)

// A metric is a quantity that is measured in each simulation of an experiment.
type metric struct {
	name, about string
	unit        string // unit of the values in results
	time        bool   // in milliseconds; expectations may use durations
}

// metrics lists all metrics, in the order of the columns of the results file.
var metrics = []metric{
	{name: "rounds", about: "highest number of campaigns in one election whose vote requests were delivered", unit: "rounds"},
	{name: "campaigns", about: "highest number of campaigns in one election, whether or not their vote requests were delivered", unit: "campaigns"},
	{name: "elections", about: "elections that produced a leader", unit: "elections"},
	{name: "terms", about: "increase of the term", unit: "terms"},
	{name: "split_votes", about: "rounds that did not produce a leader", unit: "rounds"},
	{name: "time_to_leader", about: "time from the fault to the next leader; absent if there was no election", unit: "ms", time: true},
	{name: "unavailable", about: "longest time without an acknowledged write", unit: "ms", time: true},
	{name: "ops", about: "acknowledged writes per second", unit: "1/s"},
	{name: "messages_per_op", about: "raft messages per acknowledged write", unit: "messages"},
	{name: "bytes_per_op", about: "network bytes per acknowledged write: frames, rows and acknowledgements, excluding packet headers", unit: "B"},
	{name: "failed", about: "1 if the trial violated an invariant or ended without a leader, otherwise 0. Checks that need an idle cluster run only in raftdv-lab sim", unit: "trials"},
}

func metricNames() (names []string) {
	for i := range metrics {
		names = append(names, metrics[i].name)
	}
	return names
}

func metricIndex(name string) int {
	return slices.IndexFunc(metrics, func(m metric) bool { return m.name == name })
}

// An Expectation is a condition that the results of an experiment must satisfy, such as "rounds.max
// <= 3".
type Expectation struct {
	Text   string
	Metric string
	Stat   string
	Op     string // <=, <, >=, >, =, !=
	// Value is the right-hand side of the comparison. If OfBaseline is set, Value is a factor by
	// which the same statistic of the baseline transport is multiplied.
	Value      float64
	OfBaseline bool
	// Where restricts the expectation to results with these parameter values, keyed by parameter
	// name.
	Where map[string]string
}

var (
	expectForm = regexp.MustCompile(`^\s*([a-z_]+)\.([a-z0-9]+)\s*(<=|>=|!=|<|>|=)\s*([^\s*]+)(\s*\*\s*baseline)?(?:\s+where\s+(.+))?\s*$`)
	whereForm  = regexp.MustCompile(`^\s*([a-z]+)\s*=\s*(\S+)\s*$`)
)

// expectHelp is appended to every syntax error.
const expectHelp = `write METRIC.STATISTIC <= VALUE, like "rounds.max <= 3", "unavailable.p99 < 0.5 * baseline" or "rounds.max <= 3 where transport = dv and members = 5"`

// parseExpectation parses one expectation. The error lists all of its problems.
func parseExpectation(text string) (e Expectation, err error) {
	e = Expectation{Text: strings.TrimSpace(text), Where: map[string]string{}}
	parts := expectForm.FindStringSubmatch(text)
	if parts == nil {
		return e, fmt.Errorf("invalid expectation %q: %s", text, expectHelp)
	}
	e.Metric, e.Stat, e.Op, e.OfBaseline = parts[1], parts[2], parts[3], parts[5] != ""
	var errs []error
	m := metricIndex(e.Metric)
	if m < 0 {
		errs = append(errs, fmt.Errorf("unknown metric %q: use any of %s", e.Metric, strings.Join(metricNames(), ", ")))
	}
	if !slices.Contains(measure.Statistics, e.Stat) {
		errs = append(errs, fmt.Errorf("unknown statistic %q: use any of %s", e.Stat, strings.Join(measure.Statistics, ", ")))
	}
	if e.Value, err = expectValue(parts[4], m >= 0 && metrics[m].time && !e.OfBaseline); err != nil {
		errs = append(errs, err)
	}
	if parts[6] != "" {
		where, err := ParseWhere(parts[6])
		e.Where, errs = where, append(errs, err)
	}
	return e, errors.Join(errs...)
}

// ParseWhere parses a filter on experiment parameters, of the form "DIMENSION = VALUE and ...". The
// error lists all problems.
func ParseWhere(text string) (where map[string]string, err error) {
	var errs []error
	where = map[string]string{}
	for _, w := range regexp.MustCompile(`\s+and\s+`).Split(text, -1) {
		f := whereForm.FindStringSubmatch(w)
		if f == nil {
			errs = append(errs, fmt.Errorf("invalid condition %q: write DIMENSION = VALUE, and join several conditions with \"and\"", w))
			continue
		}
		d := dimensionIndex(f[1])
		if d < 0 {
			errs = append(errs, fmt.Errorf("unknown dimension %q: use any of %s", f[1], strings.Join(dimensionNames(), ", ")))
			continue
		}
		v, err := dimensions[d].parse(f[2])
		if err != nil {
			errs = append(errs, err)
		} else if _, twice := where[f[1]]; twice {
			errs = append(errs, fmt.Errorf("parameter %q appears twice in the condition, but can have only one value", f[1]))
		}
		where[f[1]] = v
	}
	return where, errors.Join(errs...)
}

func expectValue(text string, timed bool) (float64, error) {
	if x, err := strconv.ParseFloat(text, 64); err == nil {
		return x, nil
	}
	t, err := time.ParseDuration(text)
	switch {
	case err == nil && timed:
		return float64(t) / float64(time.Millisecond), nil
	case err == nil:
		return 0, fmt.Errorf("value %q is a duration, but the comparison requires a number", text)
	default:
		return 0, fmt.Errorf("value %q is not a number", text)
	}
}

// matches reports whether e applies to the parameter combination c.
func (e *Expectation) matches(c *Cell) bool { return c.Matches(e.Where) }

// Matches reports whether c has all the parameter values in where.
func (c *Cell) Matches(where map[string]string) bool {
	for name, v := range where {
		if c.Value(name) != v {
			return false
		}
	}
	return true
}

// holds reports whether got and want satisfy e's operator.
func (e *Expectation) holds(got, want float64) bool {
	switch e.Op {
	case "<=":
		return got <= want
	case "<":
		return got < want
	case ">=":
		return got >= want
	case ">":
		return got > want
	case "=":
		return got == want
	default:
		return got != want
	}
}
