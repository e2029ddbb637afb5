package dashboard

import (
	"bytes"
	"math"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	prom "github.com/prometheus/common/model"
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
	// ignoredTypes lists the types of requests that write nothing. A refused write causes one of type Alarm.
	ignoredTypes = []string{"Range", "ReadonlyTxn", "Alarm"}
	// A refused write is a call of one of these methods that ends with one of these codes.
	writeMethods = []string{"Put", "Txn", "DeleteRange", "LeaseGrant"}
	refusalCodes = []string{"ResourceExhausted", "DataLoss"}
)

// writes is a latency histogram of proposals.
type writes struct {
	cumulative [buckets]float64 // cumulative count of each bucket
	millis     float64          // sum of all latencies
	failed     float64
}

// parseWrites returns a member's writes since it started. It returns nil unless page has them in the text
// format of Prometheus.
func parseWrites(page []byte) *writes {
	// Parse only the few lines that are needed. That drops the TYPE comments, so all metrics but the
	// histogram are untyped.
	wanted := bytes.NewBufferString("# TYPE " + requestMetric + " histogram\n")
	for line := range bytes.Lines(page) {
		if isWanted(line) {
			wanted.Write(line)
		}
	}

	parser := expfmt.NewTextParser(prom.UTF8Validation)
	families, err := parser.TextToMetricFamilies(wanted)
	if err != nil || len(families) == 0 {
		return nil
	}

	w := new(writes)
	for _, series := range families[failedMetric].GetMetric() {
		w.failed = sanitize(series.GetUntyped().GetValue())
	}
	for _, series := range families[handledMetric].GetMetric() {
		isWrite := slices.Contains(writeMethods, label(series, "grpc_method"))
		if isWrite && slices.Contains(refusalCodes, label(series, "grpc_code")) {
			w.failed += sanitize(series.GetUntyped().GetValue())
		}
	}

	for _, series := range families[requestMetric].GetMetric() {
		if !countsWrites(series) {
			continue
		}

		h := series.GetHistogram()
		w.millis += sanitize(h.GetSampleSum() * 1000)
		for i, b := range h.GetBucket()[:min(len(h.GetBucket()), buckets)] {
			w.cumulative[i] += float64(b.GetCumulativeCount())
		}
	}
	return w
}

func isWanted(line []byte) bool {
	isAbout := func(name string) bool { return bytes.HasPrefix(line, []byte(name)) }
	return slices.ContainsFunc([]string{requestMetric, failedMetric, handledMetric}, isAbout)
}

// countsWrites reports whether a series of requestMetric counts successful proposals.
func countsWrites(series *dto.Metric) bool {
	return label(series, "success") == "true" && !slices.Contains(ignoredTypes, label(series, "type"))
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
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

// add adds the histogram o to w, after scaling it by the given factor.
func (w *writes) add(o writes, times float64) {
	for i := range w.cumulative {
		w.cumulative[i] += o.cumulative[i] * times
	}
	w.millis += o.millis * times
	w.failed += o.failed * times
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
		Rate:   sanitize((w.count() - w.failed) / took.Seconds()),
		Mean:   sanitize(w.millis / w.count()),
		P99:    w.quantile(0.99),
		Failed: sanitize(w.failed),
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
