package storm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// TestMain runs as a worker process if STORM_WORKER is set.
func TestMain(m *testing.M) {
	if os.Getenv("STORM_WORKER") == "" {
		os.Exit(m.Run())
	}
	err := errors.New("something broke")
	if os.Getenv("STORM_BREAKS") == "" {
		err = Work(os.Stdin, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var elections = fmt.Sprintf(`
name: elections
claim: x
matrix:
  transport: [stock, stock-lan, dv, dv-no-arbiter, dv-no-retransmission, dv-no-relays, dv-no-row-acks]
  fault: crash-leader
  loss: [0, 0.01]
  skew: [0, 20]
seeds: {count: %d}
warm_up: 300ms
duration: 2s
baseline: stock
expect:
  - delivered_campaigns.max <= 3 where transport = dv
  - time_to_leader.p50 < 0.2 * baseline where transport = dv
`, sweep.Size(1, 2))

// For every transport, simulations in worker processes must give the same results as simulations in
// this process.
func TestWorkersMatchInProcessResults(t *testing.T) {
	s, err := Parse("elections.yaml", []byte(elections))
	if err != nil {
		t.Fatal(err)
	}
	here, there := t.TempDir(), t.TempDir()
	if err := s.Run(t.Context(), RunConfig{Dir: here, New: func() (Runner, error) { return tryFunc(s.Simulate), nil }}); err != nil {
		t.Fatal(err)
	}
	me, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	process := func(env ...string) func() (Runner, error) {
		return func() (Runner, error) {
			cmd := exec.Command(me)
			cmd.Env = append(append(os.Environ(), "STORM_WORKER=1"), env...)
			return s.NewWorker(cmd)
		}
	}
	if err := s.Run(t.Context(), RunConfig{Dir: there, Jobs: 2, New: process()}); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(results(t, here), results(t, there)) {
		t.Errorf("%s\n%s", results(t, here), results(t, there))
	}
	last := s.Trials() - 1
	want, _ := s.Simulate(last)
	if got, err := readFaults(Simulated.faults(there), last); len(want.Faults) == 0 || !reflect.DeepEqual(got[last], want.Faults) {
		t.Errorf("a worker has stored the faults %+v (error: %v), want %+v", got, err, want.Faults)
	}
	sum, _, err := s.Summarize(here)
	if err != nil {
		t.Fatal(err)
	}
	for row := range strings.SplitSeq(string(results(t, here)), "\n") {
		if strings.Contains(row, ",1,no leader") && !strings.Contains(row, "dv-no-retransmission") {
			t.Error(row)
		}
	}
	for _, v := range sum.Verdicts {
		if !v.Holds() {
			t.Error(v.String())
		}
	}
	broken := t.TempDir()
	if err := s.Run(t.Context(), RunConfig{Dir: broken, New: process("STORM_BREAKS=1")}); err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(results(t, broken)), "worker process failed: exit status 1: something broke"); uint64(n) != s.Trials() {
		t.Errorf("only %d of %d results report the worker's error", n, s.Trials())
	}
}
