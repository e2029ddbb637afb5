package storm

import (
	"bytes"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

var tags = regexp.MustCompile(`<[^>]*>`)

// reportText writes the report of a run, and returns the words of one of its files.
func reportText(t *testing.T, sum *Summary, file string) string {
	t.Helper()
	if err := sum.Report(); err != nil {
		t.Fatal(err)
	}
	markup, err := os.ReadFile(filepath.Join(sum.dir, file))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(html.UnescapeString(tags.ReplaceAllString(string(markup), " "))), " ")
}

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("the text lacks %q", part)
		}
	}
}

// newRun returns the directory of a run without results.
func newRun(t *testing.T, s *Spec) string {
	t.Helper()
	dir := t.TempDir()
	if err := s.Create(dir, Shard{}); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestFaultWithoutEffectNeverYieldsHolds(t *testing.T) {
	const isolate = "{fault: partition, target: first-follower}, "
	for steps, inVain := range map[string]bool{
		isolate + "{at: 200ms, fault: slow-disk, target: first-follower, delay: 20ms, for: 200ms}": true,
		isolate + "{at: 200ms, fault: stall-disk, target: first-follower}":                         true,
		"{fault: campaign, target: leader}":                                                        true,
		"{fault: pause, target: nominee}":                                                          true,

		isolate + "{at: 200ms, fault: slow-disk, target: all, delay: 1ms}":    false,
		"{fault: pause, target: follower, for: 10ms, every: 200ms, count: 9}": false,
	} {
		wantAlone, wantBeside := "holds", "holds"
		if inVain {
			wantAlone, wantBeside = "inconclusive", "inconclusive VIOLATED"
		}
		expectations := map[string]string{
			"failed.sum = 0":                  wantAlone,
			"failed.sum = 0, missed.max <= 9": "holds holds",
			"failed.sum = 1":                  "VIOLATED",
		}
		if inVain {
			expectations["failed.sum = 0, missed.sum = 0"] = wantBeside
		}

		for expect, want := range expectations {
			s := mustParse(t, fmt.Sprintf("{name: x, matrix: {transport: stock}, timeline: [%s], warm_up: 200ms, "+
				"duration: 500ms, seeds: {count: 1}, expect: [%s]}", steps, expect))
			sum := summarize(t, s, t.TempDir(), Selection{}, s.Simulate)

			var words []string
			for _, v := range sum.Verdicts {
				words = append(words, v.Word())
			}
			if got := strings.Join(words, " "); got != want || sum.Holds() != strings.HasPrefix(want, "holds") {
				t.Errorf("%s: the verdicts on %q are %q, want %q", steps, expect, got, want)
			}
		}
	}
}

func TestPageAndPictureShowEveryFaultWithItsParameters(t *testing.T) {
	s := mustParse(t, `
name: many-faults
matrix: {transport: stock}
timeline:
  - {at: 500ms, fault: partition, target: leader, for: 2s, every: 3s, count: 4}
  - {at: 12s, fault: slow-disk, target: leader, delay: 300ms, for: 1s}
workload: {rate: 5}
duration: 14s
seeds: {count: 1}
`)
	sum := summarize(t, s, newRun(t, s), Selection{}, s.Simulate)
	wantText(t, reportText(t, sum, TrialFile), "omitted", "Fault: slow-disk leader by 300ms (m", "End of fault: slow-disk")

	rows := regexp.MustCompile(`partition leader at m\d [\d.]+ [\d.]+ packets are lost on m|slow-disk leader by 300ms at m\d 12.00 13.00 m\d had `)
	if got := rows.FindAllString(reportText(t, sum, ReportFile), -1); len(got) != 5 {
		t.Errorf("the page lists the faults %q, want five", got)
	}
}

func TestRealTrialsKeepTheRecordsOfTheirFaults(t *testing.T) {
	s := mustParse(t, `
name: r
matrix: {transport: [stock, dv]}
timeline: [{fault: stall-disk, target: leader}]
seeds: {count: 1}
expect: [ops.min >= baseline]
`)
	strike := func(victim string) tryFunc {
		return func(trial uint64) (Result, error) {
			record := timeline.Record{Fault: "stall-disk leader", Victims: []string{victim}, Healed: time.Second}
			if trial == 0 {
				record.Fail(timeline.NoEffect, "idle")
			}
			r := newResult(trial, "", map[string]float64{"ops": 1})
			r.Faults = []timeline.Record{record}
			return r, nil
		}
	}

	// A killed run has left the faults of a trial without its result, and half a line.
	dir := newRun(t, s)
	left := `{"trial":1,"faults":[{"fault":"old","problem":"no effect: old"}]}` + "\n" + `{"trial":0,"fau`
	if err := os.WriteFile(Real.faults(dir), []byte(left), 0o644); err != nil {
		t.Fatal(err)
	}

	sum := summarize(t, s, dir, Selection{Side: Real}, strike("m2"))
	if len(sum.vain[Real]) != 1 || sum.Violated() {
		t.Errorf("the vain faults are %v, want that of the baseline and no violation", sum.vain[Real])
	}
	wantText(t, reportText(t, sum, ReportFile), "inconclusive (real)", "real trial 0 has missed the fault stall-disk leader",
		"(real trial 0): 1 missed fault", "stall-disk leader at m2 0.00 1.00 no effect: idle", "(real trial 1)", realFaultsFile)
	wantText(t, reportText(t, sum, jsonFile), `"holds": false, "inconclusive": true`)

	var out strings.Builder
	if err := s.ReplayReal(&out, dir, 1, strike("m3")); err != nil {
		t.Fatal(err)
	}
	replay, stored, _ := strings.Cut(out.String(), "Faults of the stored trial")
	wantText(t, replay, "stall-disk leader  m3")
	wantText(t, stored, "stall-disk leader  m2")
}

func TestMergedRunHasTheFaultsOfItsShards(t *testing.T) {
	s := mustParse(t, "{name: x, timeline: [{fault: pause, target: nominee}], seeds: {count: 2}, duration: 100ms}")
	var shards []string
	for i := range 2 {
		cfg := RunConfig{Dir: t.TempDir(), Shard: Shard{i + 1, 2}, New: func() (Runner, error) { return tryFunc(s.Simulate), nil }}
		if err := s.Run(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		shards = append(shards, cfg.Dir)
	}

	whole := t.TempDir()
	if err := s.Merge(whole, shards); err != nil {
		t.Fatal(err)
	}
	if vain, err := readVain(Simulated.faults(whole)); len(vain) != 2 {
		t.Errorf("the merged run has the vain faults %v (error: %v), want two", vain, err)
	}
}

func TestDamagedFileOfFaultsIsNamed(t *testing.T) {
	s := mustParse(t, "{name: x, matrix: {fault: kill-leader}}")
	dir := newRun(t, s)
	if err := os.WriteFile(Real.faults(dir), bytes.Repeat([]byte("?\n"), 2), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.Summarize(dir); err == nil || !strings.Contains(err.Error(), realFaultsFile+" is damaged") {
		t.Errorf("Summarize() = %v, want an error that names the file", err)
	}
}
