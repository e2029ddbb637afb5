package storm

import (
	"context"
	"slices"
	"strings"
	"testing"
)

// Each verdict must state whether its expectation holds, and name a simulation that violates it
// where possible.
func TestSummarizeEvaluatesExpectations(t *testing.T) {
	s, err := Parse("v.yaml", []byte(`
name: v
claim: x
matrix: {transport: [stock, dv], members: [3, 5]}
seeds: {count: 50}
baseline: stock
expect:
  - rounds.max <= 3 where transport = dv
  - rounds.max <= 8 where transport = stock
  - rounds.max <= 5 where transport = stock
  - unavailable.p50 <= 0.5 * baseline where transport = dv
  - unavailable.p50 <= 0.1 * baseline where transport = dv and members = 5
  - time_to_leader.p99 <= 1s
  - failed.sum = 0
`))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	try := func(i uint64) (r Result, err error) {
		c, seed := s.trial(i)
		r = failed(i, "")
		stock := c.Value("transport") == "stock"
		r.Values[metricIndex("rounds")] = 1 + float64(seed%3)
		r.Values[metricIndex("unavailable")] = 100 + float64(seed)
		r.Values[metricIndex("failed")] = 0
		if stock {
			r.Values[metricIndex("rounds")] = 3 + float64(seed%5)
			r.Values[metricIndex("unavailable")] *= 3
		}
		return r, nil
	}
	if err := s.Run(t.Context(), RunConfig{Dir: dir, New: func() (Runner, error) { return tryFunc(try), nil }}); err != nil {
		t.Fatal(err)
	}
	sum, partial, err := s.Summarize(dir)
	if err != nil || partial || sum.Trials != 200 || sum.Failed != 0 || sum.Holds() {
		t.Fatalf("%+v, %v, %v", sum, partial, err)
	}
	var got []string
	for _, v := range sum.Verdicts {
		got = append(got, v.String())
	}
	want := []string{
		"holds     rounds.max <= 3 where transport = dv: 3 of 100 trials in 2 cells",
		"holds     rounds.max <= 8 where transport = stock: 7 of 100 trials in 2 cells",
		"VIOLATED  rounds.max <= 5 where transport = stock: 7 of 100 trials in 2 cells; trial 3",
		"holds     unavailable.p50 <= 0.5 * baseline where transport = dv: 125.5 of 100 trials in 2 cells, compared with 188.2",
		"VIOLATED  unavailable.p50 <= 0.1 * baseline where transport = dv and members = 5: 125.5 of 50 trials in 1 cells, compared with 37.65",
		"VIOLATED  time_to_leader.p99 <= 1s: none of 0 trials in 4 cells",
		"holds     failed.sum = 0: 0 of 200 trials in 4 cells",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	short := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	slowly := func(i uint64) (Result, error) {
		if i > 7 {
			<-ctx.Done()
		}
		return try(i)
	}
	_ = s.Run(ctx, RunConfig{Dir: short, New: func() (Runner, error) { return tryFunc(slowly), nil }, Progress: func(p Progress) {
		if p.Done == 7 {
			cancel()
		}
	}})
	if sum, partial, err := s.Summarize(short); err != nil || !partial || sum.Trials < 7 || sum.Trials >= 200 {
		t.Errorf("Summarize() of an interrupted run = %+v, %v, %v; want a partial summary", sum, partial, err)
	}
}

type tryFunc func(uint64) (Result, error)

func (f tryFunc) Try(i uint64) (Result, error) { return f(i) }
func (f tryFunc) Close() error                 { return nil }
