package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

// results gives the templates access to the saved results of a commit.
type results struct{ Commit string }

// read returns the named step's file with the given extension.
func (r results) read(name, extension string) ([]byte, error) {
	for _, s := range steps {
		if s.name == name {
			return os.ReadFile(s.path(filepath.Join(resultsDir, r.Commit)) + extension)
		}
	}
	return nil, fmt.Errorf("there is no step %q", name)
}

// A comparison is a line of a benchmark's output.
type comparison struct{ measure.Result }

// parseComparisons fails unless there are comparisons, and all of them were measured.
func parseComparisons(out []byte) (all []comparison, err error) {
	for line := range bytes.Lines(out) {
		var c comparison
		if err := json.Unmarshal(line, &c); err != nil {
			return nil, err
		}
		if c.Skipped != "" || c.Pairs == 0 {
			return nil, fmt.Errorf("%s was not measured: %s", c.Name, c.Skipped)
		}
		all = append(all, c)
	}

	if len(all) == 0 {
		return nil, errors.New("the benchmark has printed no result")
	}
	return all, nil
}

// All returns the comparisons of a step.
func (r results) All(step string) ([]comparison, error) {
	out, err := r.read(step, ".json")
	if err != nil {
		return nil, err
	}
	return parseComparisons(out)
}

// Find returns the comparison of a step whose comma-separated name has the given part.
func (r results) Find(step, part string) (comparison, error) {
	all, err := r.All(step)
	if err != nil {
		return comparison{}, err
	}

	for _, c := range all {
		if slices.Contains(strings.Split(c.Name, ", "), part) {
			return c, nil
		}
	}
	return comparison{}, fmt.Errorf("the step %s has no result for %q", step, part)
}

// A splitRow compares etcd-dv with stock etcd's defaults, and with its separate port for HTTP.
type splitRow struct{ Default, Split comparison }

// SplitRow returns a row of the step cost-split.
func (r results) SplitRow(row string) (splitRow, error) {
	all, err := r.All("cost-split")
	all = slices.DeleteFunc(all, func(c comparison) bool { return strings.Split(c.Name, ", ")[0] != row })
	if err == nil && (len(all) != 2 || all[0].Name != row) {
		err = fmt.Errorf("the step cost-split has not compared %s with both baselines", row)
	}
	if err != nil {
		return splitRow{}, err
	}
	return splitRow{Default: all[0], Split: all[1]}, nil
}

// Interval formats the ratio of a metric.
func (c comparison) Interval(metric string) (string, error) {
	ratio, ok := c.Ratio[metric]
	if !ok {
		return "", fmt.Errorf("%s has no ratio of %s", c.Name, metric)
	}
	return formatInterval(ratio), nil
}

func formatInterval(i measure.Interval) string {
	return fmt.Sprintf("%.2f (%.2f–%.2f)", i.Median, i.Lo, i.Hi)
}

// MedianRange formats the lowest and the highest median ratio of a metric among the comparisons of a step.
func (r results) MedianRange(step, metric string) (string, error) {
	all, err := r.All(step)
	if err != nil {
		return "", err
	}

	var medians []float64
	for _, c := range all {
		ratio, ok := c.Ratio[metric]
		if !ok {
			return "", fmt.Errorf("%s has no ratio of %s", c.Name, metric)
		}
		medians = append(medians, ratio.Median)
	}

	bounds := []string{fmt.Sprintf("%.2f", slices.Min(medians)), fmt.Sprintf("%.2f", slices.Max(medians))}
	return strings.Join(slices.Compact(bounds), " to "), nil
}

// Sync formats the delay of the emulated disk.
func (c comparison) Sync() (string, error) {
	disk, err := slowdisk.ParseModel(fmt.Sprint(c.Setting["disk"]))
	return fmt.Sprintf("%v ms", measure.Millis(disk.Delay)), err
}

// Missed reports whether the benchmark would have failed with --assert.
func (c comparison) Missed() bool { return clusterbench.Check(c.Result) != nil }

// RelativeCost returns a metric of etcd-dv in a row of a step, as a multiple of stock etcd's.
func (r results) RelativeCost(step, row, metric string) (float64, error) {
	c, err := r.Find(step, row)
	if err != nil {
		return 0, err
	}

	ratio := c.Ratio[metric].Median
	if ratio == 0 {
		return 0, fmt.Errorf("%s has no ratio of %s", row, metric)
	}
	return ratio, nil
}

// elections summarizes simulated trials.
type elections struct {
	Trials, Failed float64
	// GaveUp is the number of elections that the arbiter left to raft.
	GaveUp float64
	// These are the highest values of any trial.
	Rounds, DeliveredCampaigns, TermRise float64
	// Unfinished is the number of trials that ended during an election. If there are any, Rounds is a lower bound.
	Unfinished float64
}

// A stormCell is a cell in the results of a scenario.
type stormCell struct {
	Values  map[string]string
	Metrics map[string]struct {
		Trials, Never, Mean float64
		Max                 float64 `json:"max_observed"`
	}
}

func (r results) cells(step string) ([]stormCell, error) {
	out, err := r.read(step, ".json")
	if err != nil {
		return nil, err
	}

	var report struct{ Cells []stormCell }
	err = json.Unmarshal(out, &report)
	return report.Cells, err
}

// Values returns all values of a dimension in the step's scenario. A table that has each of them omits no
// point of the step's plot.
func (r results) Values(step, dimension string) (values []string, err error) {
	cells, err := r.cells(step)
	for _, cell := range cells {
		if v := cell.Values[dimension]; !slices.Contains(values, v) {
			values = append(values, v)
		}
	}
	return values, err
}

// Elections summarizes the trials of a transport in which a dimension of the step's scenario has the given value.
func (r results) Elections(step, transport, dimension, value string) (e elections, err error) {
	cells, err := r.cells(step)
	if err != nil {
		return e, err
	}

	for _, cell := range cells {
		if cell.Values["transport"] != transport || cell.Values[dimension] != value {
			continue
		}
		failed := cell.Metrics["failed"]
		e.Trials += failed.Trials
		e.Failed += failed.Mean * failed.Trials

		gaveUp, ok := cell.Metrics["gave_up"]
		if !ok {
			return e, fmt.Errorf("the step %s has not counted the elections that were given up", step)
		}
		e.GaveUp += gaveUp.Mean * gaveUp.Trials

		e.Unfinished += cell.Metrics["rounds"].Never
		e.Rounds = max(e.Rounds, cell.Metrics["rounds"].Max)
		e.DeliveredCampaigns = max(e.DeliveredCampaigns, cell.Metrics["delivered_campaigns"].Max)
		e.TermRise = max(e.TermRise, cell.Metrics["terms"].Max)
	}

	if e.Rounds == 0 || e.DeliveredCampaigns == 0 || e.TermRise == 0 {
		return e, fmt.Errorf("the step %s has no election of %s with %s=%s", step, transport, dimension, value)
	}
	return e, nil
}

// whole rounds a number that is not negative, and separates its thousands.
func whole(x float64) string {
	text := strconv.FormatFloat(x, 'f', 0, 64)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
