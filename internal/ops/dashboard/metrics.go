package dashboard

import (
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
)

const (
	// requestMetric is etcd's histogram of request durations. For a write, it measures the time
	// from the proposal until the entry is committed and applied. The upper bound of bucket i is
	// 2^i ms, and the last bucket is unbounded.
	requestMetric = "etcd_server_request_duration_seconds"
	buckets       = 15
	// failedMetric counts failed proposals. It includes writes that timed out, which requestMetric
	// counts as successful.
	failedMetric = "etcd_server_proposals_failed_total"
	// handledMetric counts gRPC calls by result. Only it shows the writes that an alarm has refused.
	handledMetric = "grpc_server_handled_total"
)

var (
	// ignoredTypes lists the types of requests that are not writes of a client. A refused write causes one of
	// type Alarm, and the dashboard's own login one of type Authenticate.
	ignoredTypes = []string{"Range", readOnlyTxn, "Alarm", "Authenticate"}
	// A refused write is a call of one of these methods that ends with one of these codes.
	writeMethods = []string{"Put", "Txn", "DeleteRange", "LeaseGrant"}
	refusalCodes = []string{"ResourceExhausted", "DataLoss"}
)

const readOnlyTxn = "ReadonlyTxn"

// writes counts writes. Its histogram is that of their latencies.
type writes struct {
	cumulative [buckets]float64 // cumulative count of each bucket
	millis     float64          // sum of all latencies
	failed     float64
	// confirmed counts the calls of writeMethods that have written successfully.
	confirmed float64
}

// writesIn returns a member's writes since it started, or nil if it has no metrics.
func writesIn(m survey.Metrics) *writes {
	if m == nil {
		return nil
	}

	calls := func(codes ...string) float64 {
		return sanitize(m.Sum(handledMetric, survey.Labels{"grpc_method": writeMethods, "grpc_code": codes}))
	}
	w := &writes{failed: sanitize(m.Sum(failedMetric, nil)) + calls(refusalCodes...), confirmed: calls("OK")}

	for _, series := range m.Series(requestMetric, survey.Labels{"success": {"true"}}) {
		h := series.GetHistogram()
		kind := survey.Label(series, "type")
		if kind == readOnlyTxn {
			w.confirmed -= float64(h.GetSampleCount())
		}
		if slices.Contains(ignoredTypes, kind) {
			continue
		}

		w.millis += sanitize(h.GetSampleSum() * 1000)
		for i, b := range h.GetBucket()[:min(len(h.GetBucket()), buckets)] {
			w.cumulative[i] += float64(b.GetCumulativeCount())
		}
	}
	return w
}

// sanitize returns v, or 0 if v is negative, implausibly large or NaN. JSON cannot encode NaN, so a
// single one from a member would break the whole view.
func sanitize(v float64) float64 {
	const huge = 1e15
	if v >= 0 && v < huge {
		return v
	}
	return 0
}

func (w *writes) count() float64 { return w.cumulative[buckets-1] }

// succeeded returns the number of writes that are known to have succeeded. The histogram includes only some of the
// failed ones, and confirmed lacks those that the member makes itself, such as for a lock. Each gives a lower bound.
func (w *writes) succeeded() float64 { return min(w.count(), max(w.count()-w.failed, w.confirmed)) }

// add adds the histogram o to w, after scaling it by the given factor.
func (w *writes) add(o writes, times float64) {
	for i := range w.cumulative {
		w.cumulative[i] += o.cumulative[i] * times
	}
	w.millis += o.millis * times
	w.failed += o.failed * times
	w.confirmed += o.confirmed * times
}

// since returns the difference between w and before. If a counter has decreased, the member was
// restarted, and since returns w unchanged.
func (w writes) since(before writes) writes {
	if w.count() >= before.count() && w.failed >= before.failed {
		w.add(before, -1)
	}
	return w
}

// quantile estimates a latency quantile in milliseconds. Like Prometheus, it interpolates linearly
// within a bucket.
func (w *writes) quantile(q float64) float64 {
	rank := q * w.count()

	var below float64 // the number of writes in earlier buckets
	var begin float64 // the lower bound of the bucket
	for i, upTo := range w.cumulative[:buckets-1] {
		end := math.Ldexp(1, i)
		if upTo >= rank {
			return sanitize(begin + (end-begin)*(rank-below)/(upTo-below))
		}
		below = upTo
		begin = end
	}

	// The last bucket has no upper bound to interpolate to.
	return begin
}

// A sample holds the writes of all members during one polling round.
type sample struct {
	from time.Time
	to   time.Time
	writes
}

// maxCountingGap is the longest time between two readings of a member's counters over which its writes are spread.
// After a longer one, the curve might show writes during an outage.
const maxCountingGap = 5 * PollInterval

// spread distributes writes evenly over the time between from and the end of the last sample. The share of a time
// without a sample is dropped, and the curve has a gap there.
func spread(samples []sample, w writes, from time.Time) {
	total := samples[len(samples)-1].to.Sub(from)
	for i := len(samples) - 1; i >= 0 && samples[i].to.After(from); i-- {
		s := &samples[i]
		s.add(w, float64(s.to.Sub(s.from))/float64(total))
	}
}

// A point aggregates consecutive samples. Times are in milliseconds, and Rate is in successful writes
// per second.
type point struct {
	From   int64   `json:"from"`
	To     int64   `json:"to"`
	Rate   float64 `json:"rate"`
	Mean   float64 `json:"mean"`
	P99    float64 `json:"p99"`
	Failed float64 `json:"failed"`
}

func sum(samples []sample) point {
	var w writes
	var took time.Duration
	for _, s := range samples {
		w.add(s.writes, 1)
		took += s.to.Sub(s.from)
	}

	return point{
		From:   samples[0].from.UnixMilli(),
		To:     samples[len(samples)-1].to.UnixMilli(),
		Rate:   sanitize(w.succeeded() / took.Seconds()),
		Mean:   sanitize(w.millis / w.count()),
		P99:    w.quantile(0.99),
		Failed: math.Ceil(sanitize(w.failed)),
	}
}

// points aggregates the samples after from into intervals of the given width. The intervals are
// aligned to fixed times, so that a curve keeps its shape as it scrolls.
func points(samples []sample, from time.Time, width time.Duration) []point {
	all := []point{}
	for len(samples) > 0 {
		interval := samples[0].to.Truncate(width)
		n := 1
		for width > PollInterval && n < len(samples) && samples[n].to.Truncate(width).Equal(interval) {
			n++
		}

		if samples[n-1].to.After(from) {
			all = append(all, sum(samples[:n]))
		}
		samples = samples[n:]
	}
	return all
}
