package storm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"github.com/raftdv/dv/integration/rig/measure"
)

// A Comparison compares two runs of an experiment by pairing the results that have the same
// parameters and seed. If each run uses a single transport and the two differ, the transport is
// ignored when results are paired.
type Comparison struct {
	// A and B are the names of the runs, including the transports if those differ.
	A string `json:"a"`
	B string `json:"b"`
	// Pairs is the number of results that have a counterpart with the same parameters and seed in
	// the other run. OnlyA and OnlyB count the results of each run that have none.
	Pairs uint64 `json:"pairs"`
	OnlyA uint64 `json:"only_a"`
	OnlyB uint64 `json:"only_b"`
	// Pooled lists the dimensions whose values each effect combines.
	Pooled  []string `json:"pooled,omitempty"`
	Effects []Effect `json:"effects"`
}

// WriteJSON writes c as JSON. Missing values are null.
func (c *Comparison) WriteJSON(w io.Writer) error { return json.NewEncoder(w).Encode(c) }

// An Effect is the change in one metric from run A to run B. It covers the pairs of results that
// both include the metric.
type Effect struct {
	Metric string `json:"metric"`
	Unit   string `json:"unit"`
	Pairs  uint64 `json:"pairs"`
	// A and B are the metric's medians in the two runs.
	A measure.Interval `json:"a"`
	B measure.Interval `json:"b"`
	// Difference is the median of b-a. Ratio is the median of b/a over the pairs in which a is not
	// 0. The effect is not significant if the interval contains 0 or 1, respectively.
	Difference measure.Interval `json:"difference"`
	Ratio      measure.Interval `json:"ratio"`
	// More and Less count the pairs of results in which run B's value is greater or less than run
	// A's.
	More uint64 `json:"more"`
	Less uint64 `json:"less"`
	// NeverA and NeverB count the results of each run that never reached the metric's event. Their values are
	// infinite, and equal to each other.
	NeverA int `json:"never_a"`
	NeverB int `json:"never_b"`
}

// ErrFilter is returned by Compare if its filter is invalid.
var ErrFilter = errors.New("invalid filter")

// Compare compares one side of the runs in two directories, considering only the cells that match the
// filter. It holds the results of the first run in memory.
func Compare(dirA, dirB string, side Side, filter string) (*Comparison, error) {
	a, _, errA := Load(dirA)
	b, _, errB := Load(dirB)
	if err := errors.Join(errA, errB); err != nil {
		return nil, err
	}
	where, err := a.ParseWhere(filter)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrFilter, err)
	}

	c := &Comparison{A: a.Name, B: b.Name, Pooled: a.Swept(where)}
	transportA, transportB := a.only("transport"), b.only("transport")
	across := transportA != "" && transportB != "" && transportA != transportB
	if across {
		c.A, c.B = a.Name+", "+transportA, b.Name+", "+transportB
	}
	if c.A == c.B {
		c.A, c.B = filepath.Clean(dirA), filepath.Clean(dirB)
	}
	if a.WarmUp != b.WarmUp || a.Duration != b.Duration {
		return nil, fmt.Errorf("cannot compare %s and %s: different durations", dirA, dirB)
	}
	key := func(s *Spec, i uint64) string {
		cell, seed := s.trial(i)
		ignored := ""
		if across {
			ignored = "transport"
		}
		return fmt.Sprint(seed, cell.Rate, cell.Size, cell.describeWithout(ignored))
	}
	first := map[string]*Result{}
	err = a.each(side.results(dirA), where, func(r *Result) { first[key(a, r.Trial)] = r })
	if err != nil {
		return nil, err
	}
	pairs := make([]paired, len(metrics))
	err = b.each(side.results(dirB), where, func(r *Result) {
		k := key(b, r.Trial)
		partner, ok := first[k]
		if !ok {
			c.OnlyB++
			return
		}
		delete(first, k)
		c.Pairs++
		for i, m := range metrics {
			pairs[i].add(partner.value(side, m.name), r.value(side, m.name))
		}
	})
	if err != nil {
		return nil, err
	}
	c.OnlyA = uint64(len(first))
	if c.Pairs == 0 {
		return nil, fmt.Errorf("%s and %s have no results in common: "+
			"results are comparable only if they have the same seed, workload and parameters "+
			"(the transport may differ if each run uses only one)", dirA, dirB)
	}
	for m := range metrics {
		if p := &pairs[m]; len(p.difference) > 0 {
			c.Effects = append(c.Effects, Effect{
				metrics[m].name, metrics[m].unit, uint64(len(p.difference)), p.a.Median(), p.b.Median(),
				p.difference.Median(), p.ratio.Median(), p.more, p.less,
				len(p.a) - len(p.a.Finite()), len(p.b) - len(p.b.Finite()),
			})
		}
	}
	return c, nil
}

// paired accumulates the values of one metric in both runs.
type paired struct {
	a, b, difference, ratio measure.Values
	more, less              uint64
}

func (p *paired) add(a, b float64) {
	if math.IsNaN(a) || math.IsNaN(b) {
		return
	}
	p.a = append(p.a, a)
	p.b = append(p.b, b)

	if math.IsInf(a, 0) && math.IsInf(b, 0) {
		a, b = 1, 1 // Infinities have neither a difference nor a ratio.
	}
	p.difference = append(p.difference, b-a)
	if a != 0 {
		p.ratio = append(p.ratio, b/a)
	}
	switch {
	case b > a:
		p.more++
	case b < a:
		p.less++
	}
}

// only returns the value of a dimension that is not swept, or "" if it is.
func (s *Spec) only(dimension string) string {
	if all := s.values(dimension, nil); len(all) == 1 {
		return all[0]
	}
	return ""
}

// Write prints c as a human-readable table.
func (c *Comparison) Write(w io.Writer) error {
	fmt.Fprintf(w, "A: %s\nB: %s\n%d pairs of trials with the same cell and seed; %d trials of A and %d of B are unpaired\n\n",
		c.A, c.B, c.Pairs, c.OnlyA, c.OnlyB)
	if len(c.Pooled) > 0 {
		fmt.Fprintf(w, "The table combines all values of %s. Select one with --where.\n\n",
			strings.Join(c.Pooled, ", "))
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(t, "metric\tpairs\tA, median\tB, median\tB-A, median\tB/A, median\tB more\tB less\tA ∞\tB ∞\t\n")
	for _, e := range c.Effects {
		fmt.Fprintf(t, "%s (%s)\t%d\t%s\t%s\t%s\t%s\t%d\t%d\t%d\t%d\t\n",
			e.Metric, e.Unit, e.Pairs, measure.Format(e.A.Median), measure.Format(e.B.Median), e.Difference, e.Ratio,
			e.More, e.Less, e.NeverA, e.NeverB)
	}
	fmt.Fprintln(t, neverNote+"\n"+measure.IntervalNote)
	return t.Flush()
}
