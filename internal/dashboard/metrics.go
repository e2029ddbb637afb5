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
	// requestMetric is the time that a member takes from a client's request to its answer: for a write, from the proposal until
	// it is committed and applied. Bucket i ends at 2^i ms, and the last one has the rest.
	requestMetric = "etcd_server_request_duration_seconds"
	buckets       = 15
	// failedMetric also has the writes that ran out of time, which requestMetric takes for successes.
	failedMetric = "etcd_server_proposals_failed_total"
	// These two are all that stock etcd tells of its links.
	activeMetric   = "etcd_network_active_peers"
	receivedMetric = "etcd_network_peer_received_bytes_total"
)

// readRequestTypes are the types of requests that are no proposals.
var readRequestTypes = []string{"Range", "ReadonlyTxn"}

// metrics are what the page needs of a member's metrics.
type metrics struct {
	writes writes // since its start
	peers  map[string]peerMetrics
}

type peerMetrics struct {
	active     bool // it stays so for minutes if packets get lost
	received   float64
	idleRounds int // for how many rounds nothing was received
}

// writes counts proposals.
type writes struct {
	cumulative [buckets]float64 // those that took no longer than the end of the bucket
	millis     float64          // what these took together
	failed     float64
}

// parseMetrics returns nil if it cannot.
func parseMetrics(page []byte) *metrics {
	wanted := bytes.NewBufferString("# TYPE " + requestMetric + " histogram\n")
	for line := range bytes.Lines(page) {
		if slices.ContainsFunc([]string{requestMetric, failedMetric, activeMetric, receivedMetric}, func(name string) bool {
			return bytes.HasPrefix(line, []byte(name))
		}) {
			wanted.Write(line)
		}
	}
	parser := expfmt.NewTextParser(prom.UTF8Validation)
	families, err := parser.TextToMetricFamilies(wanted)
	if err != nil {
		return nil
	}
	m := &metrics{peers: map[string]peerMetrics{}}
	for _, series := range families[receivedMetric].GetMetric() {
		m.peers[label(series, "From")] = peerMetrics{received: series.GetUntyped().GetValue()}
	}
	for _, series := range families[activeMetric].GetMetric() {
		id := label(series, "Remote")
		m.peers[id] = peerMetrics{active: series.GetUntyped().GetValue() > 0, received: m.peers[id].received}
	}
	for _, series := range families[failedMetric].GetMetric() {
		m.writes.failed = sanitize(series.GetUntyped().GetValue())
	}
	for _, series := range families[requestMetric].GetMetric() {
		if h := series.GetHistogram(); label(series, "success") == "true" && !slices.Contains(readRequestTypes, label(series, "type")) {
			m.writes.millis += sanitize(h.GetSampleSum() * 1000)
			for i, b := range h.GetBucket()[:min(len(h.GetBucket()), buckets)] {
				m.writes.cumulative[i] += float64(b.GetCumulativeCount())
			}
		}
	}
	return m
}

// compareWith compares with the metrics of the round before, and returns the writes between.
func (m *metrics) compareWith(before *metrics) *writes {
	for id, p := range m.peers {
		if old, ok := before.peers[id]; ok && old.received == p.received {
			p.idleRounds = old.idleRounds + 1
			m.peers[id] = p
		}
	}
	return new(m.writes.since(before.writes))
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// sanitize makes 0 of a number from a member that is no amount. JSON has no NaN, so one would end the whole page.
func sanitize(v float64) float64 {
	const huge = 1e15
	if v >= 0 && v < huge {
		return v
	}
	return 0
}

func (w *writes) count() float64 { return w.cumulative[buckets-1] }

// add adds o so many times.
func (w *writes) add(o writes, times float64) {
	for i := range w.cumulative {
		w.cumulative[i] += o.cumulative[i] * times
	}
	w.millis += o.millis * times
	w.failed += o.failed * times
}

// since returns what was added to before. If the counts went back the member was started again, and all are new.
func (w writes) since(before writes) writes {
	if w.count() >= before.count() && w.failed >= before.failed {
		w.add(before, -1)
	}
	return w
}

// quantile is in milliseconds. As Prometheus does, it takes the writes of a bucket to be spread evenly.
func (w *writes) quantile(q float64) float64 {
	rank, below, begin := q*w.count(), 0.0, 0.0
	for i, upTo := range w.cumulative[:buckets-1] {
		end := math.Ldexp(1, i)
		if upTo >= rank {
			return sanitize(begin + (end-begin)*(rank-below)/(upTo-below))
		}
		below, begin = upTo, end
	}
	return begin
}

// A sample has the writes of one round, through all members.
type sample struct {
	from, to time.Time
	writes
}

// A point sums up samples. Times are in milliseconds, Rate is in writes a second.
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
		From: samples[0].from.UnixMilli(), To: samples[len(samples)-1].to.UnixMilli(),
		Rate: sanitize(w.count() / took.Seconds()), Mean: sanitize(w.millis / w.count()), P99: w.quantile(0.99), Failed: sanitize(w.failed),
	}
}

// points sums up the samples after from, those of each width together. The cuts are at fixed times, so that a curve keeps its
// shape while it moves.
func points(samples []sample, from time.Time, width time.Duration) []point {
	all := []point{}
	for len(samples) > 0 {
		n := 1
		for width > PollInterval && n < len(samples) && samples[n].to.Truncate(width).Equal(samples[0].to.Truncate(width)) {
			n++
		}
		if samples[n-1].to.After(from) {
			all = append(all, sum(samples[:n]))
		}
		samples = samples[n:]
	}
	return all
}
