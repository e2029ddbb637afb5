package storm

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const crashScenario = "{name: x, timeline: [{fault: crash, target: leader}], seeds: {count: 2}, duration: 300ms}"

// crashRun returns a run of crashScenario in which the first trial has run on one side.
func crashRun(t *testing.T, side Side) (s *Spec, dir string) {
	s, dir = mustParse(t, crashScenario), t.TempDir()
	if err := s.Create(dir, Shard{}); err != nil {
		t.Fatal(err)
	}
	summarize(t, s, dir, Selection{Side: side, Seeds: 1}, s.Simulate)
	return s, dir
}

func TestEditedScenarioIsRefusedWithTheOldResults(t *testing.T) {
	_, dir := crashRun(t, Simulated)
	edited := strings.Replace(crashScenario, "crash", "kill", 1)
	if err := os.WriteFile(filepath.Join(dir, specFile), []byte(edited), 0o644); err != nil {
		t.Fatal(err)
	}

	_, _, loadErr := Load(dir)
	_, mergeErr := MergeAll(t.TempDir(), []string{dir})
	_, compareErr := Compare(dir, dir, Simulated, "")
	for _, err := range []error{mustParse(t, edited).Create(dir, Shard{}), loadErr, mergeErr, compareErr} {
		if err == nil || !strings.Contains(err.Error(), "has been edited") {
			t.Errorf("got the error %v, want one about the edit", err)
		}
	}
}

func TestResultsWithoutMetadataAreNotAdopted(t *testing.T) {
	for side := range sides {
		s, dir := crashRun(t, side)
		err := errors.Join(os.Remove(filepath.Join(dir, runFile)), s.Create(dir, Shard{}))
		if err == nil || !strings.Contains(err.Error(), "unknown origin") {
			t.Errorf("%v: Create() = %v, want a refusal", side, err)
		}
	}
}

func TestRunWithoutChecksumOpens(t *testing.T) {
	_, dir := crashRun(t, Simulated)
	if err := writeMeta(dir, Meta{Trials: 2, Shard: Shard{1, 1}}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Load(dir); err != nil {
		t.Error(err)
	}
}

func TestRealTrialIsNotReplayedInTheSimulator(t *testing.T) {
	s, dir := crashRun(t, Real)
	if err := s.Replay(t.Output(), dir, 0, false); err == nil || !strings.Contains(err.Error(), "--real") {
		t.Errorf("Replay() = %v, want an error that recommends --real", err)
	}

	lossy := tryFunc(func(trial uint64) (Result, error) { return failed(trial, "a write was lost"), nil })
	if err := s.ReplayReal(t.Output(), dir, 0, lossy); err == nil {
		t.Error("ReplayReal() succeeded, although the trial has lost a write")
	}
}

func TestTraceCountsFromTheStartOfTheTimeline(t *testing.T) {
	s, dir := crashRun(t, Simulated)

	var out strings.Builder
	if err := s.Replay(&out, dir, 0, true); err != nil || !strings.Contains(out.String(), " 0s  crash leader") {
		t.Errorf("Replay() = %v, want a trace with the crash at 0s:\n%s", err, &out)
	}
}
