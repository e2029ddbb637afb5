package measure

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"
)

// Values is an unordered sample of one quantity.
type Values []float64

// quantiles maps the names of order statistics to their quantiles.
var quantiles = map[string]float64{"min": 0, "p50": 0.5, "p90": 0.9, "p99": 0.99, "p999": 0.999, "max": 1}

// Statistics lists the names that Stat accepts.
var Statistics = []string{"min", "mean", "p50", "p90", "p99", "p999", "max", "sum", "count"}

// Stat computes the named statistic, which must be one of Statistics. For an empty sample, all
// statistics except sum and count are NaN.
func (v Values) Stat(name string) float64 {
	sum := 0.0
	for _, x := range v {
		sum += x
	}
	switch name {
	case "count":
		return float64(len(v))
	case "sum":
		return sum
	case "mean":
		return sum / float64(len(v))
	}
	return quantile(slices.Sorted(slices.Values(v)), quantiles[name])
}

// quantile interpolates between the ranks of sorted values.
func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return math.NaN()
	}
	at := q * float64(len(sorted)-1)
	low := int(at)
	high := min(low+1, len(sorted)-1)
	return sorted[low] + (at-float64(low))*(sorted[high]-sorted[low])
}

// An Interval is a median with the bounds of its 95% bootstrap interval.
type Interval struct {
	Median float64 `json:"median"`
	Lo     float64 `json:"lo"`
	Hi     float64 `json:"hi"`
}

// SmallSampleNote qualifies the intervals in a report. A bootstrap interval can be too narrow for a
// small sample. Even the whole range of n values misses the true median with a probability of 2^(1-n).
const SmallSampleNote = "The 95% is approximate, and too high for few values: with three, the confidence is 75%."

// Median returns the median with its 95% bootstrap interval, or NaNs for an empty sample. It does
// not resample. The probability that a resample's median is at most the k'th of n values follows a
// binomial distribution, so the interval is computed directly.
func (v Values) Median() Interval {
	if len(v) == 0 {
		return Interval{math.NaN(), math.NaN(), math.NaN()}
	}
	sorted := slices.Sorted(slices.Values(v))
	k := lowRank(len(v))
	return Interval{quantile(sorted, 0.5), sorted[k-1], sorted[len(v)-k]}
}

const (
	// tail is the probability below the interval's lower bound. tailWidth is the corresponding
	// z-score.
	tail      = 0.025
	tailWidth = 1.959963984540054
	// manyValues is the sample size from which the normal approximation of the binomial
	// distribution is used.
	manyValues = 500
)

// lowRank returns the rank k of the lower bound of the bootstrap confidence interval for the median
// of n values. That is the smallest k for which a resample's median is at most the k'th value with
// a probability of at least 2.5%.
func lowRank(n int) int {
	if n >= manyValues {
		return int(math.Ceil(float64(n)/2 - tailWidth*math.Sqrt(float64(n))/2))
	}
	logFactorial := func(x int) float64 { v, _ := math.Lgamma(float64(x) + 1); return v }
	for k := 1; k < n; k++ {
		p, chance := float64(k)/float64(n), 0.0
		for i := (n + 1) / 2; i <= n; i++ { // exactly i of the n draws are among the first k values
			chance += math.Exp(logFactorial(n) - logFactorial(i) - logFactorial(n-i) + float64(i)*math.Log(p) + float64(n-i)*math.Log1p(-p))
		}
		if chance >= tail {
			return k
		}
	}
	return 1
}

// Contains reports whether x lies within the interval.
func (i Interval) Contains(x float64) bool { return i.Lo <= x && x <= i.Hi }

func (i Interval) String() string {
	if !finite(i.Median) {
		return ""
	}
	return fmt.Sprintf("%s (%s–%s)", Format(i.Median), Format(i.Lo), Format(i.Hi))
}

// MarshalJSON encodes the interval, or null if the median or a bound is not finite.
func (i Interval) MarshalJSON() ([]byte, error) {
	type plain Interval
	if !finite(i.Median) || !finite(i.Lo) || !finite(i.Hi) {
		return []byte("null"), nil
	}
	return json.Marshal(plain{Round(i.Median), Round(i.Lo), Round(i.Hi)})
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }

// Round rounds x to four significant digits, because more would overstate the precision.
func Round(x float64) float64 {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'g', 4, 64), 64)
	return rounded
}

// Format formats x with at most four significant digits.
func Format(x float64) string {
	if math.IsNaN(x) {
		return "none"
	}
	if y := math.Abs(x); y != 0 && (y < 1e-4 || y >= 1e9) {
		return strconv.FormatFloat(Round(x), 'g', -1, 64)
	}
	return strconv.FormatFloat(Round(x), 'f', -1, 64)
}

// Millis converts d to milliseconds.
func Millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
