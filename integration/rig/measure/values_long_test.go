//go:build long

package measure

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestMedianIntervalMatchesBootstrap(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for _, n := range []int{1, 2, 5, 6, 31, 100, 499, 500, 3000} {
		values := make(Values, n)
		for i := range values {
			values[i] = float64(rng.IntN(900))
		}
		const resamples = 4000
		medians, draw := make([]float64, resamples), make(Values, n)
		for i := range medians {
			for j := range draw {
				draw[j] = values[rng.IntN(n)]
			}
			medians[i] = draw.Stat("p50")
		}
		slices.Sort(medians)
		got := values.Median()
		slices.Sort(values)
		// Compare the bounds by rank, counting the values that lie between them.
		apart := func(a, b float64) int {
			i, _ := slices.BinarySearch(values, min(a, b))
			j, _ := slices.BinarySearch(values, max(a, b))
			return j - i
		}
		lo, hi := medians[resamples/40], medians[resamples-resamples/40-1]
		if most := 1 + n/50; apart(got.Lo, lo) > most || apart(got.Hi, hi) > most || got.Lo > got.Median || got.Hi < got.Median {
			t.Errorf("%d values: %v, resampled %v to %v", n, got, lo, hi)
		}
	}
	if i := Values(nil).Median(); !math.IsNaN(i.Median) || i.String() != "" {
		t.Errorf("Median() of an empty sample = %v, want NaN", i)
	}
}
