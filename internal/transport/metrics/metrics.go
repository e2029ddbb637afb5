package metrics

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// Config specifies the sources of a transport's metrics.
type Config struct {
	// Registry exports the metrics. If it is nil, they are only counted.
	Registry prometheus.Registerer
	// WithoutEtcd keeps the etcd_network metrics out of Registry. In a program other than etcd, their
	// names belong to whatever version of rafthttp the program may link.
	WithoutEtcd bool
	Local       fabric.MemberID
	// Fabrics lists the names of the fabrics that a route may use.
	Fabrics []string
	// Links is called only while there are peers.
	Links LinkSource

	// The remaining sources must not be nil. The metrics of a source are omitted if it returns nil or false.
	Health    func() *status.Health
	Elections func() (Elections, bool)
	Placement func() *status.Placement
	Order     func() Order
	Disks     func() []Disk
	DataCheck func() (_ *status.DataCheck, members []fabric.MemberID)
	Audit     func() (_ *status.Audit, members []fabric.MemberID)

	// These sources are nil unless the member is an etcd member.
	Space        func() *status.Space
	Twin         func() *status.Twin
	Certificates func() []status.Certificate
	Downloads    func() []status.Download
}

// Transport holds the metrics of one transport. The per-peer counters are plain atomics that are read
// at scrape time, so counting needs no label lookup, and a peer's series disappear when the peer is
// removed.
type Transport struct {
	cfg        Config
	local      string // the value of the label "local"
	descs      descriptors
	unregister func()

	etcd      *etcdNetwork
	links     *Links
	elections electionHistograms
	rtt       *prometheus.HistogramVec

	mu      sync.Mutex // guards the fields below
	peers   map[fabric.MemberID]*Peer
	removed map[fabric.MemberID]time.Time // when each peer was removed; see sweep
	sampled time.Time                     // when round-trip times were last sampled
}

// New registers a transport's metrics with cfg.Registry. The result is usable even after an error,
// but the registry does not export the metrics that the error names.
func New(cfg Config) (*Transport, error) {
	local := cfg.Local.String()
	catalogs := []catalog{
		peerFamilies, healthFamilies, electionFamilies, placementFamilies,
		orderFamilies, diskFamilies, dataCheckFamilies, auditFamilies, connectionFamilies,
	}
	m := &Transport{
		cfg:        cfg,
		local:      local,
		descs:      newDescriptors(local, catalogs...),
		unregister: func() {},
		elections:  newElectionHistograms(local),
		rtt:        newRTTHistogram(local),
		peers:      map[fabric.MemberID]*Peer{},
		removed:    map[fabric.MemberID]time.Time{},
	}
	m.links = newLinks(cfg.Local, m.visitLinks)

	// Peers always update etcd's metrics. A registry that nobody reads saves them a check.
	etcdRegistry := cfg.Registry
	if cfg.WithoutEtcd || cfg.Registry == nil {
		etcdRegistry = prometheus.NewRegistry()
	}
	etcd, etcdErr := newEtcdNetwork(etcdRegistry)
	m.etcd = etcd

	if err := errors.Join(etcdErr, m.register()); err != nil {
		return m, fmt.Errorf("register the metrics of member %s: %w", local, err)
	}
	return m, nil
}

// register registers either all raftdv metrics of the member or none.
func (m *Transport) register() error {
	r := m.cfg.Registry
	if r == nil {
		return nil
	}

	build, err := acquireBuildInfo(r)
	if err != nil {
		return err
	}
	if err := r.Register(m); err != nil {
		build.release()
		return fmt.Errorf("%w: members with the same ID need separate registries, "+
			"or a label from prometheus.WrapRegistererWith", err)
	}

	// A registry identifies a collector by its descriptors. Unregistering a second time, or after a
	// failure, could therefore remove another transport of the same member.
	m.unregister = sync.OnceFunc(func() {
		r.Unregister(m)
		build.release()
	})
	return nil
}

// Close unregisters the transport's raftdv metrics. It may be called more than once.
func (m *Transport) Close() {
	m.unregister()
	for _, p := range m.currentPeers() {
		p.Close()
	}
}

// Describe implements prometheus.Collector.
func (m *Transport) Describe(ch chan<- *prometheus.Desc) {
	m.descs.describe(ch)
	m.links.Describe(ch)
	m.rtt.Describe(ch)
	for _, h := range m.elections.all() {
		h.Describe(ch)
	}
}

// Collect implements prometheus.Collector. It does not hold m.mu while it queries the sources.
func (m *Transport) Collect(ch chan<- prometheus.Metric) {
	m.links.Collect(ch)
	m.rtt.Collect(ch)

	e := emitter{ch: ch, descs: m.descs}
	health := m.cfg.Health()
	collectHealth(e, health)
	m.collectElections(e)
	m.collectPlacement(e)
	m.collectOrder(e)
	m.collectDisks(e, health)
	m.collectSpace(e)
	m.collectTwin(e)
	m.collectCertificates(e)
	m.collectDownloads(e)
	m.collectDataCheck(e)
	m.collectAudit(e)
	for _, p := range m.currentPeers() {
		p.collect(e.with(p.peer))
	}
}

func (m *Transport) currentPeers() map[fabric.MemberID]*Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.peers)
}

func (m *Transport) visitLinks(visit linkVisitor) {
	peers := m.currentPeers()
	if len(peers) == 0 {
		return
	}

	m.cfg.Links.visitLinks(func(name string, l *fabric.LinkStats) {
		// A port may still report the link to a peer that has been removed.
		if peers[l.Peer] != nil {
			visit(name, l)
		}
	})
}

// rttSampleEvery is the interval at which round-trip times are added to the histograms.
const rttSampleEvery = time.Second

func newRTTHistogram(local string) *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Namespace: namespace,
		Name:      "rtt_seconds",
		Help: "Smoothed time from sending a frame to its acknowledgment by the peer's fabric, " +
			"sampled once a second.",
		ConstLabels: memberLabel(local),
		Buckets:     prometheus.ExponentialBuckets(5e-6, 2, 20), // up to 2.6 s
	}, []string{"peer", "fabric", "lane"})
}

// Sample records the round-trip times of all links, and deletes etcd's series of removed peers. It does
// nothing if the last sample is more recent than rttSampleEvery.
func (m *Transport) Sample(now time.Time) {
	m.mu.Lock()
	due := now.Sub(m.sampled) >= rttSampleEvery
	if due {
		m.sampled = now
		m.sweep(now)
	}
	m.mu.Unlock()

	if due {
		m.visitLinks(m.sampleLink)
	}
}

// etcd's series of a peer are deleted repeatedly, from sweepFrom until sweepUntil after its removal.
const (
	// sweepFrom keeps the counters when etcd applies a snapshot, for which it removes and adds moved peers.
	sweepFrom = 2 * time.Second
	// sweepUntil covers rafthttp's requests in flight, which create the series again when they end.
	sweepUntil = 10 * time.Minute
	// maxSwept limits the peers for which the deletion is repeated.
	maxSwept = 64
)

// sweep deletes etcd's series of the removed peers. The caller must hold m.mu.
func (m *Transport) sweep(now time.Time) {
	for id, at := range m.removed {
		age := now.Sub(at)
		if age < sweepFrom {
			continue
		}

		m.etcd.forget(etcdLabel(m.cfg.Local), etcdLabel(id))
		if age >= sweepUntil || len(m.removed) > maxSwept {
			delete(m.removed, id)
		}
	}
}

func (m *Transport) sampleLink(name string, l *fabric.LinkStats) {
	// The lock keeps a sample from recreating the series that Peer.Close has just deleted.
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers[l.Peer]
	if p == nil {
		return
	}

	// A round-trip time of 0 has not been measured yet.
	for lane := range fabric.Lane(fabric.Lanes) {
		if rtt := l.Lane[lane].RTT; rtt > 0 {
			m.rtt.WithLabelValues(p.peer, name, lane.String()).Observe(rtt.Seconds())
		}
	}

	// etcd's alert on slow peers must not fire for a link that raft does not use.
	route := p.routeInUse.Load()
	isRoute := route != nil && *route == name
	if isRoute && l.Up && l.RTT > 0 {
		p.etcd.rtt.Observe(l.RTT.Seconds())
	}
}
