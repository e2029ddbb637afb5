//go:build long

package simulate

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/core/engine"
)

const interruptionSeeds = 20

// An interruption is a fault that strikes the leader every five seconds.
type interruption struct {
	fault   timeline.Fault
	length  time.Duration
	members int
}

// meanElections returns the mean number of elections in five minutes of interruptions.
func (in interruption) meanElections(t *testing.T, options engine.Options) float64 {
	step := timeline.Step{Fault: in.fault, Target: timeline.Leader, For: in.length, Every: 5 * time.Second}
	lab := labOf(t, step)
	lab.RowAcks = options.Elections != 0
	lab.Rate = 2

	elections := 0
	for seed := range uint64(interruptionSeeds) {
		// The interruptions of different seeds begin at different phases of raft's ticks.
		lab.WarmUp = time.Second + time.Duration(seed)*raftTick/interruptionSeeds
		cfg := Config{Seed: *firstSeed + seed, Members: in.members, Duration: 5 * time.Minute, Options: options}

		result, err := RunLab(cfg, lab)
		if err != nil {
			t.Fatal(err)
		}
		if len(result.Failures) > 0 {
			t.Fatalf("seed %d: %v", cfg.Seed, result.Failures)
		}
		elections += result.Elections
	}
	return float64(elections) / interruptionSeeds
}

func TestRepeatedInterruptionsCauseAboutAsFewElectionsAsInPlainRaft(t *testing.T) {
	for _, fault := range []timeline.Fault{timeline.Pause, timeline.StallDisk, timeline.Partition} {
		for _, length := range []time.Duration{50, 300, 800, 1050, 1200, 1400, 1600} {
			for _, members := range []int{3, 5} {
				in := interruption{fault: fault, length: length * time.Millisecond, members: members}
				t.Run(fmt.Sprintf("%s/%v/%d", in.fault, in.length, in.members), func(t *testing.T) {
					stock := in.meanElections(t, engine.Options{})
					got := in.meanElections(t, engine.Defaults())

					t.Logf("%.1f elections, and %.1f in plain raft", got, stock)
					if limit := 1.5*stock + 3; got > limit {
						t.Errorf("%.1f elections, want at most %.1f", got, limit)
					}
				})
			}
		}
	}
}
