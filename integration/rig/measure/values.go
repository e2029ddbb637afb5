package measure

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/perf/benchmath"
)

// Values is an unordered sample of one quantity. An infinite value stands for an event that never happened.
type Values []float64

// quantiles maps the names of order statistics to their quantiles.
var quantiles = map[string]float64{"min": 0, "p50": 0.5, "p90": 0.9, "p99": 0.99, "p999": 0.999, "max": 1}

// Statistics lists the names that Stat accepts.
var Statistics = []string{"min", "mean", "p50", "p90", "p99", "p999", "max", "sum", "count"}

// Stat computes the named statistic, which must be one of Statistics. For an empty sample, all
// statistics except sum and count are NaN. The count omits infinite values.
func (v Values) Stat(name string) float64 {
	sum := 0.0
	for _, x := range v {
		sum += x
	}
	switch name {
	case "count":
		return float64(len(v.Finite()))
	case "sum":
		return sum
	case "mean":
		return sum / float64(len(v))
	}
	return quantile(slices.Sorted(slices.Values(v)), quantiles[name])
}

// Finite returns the finite values.
func (v Values) Finite() Values {
	return slices.DeleteFunc(slices.Clone(v), func(x float64) bool { return !finite(x) })
}

// quantile interpolates between the ranks of sorted values.
func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return math.NaN()
	}
	at := q * float64(len(sorted)-1)
	low := int(at)
	high := int(math.Ceil(at))
	if !finite(sorted[low]) || !finite(sorted[high]) {
		return sorted[low] + sorted[high]
	}
	return sorted[low] + (at-float64(low))*(sorted[high]-sorted[low])
}

// An Interval is a median with the bounds of its confidence interval.
type Interval struct {
	Median float64 `json:"median"`
	Lo     float64 `json:"lo"`
	Hi     float64 `json:"hi"`
	// Confidence is the probability that such an interval of independent values contains the true median.
	Confidence float64 `json:"confidence"`
}

// wantedConfidence is the least confidence of an interval, if the sample is large enough for it.
const wantedConfidence = 0.95

// IntervalNote explains the results of Interval.String in a report.
const IntervalNote = "Intervals have a confidence of at least 95%, unless they state a lower one."

// Median returns the median with its distribution-free confidence interval, or NaNs for an empty sample.
//
// Fewer than six values have no finite 95% interval, and an infinite one would meet every goal. Their
// interval is therefore their range, with the lower confidence that it has.
func (v Values) Median() Interval {
	if len(v) == 0 {
		return Interval{Median: math.NaN(), Lo: math.NaN(), Hi: math.NaN()}
	}

	// The range misses the true median only if all values lie on the same side of it.
	i := Interval{
		Median:     v.Stat("p50"),
		Lo:         slices.Min(v),
		Hi:         slices.Max(v),
		Confidence: 1 - math.Pow(0.5, float64(len(v)-1)),
	}
	if i.Confidence < wantedConfidence {
		return i
	}

	sample := benchmath.NewSample(slices.Clone(v), &benchmath.DefaultThresholds) // NewSample sorts in place.
	summary := benchmath.AssumeNothing.Summary(sample, wantedConfidence)
	i.Lo = summary.Lo
	i.Hi = summary.Hi
	i.Confidence = summary.Confidence
	return i
}

// Contains reports whether x lies within the interval.
func (i Interval) Contains(x float64) bool { return i.Lo <= x && x <= i.Hi }

// String returns the median and the bounds, and also the confidence if it is below 95%.
func (i Interval) String() string {
	if math.IsNaN(i.Median) {
		return ""
	}

	bounds := Format(i.Lo) + "–" + Format(i.Hi)
	if i.Confidence < wantedConfidence {
		bounds += fmt.Sprintf(", %d%%", int(100*i.Confidence))
	}
	return fmt.Sprintf("%s (%s)", Format(i.Median), bounds)
}

// MarshalJSON encodes the interval, or null if the median is not finite. An infinite bound is null too.
func (i Interval) MarshalJSON() ([]byte, error) {
	if !finite(i.Median) {
		return []byte("null"), nil
	}
	return fmt.Appendf(nil, `{"median":%s,"lo":%s,"hi":%s,"confidence":%s}`,
		jsonNumber(i.Median), jsonNumber(i.Lo), jsonNumber(i.Hi), jsonNumber(i.Confidence)), nil
}

func jsonNumber(x float64) []byte {
	text, err := json.Marshal(Round(x))
	if err != nil {
		return []byte("null") // JSON has no infinities.
	}
	return text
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
	if math.IsInf(x, 0) {
		return strings.NewReplacer("+", "", "Inf", "∞").Replace(fmt.Sprint(x))
	}
	if y := math.Abs(x); y != 0 && (y < 1e-4 || y >= 1e9) {
		return strconv.FormatFloat(Round(x), 'g', -1, 64)
	}
	return strconv.FormatFloat(Round(x), 'f', -1, 64)
}

// Millis converts d to milliseconds.
func Millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
