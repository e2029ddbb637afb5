package survey

import (
	"bytes"
	"slices"
	"strconv"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/raftdv/dv/fabric"
)

// These are metrics of etcd.
const (
	serverIDMetric    = "etcd_server_id"
	startTimeMetric   = "process_start_time_seconds"
	activePeersMetric = "etcd_network_active_peers"
	// etcd creates a series of this metric at the first disconnection from a peer.
	disconnectionsMetric = "etcd_network_disconnected_peers_total"
)

// Metrics holds a member's metrics by name.
type Metrics map[string]*dto.MetricFamily

// ParseMetrics parses a page in Prometheus's text format.
func ParseMetrics(page []byte) (Metrics, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	return parser.TextToMetricFamilies(bytes.NewReader(page))
}

// Labels selects series. Each label that it names must have one of the listed values.
type Labels map[string][]string

// Series returns the series of a metric that have the given labels.
func (m Metrics) Series(name string, labels Labels) []*dto.Metric {
	return slices.DeleteFunc(slices.Clone(m[name].GetMetric()), func(series *dto.Metric) bool {
		for label, values := range labels {
			if !slices.Contains(values, Label(series, label)) {
				return true
			}
		}
		return false
	})
}

// Sum adds up the series of a counter or gauge that have the given labels.
func (m Metrics) Sum(name string, labels Labels) (sum float64) {
	for _, s := range m.Series(name, labels) {
		sum += s.GetCounter().GetValue() + s.GetGauge().GetValue() + s.GetUntyped().GetValue()
	}
	return sum
}

// Label returns the value of a label of a series, or "" if it has none.
func Label(series *dto.Metric, name string) string {
	for _, l := range series.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// hex formats an ID as etcd does in its labels.
func hex(id fabric.MemberID) string { return strconv.FormatUint(uint64(id), 16) }

// areOf reports whether the metrics are those of the given member.
func (m Metrics) areOf(id fabric.MemberID) bool {
	return m.Sum(serverIDMetric, Labels{"server_id": {hex(id)}}) > 0
}

// isActive reports whether the member is connected to a peer. The gauge can exceed 1, because etcd may count a
// connection that has been replaced.
func (m Metrics) isActive(peer fabric.MemberID) bool {
	return m.Sum(activePeersMetric, Labels{"Remote": {hex(peer)}}) > 0
}

// disconnections returns how often the member has lost its link with a peer.
func (m Metrics) disconnections(peer fabric.MemberID) float64 {
	return m.Sum(disconnectionsMetric, Labels{"Remote": {hex(peer)}})
}

// A Process identifies one run of a member. A field is zero if the member's answer lacks it.
type Process struct {
	incarnation uint64
	startTime   float64
}

// Process returns the process that has answered for m.
func (m *Member) Process() Process {
	p := Process{startTime: m.Metrics.Sum(startTimeMetric, nil)}
	if m.State != nil {
		p.incarnation = m.State.Incarnation
	}
	return p
}

// Differs reports whether p and q are known to be different processes.
func (p Process) Differs(q Process) bool {
	// The time of the start changes when the member's clock is set.
	if p.incarnation > 0 && q.incarnation > 0 {
		return p.incarnation != q.incarnation
	}
	return p.startTime > 0 && q.startTime > 0 && p.startTime != q.startTime
}
