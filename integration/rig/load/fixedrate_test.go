package load

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
)

func TestFixedRateCountsLatencyFromDueTime(t *testing.T) {
	// An operation is due every 10 ms. The first takes 35 ms, and the others take 1 ms.
	for slots, want := range map[int]measure.Values{1: {35, 26, 17, 8, 1}, 2: {35, 1, 1, 1, 1}} {
		synctest.Test(t, func(t *testing.T) {
			busy := make([]bool, slots)
			got, err := FixedRate{Rate: 100, Slots: slots}.Run(t.Context(), 50*time.Millisecond,
				func(_ context.Context, number, slot int) error {
					if busy[slot] {
						return errors.New("the slot is in use")
					}
					busy[slot] = true
					if time.Sleep(time.Millisecond); number == 0 {
						time.Sleep(34 * time.Millisecond)
					}
					busy[slot] = false
					return nil
				})
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("with %d slots, Run() = %v, %v, want %v", slots, got, err, want)
			}
		})
	}
}

func TestFixedRateStopsAtFirstError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused, calls := errors.New("refused"), 0
		_, err := FixedRate{Rate: 100, Slots: 1}.Run(t.Context(), time.Second, func(context.Context, int, int) error {
			calls++
			return refused
		})
		if !errors.Is(err, refused) || calls != 1 {
			t.Errorf("Run() = %v after %d calls, want %v after 1", err, calls, refused)
		}
	})
}

func TestSeedSpreadsTheSameNumberOfOperations(t *testing.T) {
	even := FixedRate{Rate: 100}.starts(time.Second)
	random := FixedRate{Rate: 100, Seed: 1}.starts(time.Second)
	if len(random) != len(even) || slices.Equal(random, even) || !slices.IsSorted(random) || slices.Max(random) >= time.Second {
		t.Errorf("the operations are due at %v, want %d uneven times in order within a second", random, len(even))
	}
	if again := (FixedRate{Rate: 100, Seed: 1}).starts(time.Second); !slices.Equal(again, random) {
		t.Error("the same seed has given other times")
	}
}
