package simulate

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

func smallSuite(results string) *Suite {
	return &Suite{First: 10, Seeds: 3, Members: []int{1, 3}, Results: results, Version: "v1", Config: Config{
		Duration:  6 * time.Second,
		Proposals: 1,
		Only:      []int{},
	}}
}

func (s *Suite) mustRun(t *testing.T) (sum *Summary, fresh, old int) {
	t.Helper()
	s.Done = func(_ *Report, isOld bool) {
		if isOld {
			old++
		} else {
			fresh++
		}
	}

	sum, err := s.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return sum, fresh, old
}

// A resumed suite must skip completed runs, repeat the run of a truncated line, and produce the
// same totals.
func TestSuiteResumesFromResultsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	whole, fresh, old := smallSuite(file).mustRun(t)
	if fresh != 6 || old != 0 {
		t.Fatalf("%d new runs and %d from the file, want 6 and 0", fresh, old)
	}

	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(string(text), "\n")
	if len(lines) != 8 { // a header, six reports and an empty tail
		t.Fatalf("%d lines:\n%s", len(lines), text)
	}
	cut := strings.Join(lines[:4], "") + lines[4][:len(lines[4])/2]
	if err := os.WriteFile(file, []byte(cut), 0o644); err != nil {
		t.Fatal(err)
	}

	again, fresh, old := smallSuite(file).mustRun(t)
	if fresh != 3 || old != 3 {
		t.Errorf("%d runs, %d from the file, want 3 and 3", fresh, old)
	}
	for n, z := range whole.sizes {
		if a := again.sizes[n]; a.Events != z.Events || a.seeds != 3 || a.Acked != z.Acked {
			t.Errorf("%d members: %+v, want %+v", n, a, z)
		}
	}

	_, fresh, old = smallSuite(file).mustRun(t)
	if fresh != 0 || old != 6 {
		t.Errorf("%d runs, %d from the file, want all from the file", fresh, old)
	}
}

func TestSuiteRejectsInvalidInput(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	s := smallSuite(file)
	s.Seeds = 1
	s.mustRun(t)

	other := smallSuite(file)
	other.Version = "v2"
	if _, err := other.Run(t.Context()); err == nil || !strings.Contains(err.Error(), `version "v1", this is "v2"`) {
		t.Errorf("Run() with another version = %v, want a version error", err)
	}

	if err := os.WriteFile(file, []byte("{}x\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("Run() with a malformed file = %v, want an error that names the file", err)
	}

	bad := Suite{
		Seeds:   -1,
		Members: []int{0, 99},
		Config:  Config{Members: -3, Duration: -1, Proposals: -1, Only: []int{-2}},
	}
	_, err := bad.Run(t.Context())
	if err == nil {
		t.Fatal("Run() accepted an invalid suite")
	}
	for _, want := range []string{
		"Seeds is -1", "holds 0", "holds 99", "Members is -3", "Duration is", "Proposals is -1", "Only holds -2",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error does not contain %q: %v", want, err)
		}
	}
	if _, err := Run(Config{Members: -1}); err == nil {
		t.Error("Run() accepted an invalid Config")
	}
}

// A results file can only be resumed with the same settings.
func TestSuiteRejectsResultsWithOtherSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	s := smallSuite(file)
	s.Seeds = 1
	s.Members = []int{3}
	s.Config.Elections = election.On
	s.Config.Failovers = 1
	s.mustRun(t)

	other := smallSuite(file)
	_, err := other.Run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "this run has --failovers=0 --elections=off") {
		t.Errorf("Run() with another election mode = %v, want a settings error", err)
	}

	other = smallSuite(file)
	other.Config.Elections = election.On
	other.Config.Failovers = 1
	other.Config.Relays = true
	_, err = other.Run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "this run has --failovers=1 --disable=") {
		t.Errorf("Run() with relays enabled = %v, want a settings error", err)
	}
}

// Summarize must produce the same table as the original runs, and must not modify the file even if
// its last line is truncated.
func TestSummaryOfResultsFileMatchesOriginalRuns(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	s := smallSuite(file)
	s.Config.Elections = election.On
	s.Config.Failovers = 1
	s.Config.Only = []int{maxScheduledFaults} // only the failover
	ran, _, _ := s.mustRun(t)

	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	text = append(text, []byte(`{"seed":9`)...)
	if err := os.WriteFile(file, text, 0o644); err != nil {
		t.Fatal(err)
	}

	sum, about, err := Summarize(file)
	if err != nil || about != "version v1, "+s.Config.flags() {
		t.Fatalf("%q, %v", about, err)
	}

	var want, got strings.Builder
	ran.Table(&want)
	sum.Table(&got)
	if got.String() != want.String() {
		t.Errorf("\n%s\nwant\n%s", got.String(), want.String())
	}
	for _, line := range []string{
		"| members | 1 | 3 |\n| --- | --- | --- |\n| seeds | 3 | 3 |\n| failed | 0 | 0 |",
		"| fault: failover | 0 | 3 |",
		"0 failed, 1 campaigns × ",
	} {
		if !strings.Contains(got.String(), line) {
			t.Errorf("table does not contain %q:\n%s", line, got.String())
		}
	}

	if after, err := os.ReadFile(file); err != nil || string(after) != string(text) {
		t.Errorf("the file changed: %v", err)
	}
	for _, wrong := range []string{file + "no", os.Args[0]} {
		if _, _, err := Summarize(wrong); err == nil {
			t.Errorf("Summarize(%s) succeeded, want an error", wrong)
		}
	}
}

func TestSuiteStopsWhenCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	s := smallSuite("")
	n := 0
	s.Done = func(*Report, bool) {
		n++
		cancel()
	}
	if _, err := s.Run(ctx); err != context.Canceled || n != 1 {
		t.Errorf("Run() = %v after %d runs, want context.Canceled after 1", err, n)
	}
}

// The summary must count failures by check and name the first failing seed.
func TestSummaryCountsFailuresByCheck(t *testing.T) {
	s := newSummary()
	for seed := range uint64(4) {
		r := &Report{
			Seed:      seed,
			Members:   3,
			Wall:      time.Second,
			Events:    1e6,
			Messages:  5e4,
			MaxRounds: int(seed % 2),
			Faults:    map[string]int{"crash": 2},
		}
		if seed >= 2 {
			r.Failures = []Failure{{Check: checkLinear}}
		}
		s.add(r)
	}

	var b strings.Builder
	s.Write(&b)
	for _, want := range []string{
		"3 members: 4 seeds, 2 failed",
		"faults      8: crash 8",
		"2×0 2×1",
		"1.00 M fabric events/s, 50 k raft messages/s",
		"FAILED      linearizable: 2 seeds, the first is 2",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("summary does not contain %q:\n%s", want, b.String())
		}
	}
	if s.Failed() != 2 {
		t.Errorf("%d failed, want 2", s.Failed())
	}
}
