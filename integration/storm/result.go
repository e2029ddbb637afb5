package storm

import (
	"encoding/csv"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// A Result holds the measurements of one trial, which is one execution of the experiment with one
// parameter combination and seed.
type Result struct {
	// Trial numbers the executions of the experiment. Execution i uses the parameter combination
	// Spec.Cells[i/Spec.Seeds] and the seed Spec.First + i%Spec.Seeds.
	Trial uint64
	// Values holds the metrics in the order of Metrics. A missing value is NaN.
	Values []float64
	// Failure describes in one line why the simulation failed. It is empty on success.
	Failure string
	// Faults holds the records of the trial's faults. They have their own file, so a stored result lacks them.
	Faults []timeline.Record
}

// noLeader is the failure of a trial at whose end the cluster has no leader.
const noLeader = "no leader at the end of the trial"

// stored returns the named metric as it was measured. Statistics use metric.value instead.
func (r *Result) stored(metric string) float64 { return r.Values[metricIndex(metric)] }

// aborted reports whether the trial violated an invariant, lost a write or could not be completed.
func (r *Result) aborted() bool { return r.Failure != "" && r.Failure != noLeader }

// newResult returns a result with the given values, keyed by metric. The other metrics are missing.
func newResult(trial uint64, failure string, values map[string]float64) Result {
	failure = strings.Join(strings.Fields(failure), " ")
	r := Result{Trial: trial, Failure: failure, Values: slices.Repeat([]float64{math.NaN()}, len(metrics))}
	for name, v := range values {
		r.Values[metricIndex(name)] = v
	}

	r.Values[metricIndex("failed")] = indicator(failure != "")
	return r
}

// indicator returns 1 for true and 0 for false.
func indicator(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// failed returns the result of a trial that produced no measurements.
func failed(trial uint64, why string) Result { return newResult(trial, why, nil) }

// optionalMillis converts a time to milliseconds. A negative time stands for a missing value.
func optionalMillis(d time.Duration) float64 {
	if d < 0 {
		return math.NaN()
	}
	return measure.Millis(d)
}

// trial returns the parameter combination and the seed of the experiment's ith simulation.
func (s *Spec) trial(i uint64) (c *Cell, seed uint64) {
	return &s.Cells[i/s.Seeds], s.First + i%s.Seeds
}

// header returns the header row of the results file.
func (s *Spec) header() []string {
	h := append([]string{"trial", "seed"}, namesOf(s.dimensions)...)
	h = append(h, Metrics()...)
	return append(h, "failure")
}

// row returns the CSV fields of a result. The seed and parameters could be derived from the
// simulation number, but are included for human readers and verified by parseRow.
func (s *Spec) row(r *Result) []string {
	c, seed := s.trial(r.Trial)
	row := append([]string{strconv.FormatUint(r.Trial, 10), strconv.FormatUint(seed, 10)}, c.values...)
	for _, v := range r.Values {
		text := ""
		if !math.IsNaN(v) {
			text = strconv.FormatFloat(v, 'g', -1, 64)
		}
		row = append(row, text)
	}
	return append(row, r.Failure)
}

// errRow indicates a line that is not a result of this specification.
var errRow = errors.New("result does not match the specification")

// parseRow parses and verifies a row of the results file.
func (s *Spec) parseRow(row []string) (r Result, err error) {
	first := 2 + len(s.dimensions)
	if len(row) != first+len(metrics)+1 {
		return r, fmt.Errorf("%w: %d columns, want %d", errRow, len(row), first+len(metrics)+1)
	}
	if r.Trial, err = strconv.ParseUint(row[0], 10, 64); err != nil || r.Trial >= s.Trials() {
		return r, fmt.Errorf("%w: invalid simulation number %q (the experiment has %d simulations)", errRow, row[0], s.Trials())
	}
	for i := range metrics {
		v := math.NaN()
		if text := row[first+i]; text != "" {
			if v, err = strconv.ParseFloat(text, 64); err != nil || math.IsNaN(v) {
				return r, fmt.Errorf("%w: metric %s has the non-numeric value %q", errRow, metrics[i].name, text)
			}
		}
		r.Values = append(r.Values, v)
	}
	r.Failure = row[len(row)-1]
	for i, want := range s.row(&r)[:first] {
		if row[i] != want {
			return r, fmt.Errorf("%w: simulation %d has %s %q, want %q", errRow, r.Trial, s.header()[i], row[i], want)
		}
	}
	return r, nil
}

// line encodes a row as CSV, including the newline.
func line(row []string) string {
	var b strings.Builder
	w := csv.NewWriter(&b)
	_ = w.Write(row) // writes to memory cannot fail
	w.Flush()
	return b.String()
}
