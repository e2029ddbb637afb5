//go:build e2e

package storm

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/simulate"
)

const realSpec = `name: r
claim: x
matrix: {transport: [stock, stock-lan, dv, dv-no-row-acks], members: [3, 11], link: [ethernet, wan], fault: [crash-leader, slow-disk, chained], crashes: [1, 2], loss: [0, 0.01]}
seeds: {count: 50, first: 7}
warm_up: 1s
duration: 2s
expect: [rounds.max <= 3, unavailable.p50 <= 3s]
`

// ForReal must omit and report the parameter combinations that real processes cannot run.
func TestRealProcessRunOmitsUnsupportedParameterCombinations(t *testing.T) {
	s, err := Parse("r.yaml", []byte(realSpec))
	if err != nil {
		t.Fatal(err)
	}
	left, err := s.ForReal(2)
	if err != nil {
		t.Fatal(err)
	}
	// Nine combinations remain: the transports stock, stock-lan and dv with 3 members, each with
	// the fault crash-leader (one crash) and the fault chained (one or two crashes).
	if len(s.Cells) != 9 || s.Trials() != 18 || !s.Real {
		t.Errorf("got %d parameter combinations and %d measurements, want 9 and 18", len(s.Cells), s.Trials())
	}
	for _, want := range []string{"transport=dv-no-row-acks", "members=11 (at most 9)", "link=wan (real trials use the local network)", "fault=slow-disk", "crashes=2", "loss=0.01"} {
		if !slices.Contains(left, want) {
			t.Errorf("%q is missing from the omitted settings %q", want, left)
		}
	}
	for i := range s.Cells {
		cfg := s.real(uint64(i)*s.Seeds+1, clusterbench.Programs{Stock: "/bin/true", DV: "/bin/true"})
		if err := cfg.Validate(); err != nil {
			t.Errorf("%s: %v", s.Cells[i].String(), err)
		}
		wantSystem, wantElection := clusterbench.DV, time.Second
		switch s.Cells[i].Value("transport") {
		case "stock":
			wantSystem = clusterbench.Stock
		case "stock-lan":
			wantSystem, wantElection = clusterbench.Stock, 100*time.Millisecond
		}
		if cfg.System != wantSystem || cfg.Election != wantElection || cfg.Seed != 8 || cfg.Duration != 2*time.Second {
			t.Errorf("%s: %+v", s.Cells[i].String(), cfg)
		}
	}
	s, err = Parse("r.yaml", []byte(strings.Replace(realSpec, "[crash-leader, slow-disk, chained]", "slow-disk", 1)))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.ForReal(0); !errors.Is(err, ErrNoRealCells) || !strings.Contains(err.Error(), "fault=slow-disk") {
		t.Errorf("ForReal() with only unsupported parameter combinations = %v, want ErrNoRealCells", err)
	}
	// Every fault for real processes must have the same name in the simulator.
	for _, f := range clusterbench.TrialFaults() {
		if !slices.Contains(simulate.LabFaults(), f) || !slices.Contains(FaultNames(), f) {
			t.Errorf("fault %q exists only for real processes", f)
		}
	}
}

// A run with real processes must be marked as such and never be mixed with simulated results. An
// expectation that it cannot measure must not affect the outcome.
func TestRealProcessResultsAreNeverMixedWithSimulatedResults(t *testing.T) {
	parse := func() *Spec {
		s, err := Parse("r.yaml", []byte(realSpec))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := parse()
	if _, err := s.ForReal(2); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "run")
	if err := s.Create(dir, Shard{}); err != nil {
		t.Fatal(err)
	}
	try := func(i uint64) (Result, error) {
		return s.realResult(i, &clusterbench.TrialResult{Elections: 1, Terms: 1, TimeToLeader: time.Second, Unavailable: 2 * time.Second, Acked: 100, Led: i != 3}), nil
	}
	if err := s.Run(t.Context(), RunConfig{Dir: dir, New: func() (Runner, error) { return tryFunc(try), nil }}); err != nil {
		t.Fatal(err)
	}
	loaded, meta, err := Load(dir)
	if err != nil || !loaded.Real || loaded.Trials() != 18 || !meta.Real || meta.Seeds != 2 {
		t.Fatalf("%+v, %v", meta, err)
	}
	sum, partial, err := loaded.Summarize(dir)
	if err != nil || partial || sum.Failed != 1 || !sum.Holds() || !sum.Verdicts[0].Unmeasured || sum.Verdicts[1].Unmeasured {
		t.Errorf("%+v, %v, %v", sum.Verdicts, partial, err)
	}
	if text := sum.Verdicts[0].String(); !strings.Contains(text, "not measured") {
		t.Error(text)
	}
	if sum.Verdicts = sum.Verdicts[:1]; sum.Measured() {
		t.Error("Measured() = true, but real processes do not measure rounds")
	}
	for _, p := range sum.Plots() {
		if p.File != "rounds.svg" && !strings.Contains(string(p.SVG), "wall-clock") {
			t.Errorf("%s is not labeled as wall-clock time", p.File)
		}
	}
	if err := loaded.Replay(t.Output(), dir, 0, false); err == nil || !strings.Contains(err.Error(), "cannot be replayed") {
		t.Errorf("Replay() = %v, want an error", err)
	}
	simulated := parse()
	if err := simulated.Create(dir, Shard{}); err == nil || !strings.Contains(err.Error(), "real processes, with 2 seeds") {
		t.Errorf("Create() of a simulated run in the same directory = %v, want an error", err)
	}
	other := filepath.Join(t.TempDir(), "simulated")
	if err := simulated.Create(other, Shard{}); err != nil {
		t.Fatal(err)
	}
	if _, err := Compare(dir, other, nil); err == nil || !strings.Contains(err.Error(), "cannot compare") {
		t.Errorf("Compare() of real and simulated runs = %v, want an error", err)
	}
}

// A run must stop at ErrUnavailable, and must keep its finished results if it is interrupted during
// a simulation.
func TestRunStopsWhenRunnerIsUnavailableOrInterrupted(t *testing.T) {
	s, err := Parse("r.yaml", []byte(realSpec))
	if err != nil {
		t.Fatal(err)
	}
	made := 0
	never := func(uint64) (Result, error) { return Result{}, fmt.Errorf("%w: no root", ErrUnavailable) }
	err = s.Run(t.Context(), RunConfig{Dir: t.TempDir(), New: func() (Runner, error) { made++; return tryFunc(never), nil }})
	if !errors.Is(err, ErrUnavailable) || made != 1 {
		t.Errorf("Run() = %v after %d runners, want ErrUnavailable after 1", err, made)
	}
	ctx, cancel := context.WithCancel(t.Context())
	dir := t.TempDir()
	stopped := func(i uint64) (Result, error) {
		if i == 2 {
			cancel()
			return Result{}, ErrInterrupted
		}
		return failed(i, "x"), nil
	}
	if err := s.Run(ctx, RunConfig{Dir: dir, New: func() (Runner, error) { return tryFunc(stopped), nil }}); !errors.Is(err, ErrInterrupted) {
		t.Error(err)
	}
	if sum, partial, err := s.Summarize(dir); err != nil || !partial || sum.Trials != 2 {
		t.Errorf("%+v, %v, %v", sum, partial, err)
	}
}
