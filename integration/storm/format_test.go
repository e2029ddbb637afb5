package storm

import (
	"encoding/csv"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/measure"
)

// The sample lacks the files that a report writes anew.
func TestReleasedRunStaysReadable(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/released")); err != nil {
		t.Fatal(err)
	}
	s, meta, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}

	wantMeta := Meta{
		Spec:    "sample.yaml",
		Trials:  4,
		Shard:   Shard{1, 1},
		CPU:     "a processor",
		Lab:     "b381b97231d86c94b33188e4783e4f50acf5e4b253061e653906dabdaacf738e",
		Servers: "eeaa9ac413efe7ba338a8b8f9929a9f104464129a297cf8ec6ff180cee9fc3f4",
		Origin:  measure.Origin{Version: "(devel)", Machine: "2 processors, amd64, Linux, go1.26.8"},
	}
	if meta != wantMeta || s.Trials() != meta.Trials {
		t.Errorf("the run has %d trials and the metadata %+v, want %+v", s.Trials(), meta, wantMeta)
	}

	sum, partial, err := s.Summarize(dir)
	if err != nil || partial {
		t.Fatalf("Summarize() returned the error %v, and partial is %v", err, partial)
	}
	checkResults(t, filepath.Join(dir, "results.csv"), slices.Concat(sum.results[Simulated]...))
	checkResults(t, filepath.Join(dir, "real.csv"), slices.Concat(sum.results[Real]...))

	if len(sum.Verdicts) != 2 || !sum.Verdicts[0].Holds() || !sum.Verdicts[1].Holds() {
		t.Errorf("the verdicts are %+v, want the expectation to hold on both sides", sum.Verdicts)
	}
	wantText(t, reportText(t, sum, ReportFile), "The real trials have kept no record of their faults.", "at 0s: kill leader")
}

// checkResults compares results with a file, in which it finds the metrics by the names of their columns.
func checkResults(t *testing.T, file string, results []Result) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
	if err != nil || len(results) != len(rows)-1 {
		t.Fatalf("%s has %d lines (error: %v), but yields %d results", file, len(rows), err, len(results))
	}

	header := rows[0]
	for i, r := range results {
		row := rows[1+i]
		if strconv.FormatUint(r.Trial, 10) != row[0] || r.Failure != "" {
			t.Errorf("%s: the line %q yields %+v", file, row, r)
		}

		for column := slices.Index(header, "unavailable"); header[column] != "failure"; column++ {
			got := ""
			if v := r.stored(header[column]); !math.IsNaN(v) {
				got = strconv.FormatFloat(v, 'g', -1, 64)
			}
			if got != row[column] {
				t.Errorf("%s: trial %d has %s %q, want %q", file, r.Trial, header[column], got, row[column])
			}
		}
	}
}

func TestTrialWhoseVainFaultWasNotCountedIsStillDrawn(t *testing.T) {
	s := mustParse(t, "{name: x, timeline: [{fault: campaign, target: leader}], seeds: {count: 1}, duration: 100ms}")
	sum := summarize(t, s, t.TempDir(), Selection{}, func(trial uint64) (Result, error) {
		r, err := s.Simulate(trial)
		r.Values[metricIndex("missed")]--
		return r, err
	})
	if _, err := sum.drawExample(sum.chooseExample()); err != nil {
		t.Error(err)
	}
}
