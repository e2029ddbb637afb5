package metrics

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/raftdv/dv/fabric"
)

// etcdNetwork holds rafthttp's 15 metrics, which etcd's dashboards and alerts use for peer traffic.
// rafthttp registers them at initialization. Registering the same name, labels and help text again
// returns rafthttp's collectors, so that the traffic of both transports adds up. The first two
// metrics are the exception; see takeOver.
type etcdNetwork struct {
	activePeers           *prometheus.GaugeVec
	disconnectedPeers     *prometheus.CounterVec
	sentBytes             *prometheus.CounterVec
	receivedBytes         *prometheus.CounterVec
	sentFailures          *prometheus.CounterVec
	recvFailures          *prometheus.CounterVec
	snapshotSend          *prometheus.CounterVec
	snapshotSendInflights *prometheus.GaugeVec
	snapshotSendFails     *prometheus.CounterVec
	snapshotSendSeconds   *prometheus.HistogramVec
	snapshotRecv          *prometheus.CounterVec
	snapshotRecvInflights *prometheus.GaugeVec
	snapshotRecvFails     *prometheus.CounterVec
	snapshotRecvSeconds   *prometheus.HistogramVec
	rtt                   *prometheus.HistogramVec

	knownPeers *prometheus.GaugeVec // is set by etcd's package membership
}

// newEtcdNetwork registers the metrics with reg, or reuses those that are already registered. The
// result is usable even after an error, but reg does not export the metrics that the error names.
func newEtcdNetwork(reg prometheus.Registerer) (*etcdNetwork, error) {
	r := etcdRegistry{reg: reg}
	snapshotBuckets := prometheus.ExponentialBuckets(0.1, 2, 10)

	// A registry rejects a metric whose help text differs from rafthttp's in any way.
	n := &etcdNetwork{
		activePeers: takeOver(&r, "active_peers", prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "etcd_network_active_peers",
			Help: "The current number of active peer connections.",
		}, []string{"Local", "Remote"})),
		disconnectedPeers: takeOver(&r, "disconnected_peers_total", prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_network_disconnected_peers_total",
			Help: "The total number of disconnected peers.",
		}, []string{"Local", "Remote"})),
		sentBytes: r.counter("peer_sent_bytes_total",
			"The total number of bytes sent to peers.", "To"),
		receivedBytes: r.counter("peer_received_bytes_total",
			"The total number of bytes received from peers.", "From"),
		sentFailures: r.counter("peer_sent_failures_total",
			"The total number of send failures from peers.", "To"),
		recvFailures: r.counter("peer_received_failures_total",
			"The total number of receive failures from peers.", "From"),
		snapshotSend: r.counter("snapshot_send_success",
			"Total number of successful snapshot sends", "To"),
		snapshotSendInflights: r.gauge("snapshot_send_inflights_total",
			"Total number of inflight snapshot sends", "To"),
		snapshotSendFails: r.counter("snapshot_send_failures",
			"Total number of snapshot send failures", "To"),
		snapshotSendSeconds: r.histogram("snapshot_send_total_duration_seconds",
			"Total latency distributions of v3 snapshot sends", snapshotBuckets, "To"),
		snapshotRecv: r.counter("snapshot_receive_success",
			"Total number of successful snapshot receives", "From"),
		snapshotRecvInflights: r.gauge("snapshot_receive_inflights_total",
			"Total number of inflight snapshot receives", "From"),
		snapshotRecvFails: r.counter("snapshot_receive_failures",
			"Total number of snapshot receive failures", "From"),
		snapshotRecvSeconds: r.histogram("snapshot_receive_total_duration_seconds",
			"Total latency distributions of v3 snapshot receives", snapshotBuckets, "From"),
		rtt: r.histogram("peer_round_trip_time_seconds",
			"Round-Trip-Time histogram between peers", prometheus.ExponentialBuckets(0.0001, 2, 16), "To"),
		knownPeers: r.gauge("known_peers",
			"The current number of known peers.", "Local", "Remote"),
	}
	return n, errors.Join(r.errs...)
}

const (
	etcdNamespace = "etcd"
	etcdSubsystem = "network"
)

// An etcdRegistry creates the metrics of an etcdNetwork, and collects the errors of registering them.
type etcdRegistry struct {
	reg  prometheus.Registerer
	errs []error
}

func (r *etcdRegistry) gauge(name, help string, labels ...string) *prometheus.GaugeVec {
	opts := prometheus.GaugeOpts{Namespace: etcdNamespace, Subsystem: etcdSubsystem, Name: name, Help: help}
	return reuse(r, name, prometheus.NewGaugeVec(opts, labels))
}

func (r *etcdRegistry) counter(name, help string, labels ...string) *prometheus.CounterVec {
	opts := prometheus.CounterOpts{Namespace: etcdNamespace, Subsystem: etcdSubsystem, Name: name, Help: help}
	return reuse(r, name, prometheus.NewCounterVec(opts, labels))
}

func (r *etcdRegistry) histogram(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	opts := prometheus.HistogramOpts{
		Namespace: etcdNamespace,
		Subsystem: etcdSubsystem,
		Name:      name,
		Help:      help,
		Buckets:   buckets,
	}
	return reuse(r, name, prometheus.NewHistogramVec(opts, labels))
}

func reuse[C prometheus.Collector](r *etcdRegistry, name string, c C) C {
	known, err := registerOrReuse(r.reg, c)
	if err != nil {
		r.errs = append(r.errs, fmt.Errorf("metric etcd_network_%s: %w", name, err))
	}
	return known
}

// A takenOver marks a collector that has replaced rafthttp's.
type takenOver struct{ prometheus.Collector }

// takeOverMu serializes takeOver among the transports of a process.
var takeOverMu sync.Mutex

// takeOver is like reuse, but replaces rafthttp's collector by c, so that only transports update the
// metric. rafthttp would count a peer that a fabric reaches twice, and as disconnected when it is stopped.
func takeOver[C prometheus.Collector](r *etcdRegistry, name string, c C) C {
	takeOverMu.Lock()
	defer takeOverMu.Unlock()

	// This succeeds unless a transport's collector, or one that does not match, is registered.
	if known, err := registerOrReuse(r.reg, c); err == nil {
		r.reg.Unregister(known)
	}
	return reuse(r, name, takenOver{Collector: c}).Collector.(C)
}

// registerOrReuse registers and returns c. If an equivalent collector of the same type is already
// registered, registerOrReuse returns that collector instead.
func registerOrReuse[C prometheus.Collector](reg prometheus.Registerer, c C) (C, error) {
	err := reg.Register(c)
	already, ok := errors.AsType[prometheus.AlreadyRegisteredError](err)
	if !ok {
		return c, err
	}

	known, ok := already.ExistingCollector.(C)
	if !ok {
		return c, fmt.Errorf("already registered as %T, want %T: the versions of etcd and raftdv are incompatible",
			already.ExistingCollector, c)
	}
	return known, nil
}

// etcdPeer caches the series of one peer, to avoid label lookups.
type etcdPeer struct {
	active        prometheus.Gauge
	disconnected  prometheus.Counter
	rtt           prometheus.Observer
	sentBytes     prometheus.Counter
	receivedBytes prometheus.Counter
	sentFailures  prometheus.Counter
	recvFailures  prometheus.Counter

	snapshotSend          prometheus.Counter
	snapshotSendFails     prometheus.Counter
	snapshotSendInflights prometheus.Gauge
	snapshotSendSeconds   prometheus.Observer

	snapshotRecv          prometheus.Counter
	snapshotRecvFails     prometheus.Counter
	snapshotRecvInflights prometheus.Gauge
	snapshotRecvSeconds   prometheus.Observer

	isActive atomic.Bool
}

func (n *etcdNetwork) peer(local, peer string) *etcdPeer {
	return &etcdPeer{
		sentBytes:             n.sentBytes.WithLabelValues(peer),
		receivedBytes:         n.receivedBytes.WithLabelValues(peer),
		sentFailures:          n.sentFailures.WithLabelValues(peer),
		recvFailures:          n.recvFailures.WithLabelValues(peer),
		snapshotSend:          n.snapshotSend.WithLabelValues(peer),
		snapshotSendFails:     n.snapshotSendFails.WithLabelValues(peer),
		snapshotRecv:          n.snapshotRecv.WithLabelValues(peer),
		snapshotRecvFails:     n.snapshotRecvFails.WithLabelValues(peer),
		disconnected:          n.disconnectedPeers.WithLabelValues(local, peer),
		active:                n.activePeers.WithLabelValues(local, peer),
		snapshotSendInflights: n.snapshotSendInflights.WithLabelValues(peer),
		snapshotRecvInflights: n.snapshotRecvInflights.WithLabelValues(peer),
		snapshotSendSeconds:   n.snapshotSendSeconds.WithLabelValues(peer),
		snapshotRecvSeconds:   n.snapshotRecvSeconds.WithLabelValues(peer),
		rtt:                   n.rtt.WithLabelValues(peer),
	}
}

// forget deletes the series of a peer.
func (n *etcdNetwork) forget(local, peer string) {
	n.activePeers.DeleteLabelValues(local, peer)
	n.disconnectedPeers.DeleteLabelValues(local, peer)

	// If etcd still knows the peer, it is in the middle of applying a snapshot, and will not set this again.
	var known dto.Metric
	err := n.knownPeers.WithLabelValues(local, peer).Write(&known)
	if err == nil && known.GetGauge().GetValue() == 0 {
		n.knownPeers.DeleteLabelValues(local, peer)
	}

	for _, vec := range []interface{ DeleteLabelValues(...string) bool }{
		n.sentBytes, n.receivedBytes, n.sentFailures, n.recvFailures, n.rtt,
		n.snapshotSend, n.snapshotSendInflights, n.snapshotSendFails, n.snapshotSendSeconds,
		n.snapshotRecv, n.snapshotRecvInflights, n.snapshotRecvFails, n.snapshotRecvSeconds,
	} {
		vec.DeleteLabelValues(peer)
	}
}

// setActive updates the gauge of active peers, and counts a change from active to inactive as a
// disconnection.
func (p *etcdPeer) setActive(active bool) {
	was := p.isActive.Swap(active)
	if was == active {
		return
	}

	if active {
		p.active.Inc()
		return
	}
	p.active.Dec()
	p.disconnected.Inc()
}

// etcdLabel formats an ID as rafthttp does, which shares these series.
func etcdLabel(id fabric.MemberID) string { return strconv.FormatUint(uint64(id), 16) }
