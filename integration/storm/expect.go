package storm

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
)

// An Expectation is a condition that the results of each cell must satisfy, such as "rounds.max <= 3".
type Expectation struct {
	Text   string
	Metric string
	Stat   string
	Op     string // <=, <, >=, >, =, !=
	// The right-hand side of the comparison is Value, plus Factor times the same statistic of the cell's
	// baseline.
	Value  float64
	Factor float64
	// Where restricts the expectation to cells with these values, keyed by dimension.
	Where map[string]string
}

var (
	expectForm   = regexp.MustCompile(`^([a-z_]+)\.([a-z0-9]+)\s*(<=|>=|!=|<|>|=)\s*(.+?)(?:\s+where\s+(.+))?$`)
	baselineForm = regexp.MustCompile(`^(?:(\S+?)\s*\*\s*)?baseline(?:\s*\+\s*(\S+))?$`)
	whereForm    = regexp.MustCompile(`^\s*(\w+)\s*=\s*(\S+|[^=]+?)\s*$`)
	conjunction  = regexp.MustCompile(`\s+and\s+|,`)
)

// expectHelp is appended to every syntax error.
const expectHelp = `write METRIC.STATISTIC <= VALUE, like "unavailable.p99 < 0.5 * baseline", ` +
	`"terms.p99 <= baseline + 3" or "rounds.max <= 3 where transport = dv and members = 5"`

// parseExpectation parses one expectation. The error lists all of its problems.
func (s *Spec) parseExpectation(text string) (Expectation, error) {
	text = strings.TrimSpace(text)
	parts := expectForm.FindStringSubmatch(text)
	if parts == nil {
		return Expectation{}, fmt.Errorf("invalid expectation %q: %s", text, expectHelp)
	}

	where, whereErr := s.ParseWhere(parts[5])
	e := Expectation{Text: text, Metric: parts[1], Stat: parts[2], Op: parts[3], Where: where}
	if err := errors.Join(checkStatistic(e.Metric, e.Stat), e.parseLimit(parts[4]), whereErr); err != nil {
		return e, err
	}

	cells := s.cellsOf(&e)
	if len(cells) == 0 {
		return e, errors.New("the expectation compares the baseline with itself: add another transport")
	}
	for _, i := range cells {
		if c := &s.Cells[i]; e.Factor != 0 && c.baseline < 0 {
			return e, fmt.Errorf("the cell %v has no baseline: run it with the transport %s too", c, s.Baseline)
		}
	}
	return e, nil
}

// parseLimit parses the right-hand side of the comparison.
func (e *Expectation) parseLimit(text string) (err error) {
	if parts := baselineForm.FindStringSubmatch(text); parts != nil {
		e.Factor, err = expectValue(cmp.Or(parts[1], "1"), false)
		if err != nil {
			return err
		}
		text = cmp.Or(parts[2], "0")
	}

	m := metricIndex(e.Metric)
	e.Value, err = expectValue(text, m >= 0 && metrics[m].isTime())
	return err
}

// cellsOf returns the indexes of the cells to which an expectation applies.
func (s *Spec) cellsOf(e *Expectation) (cells []int) {
	for i := range s.Cells {
		c := &s.Cells[i]
		isOwnBaseline := e.Factor != 0 && c.baseline == i
		if c.Matches(e.Where) && !isOwnBaseline {
			cells = append(cells, i)
		}
	}
	return cells
}

// ParseWhere parses a filter of the form "DIMENSION = VALUE and ...", which must match a cell. An empty
// filter matches all. The error lists all problems.
func (s *Spec) ParseWhere(text string) (map[string]string, error) {
	where := map[string]string{}
	if text == "" {
		return where, nil
	}

	var errs []error
	for _, condition := range conjunction.Split(text, -1) {
		errs = append(errs, s.addCondition(where, condition))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}

	if !slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Matches(where) }) {
		return nil, errors.New("the conditions match only cells that are excluded")
	}
	return where, nil
}

func (s *Spec) addCondition(where map[string]string, condition string) error {
	parts := whereForm.FindStringSubmatch(condition)
	if parts == nil {
		return fmt.Errorf(`invalid condition %q: write DIMENSION = VALUE, and join conditions with "and"`, condition)
	}

	name := parts[1]
	d := indexOf(s.dimensions, name)
	if d < 0 {
		return s.unknownDimension(name)
	}
	if _, twice := where[name]; twice {
		return fmt.Errorf("the dimension %s appears twice in the conditions, but can have only one value", name)
	}

	value, err := s.dimensions[d].parse(parts[2])
	if present := s.values(name, nil); err != nil || !slices.Contains(present, value) {
		return fmt.Errorf("no cell has %s = %s: use any of %s", name, parts[2], strings.Join(present, ", "))
	}
	where[name] = value
	return nil
}

func (s *Spec) unknownDimension(name string) error {
	return fmt.Errorf("unknown dimension %q: use any of %s", name, strings.Join(namesOf(s.dimensions), ", "))
}

func expectValue(text string, timed bool) (float64, error) {
	if x, err := strconv.ParseFloat(text, 64); err == nil && math.Abs(x) <= math.MaxFloat64 {
		return x, nil
	}

	t, err := time.ParseDuration(text)
	switch {
	case err == nil && timed:
		return measure.Millis(t), nil
	case err == nil:
		return 0, fmt.Errorf("value %q is a duration, but the comparison requires a number", text)
	default:
		return 0, fmt.Errorf("value %q is not a number: %s", text, expectHelp)
	}
}

// Matches reports whether c has all the parameter values in where.
func (c *Cell) Matches(where map[string]string) bool {
	for name, v := range where {
		if c.Value(name) != v {
			return false
		}
	}
	return true
}

// holds reports whether got and want satisfy e's operator. Two infinite values satisfy none.
func (e *Expectation) holds(got, want float64) bool {
	if math.IsInf(got, 0) && math.IsInf(want, 0) {
		return false
	}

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

// margin returns a number that is the smaller, the closer got comes to violating e or the more it does.
func (e *Expectation) margin(got, want float64) float64 {
	if math.IsInf(got, 0) && math.IsInf(want, 0) {
		return math.Inf(-1)
	}

	switch e.Op {
	case "<=", "<":
		return want - got
	case ">=", ">":
		return got - want
	case "=":
		return -math.Abs(got - want)
	default:
		return math.Abs(got - want)
	}
}
