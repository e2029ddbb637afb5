//go:build e2e

package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
)

func TestSchedulesGroupAndAlternateTheSystems(t *testing.T) {
	for schedule, want := range map[schedule]string{
		oneAtATime: "0 [stock], 0 [dv], 1 [dv], 1 [stock]",
		sideBySide: "0 [stock dv], 1 [stock dv]",
	} {
		var calls []string
		err := plan{rounds: 2, schedule: schedule}.eachRound(func(number int, names []string) error {
			calls = append(calls, fmt.Sprint(number, names))
			return nil
		})
		if got := strings.Join(calls, ", "); err != nil || got != want {
			t.Errorf("schedule %d: got %s and %v, want %s", schedule, got, err, want)
		}
	}
}

// This is the negative control for all presets: a lost write must fail the run, and the measurement
// must stay out of the results file.
func TestLostWriteFailsBenchmarkAndIsNotRecorded(t *testing.T) {
	loseWrite := func(ctx context.Context, s *system) (measure.Numbers, error) {
		key := load.NewKey()
		_, putErr := s.ledger.Put(ctx, s.client(s.leader), key, 1)
		_, deleteErr := s.client(s.leader).Delete(ctx, key)
		return measure.Numbers{"writes": 1}, errors.Join(putErr, deleteErr)
	}
	p := plan{
		cluster: clusterSpec{members: 1},
		systems: []string{Stock},
		rounds:  1,
		cases:   []benchCase{{name: "loss", measure: once(loseWrite)}},
	}
	b := benchmark{Programs: programs(t), plans: []plan{p}}
	ignore := func(measure.Result) {}

	if err := b.run(t.Context(), ignore); !errors.Is(err, ledger.ErrLost) {
		t.Errorf("run() = %v, want ErrLost", err)
	}
	if err := b.runCases(t.Context(), p, ignore); !errors.Is(err, ledger.ErrLost) {
		t.Errorf("runCases() = %v, want ErrLost", err)
	}
	if err := b.resume(t.Context(), "", time.Second, ignore); !errors.Is(err, ledger.ErrLost) {
		t.Errorf("resume() = %v, want ErrLost", err)
	}
	if len(b.recorded.done) > 0 {
		t.Errorf("the measurement was recorded: %v", b.recorded.done)
	}
	checkCleanedUp(t, b.Dir)
}

func TestBenchmarkCleansUpAfterFailedStart(t *testing.T) {
	cfg := DefaultQuiet()
	cfg.Programs = Programs{Stock: "/bin/false", DV: "/bin/false", Dir: t.TempDir()}

	err := RunQuiet(t.Context(), cfg, func(measure.Result) { t.Error("unexpected result") })
	if err == nil || !strings.Contains(err.Error(), Stock) {
		t.Errorf("RunQuiet() = %v, want an error that names the system that failed to start", err)
	}
	checkCleanedUp(t, cfg.Dir)
}
