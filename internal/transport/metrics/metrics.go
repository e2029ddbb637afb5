package metrics

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/raftdv/status"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Rafthttp and None are the route names for a peer that is reached over etcd's own transport, and
// for one that is not reached at all.
const (
	Rafthttp = "rafthttp"
	None     = "none"
)

// Form is the representation in which a Raft message is transmitted.
type Form uint8

// Values of Form.
const (
	FormRow Form = iota
	FormFrame
	FormRafthttp
	FormOrdered
	forms
)

var formNames = [forms]string{"row", "frame", Rafthttp, "ordered"}

const (
	sending = iota
	receiving
	directions
)

var directionNames = [directions]string{"sent", "received"}

// messageTypes is the number of Raft message types, plus one for unknown types.
const messageTypes = int(raftpb.MsgForgetLeader) + 2

func typeIndex(t raftpb.MessageType) int {
	if t < 0 || int(t) >= messageTypes-1 {
		return messageTypes - 1
	}
	return int(t)
}

func typeName(i int) string {
	if i == messageTypes-1 {
		return "other"
	}
	return raftpb.MessageType(i).String()
}

// Transport holds the metrics of one transport. The per-peer counters are plain atomics that the
// collector reads at scrape time, so counting needs no label lookup, and a peer's series disappear
// when the peer is removed.
type Transport struct {
	id        fabric.MemberID
	local     string
	etcd      *etcdNetwork
	collector *metricsCollector
	fabrics   []string
	links     func(visit func(fabric string, stats fabric.StatsReporter))
	elections func() (Elections, bool)
	order     func() Order
	disks     func() []Disk
	audit     func() (*status.Audit, []string)
	sampled   atomic.Int64 // time of the last RTT sample, in nanoseconds

	mu    sync.Mutex // guards peers
	peers map[fabric.MemberID]*Peer
}

// Config specifies the sources of a transport's metrics.
type Config struct {
	Registry prometheus.Registerer
	// WithoutEtcd keeps the etcd_network metrics out of Registry. In a program other than etcd, their
	// names belong to whatever version of rafthttp the program may link.
	WithoutEtcd bool
	Local       fabric.MemberID
	// Fabrics lists the names of the fabrics that a route may use.
	Fabrics []string
	// Links calls visit for each fabric that reports statistics. It is called only while there are
	// peers.
	Links func(visit func(fabric string, stats fabric.StatsReporter))
	// Elections, Order, Disks and Audit are optional. The corresponding metrics are omitted if a
	// function is nil, or if Elections returns false.
	Elections func() (Elections, bool)
	Order     func() Order
	Disks     func() []Disk
	Audit     func() (_ *status.Audit, members []string)
}

// New registers a transport's metrics with cfg.Registry. The result is usable even after an error,
// but the registry does not export the metrics that the error names.
func New(cfg Config) (*Transport, error) {
	etcdRegistry := cfg.Registry
	if cfg.WithoutEtcd {
		etcdRegistry = prometheus.NewRegistry()
	}
	etcd, err := newEtcdNetwork(etcdRegistry)
	collector, err2 := registerOrReuse(cfg.Registry, newMetricsCollector())
	m := &Transport{
		id: cfg.Local, local: cfg.Local.String(), etcd: etcd, collector: collector, fabrics: cfg.Fabrics, links: cfg.Links, elections: cfg.Elections, order: cfg.Order, disks: cfg.Disks,
		audit: cfg.Audit, peers: map[fabric.MemberID]*Peer{},
	}
	collector.add(m)
	if cfg.Elections != nil {
		collector.elections.begin(m.local)
	}
	return m, errors.Join(err, err2)
}

// Close deletes the transport's series.
func (m *Transport) Close() {
	if last := m.collector.remove(m); last {
		m.collector.elections.forget(m.local)
	}
	for _, p := range m.snapshot() {
		p.Close()
	}
}

func (m *Transport) snapshot() []*Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.peers), func(a, b *Peer) int { return cmp.Compare(a.id, b.id) })
}

var began = time.Now()

// rttSampleEvery is the interval at which round-trip times are added to the histograms.
const rttSampleEvery = time.Second

// Sample records the round-trip times of all links. It does nothing if the last sample is more
// recent than rttSampleEvery.
func (m *Transport) Sample(now time.Time) {
	last := m.sampled.Load()
	if at := int64(now.Sub(began)); last != 0 && at-last < int64(rttSampleEvery) || !m.sampled.CompareAndSwap(last, max(at, 1)) {
		return
	}
	m.visitLinks(func(p *Peer, route string, l *fabric.LinkStats) {
		for lane := range fabric.Lane(fabric.Lanes) {
			if rtt := l.Lane[lane].RTT; rtt > 0 {
				m.collector.rtt.WithLabelValues(m.local, p.peer, route, lane.String()).Observe(rtt.Seconds())
			}
		}
		if l.Up && l.RTT > 0 {
			p.etcd.observeRTT(l.RTT)
		}
	})
}

func (m *Transport) visitLinks(visit func(p *Peer, route string, l *fabric.LinkStats)) {
	peers := map[fabric.MemberID]*Peer{}
	for _, p := range m.snapshot() {
		peers[p.id] = p
	}
	if len(peers) == 0 {
		return
	}
	m.links(func(route string, r fabric.StatsReporter) {
		stats := r.Stats(nil)
		for i := range stats {
			if p := peers[stats[i].Peer]; p != nil {
				visit(p, route, &stats[i])
			}
		}
	})
}

// Peer holds the counters of one peer. It is safe for concurrent use.
type Peer struct {
	t    *Transport
	id   fabric.MemberID
	peer string
	wire func() int
	etcd *etcdPeer

	messages   [directions][forms][messageTypes]atomic.Uint64
	drops      [fabric.Lanes][dropReasons]atomic.Uint64
	refusals   [wire.RefuseReasons]atomic.Uint64
	gaps       atomic.Uint64
	resent     atomic.Uint64
	requests   struct{ framed, direct atomic.Uint64 }
	routeInUse atomic.Pointer[string]
	fallbacks  [fallbackReasons]atomic.Uint64
}

// AddPeer creates the series of a peer, replacing any existing ones. The function wire returns the
// negotiated wire version, or 0 if there is none. The caller sets alone if rafthttp does not record
// metrics for this peer.
func (m *Transport) AddPeer(id fabric.MemberID, wire func() int, alone bool) *Peer {
	p := &Peer{t: m, id: id, peer: id.String(), wire: wire}
	p.etcd = m.etcd.peer(m.local, p.peer, alone)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peers[id] = p
	return p
}

// Close deletes the peer's raftdv series.
func (p *Peer) Close() {
	p.etcd.setActive(false)
	p.t.mu.Lock()
	defer p.t.mu.Unlock()
	if p.t.peers[p.id] == p {
		delete(p.t.peers, p.id)
		p.t.collector.rtt.DeletePartialMatch(prometheus.Labels{"local": p.t.local, "peer": p.peer})
	}
}

// Sent counts a Raft message sent to the peer.
func (p *Peer) Sent(t raftpb.MessageType, f Form) {
	p.messages[sending][f][typeIndex(t)].Add(1)
}

// Received counts a Raft message received from the peer.
func (p *Peer) Received(t raftpb.MessageType, f Form) {
	p.messages[receiving][f][typeIndex(t)].Add(1)
}

// SentBytes counts n bytes sent to the peer.
func (p *Peer) SentBytes(n int) { p.etcd.sentBytes.Add(float64(n)) }

// ReceivedBytes counts n bytes received from the peer.
func (p *Peer) ReceivedBytes(n int) { p.etcd.receivedBytes.Add(float64(n)) }

// Dropped counts a frame that a port rejected or lost.
func (p *Peer) Dropped(lane fabric.Lane, err error) {
	p.drops[min(lane, fabric.Lanes-1)][DropReasonOf(err)].Add(1)
}

// SendFailed counts a message that could not be sent. Call it only for real losses, because etcd's
// alert etcdMembersDown fires on this counter.
func (p *Peer) SendFailed() { p.etcd.sentFailures.Inc() }

// Refused counts a message, state update or connection from the peer that was rejected.
func (p *Peer) Refused(r wire.RefuseReason) {
	p.refusals[min(r, wire.RefuseReasons-1)].Add(1)
	p.etcd.recvFailures.Inc()
}

// Gap counts one notification that frames from the peer were lost. It ignores the number of frames
// in the notification, which comes from the peer and is not trusted. The link's statistics have
// that number.
func (p *Peer) Gap(fabric.Gap) {
	p.gaps.Add(1)
	p.etcd.recvFailures.Inc()
}

// RequestSent counts an HTTP request to the peer, sent either as frames or directly to the peer
// URL.
func (p *Peer) RequestSent(framed bool) {
	if framed {
		p.requests.framed.Add(1)
	} else {
		p.requests.direct.Add(1)
	}
}

// ProposalResent counts a retransmission of a forwarded proposal.
func (p *Peer) ProposalResent() { p.resent.Add(1) }

// Route records the fabric that currently carries messages to the peer.
func (p *Peer) Route(name string) { p.routeInUse.Store(&name) }

// Fallback counts a change to a less preferred fabric.
func (p *Peer) Fallback(r FallbackReason) { p.fallbacks[r].Add(1) }

// Active updates etcd_network_active_peers, unless rafthttp already counts the peer.
func (p *Peer) Active(on bool) { p.etcd.setActive(on) }

// SnapshotSending counts an outgoing snapshot as in flight until done is called.
func (p *Peer) SnapshotSending() (done func()) {
	p.etcd.snapshotSendInflights.Inc()
	return p.etcd.snapshotSendInflights.Dec
}

// SnapshotReceiving counts an incoming snapshot as in flight until done is called.
func (p *Peer) SnapshotReceiving() (done func()) {
	p.etcd.snapshotRecvInflights.Inc()
	return p.etcd.snapshotRecvInflights.Dec
}

// SnapshotSent counts a successfully sent snapshot and its bytes.
func (p *Peer) SnapshotSent(bytes uint64, took time.Duration) {
	p.etcd.snapshotSend.Inc()
	p.etcd.snapshotSendSeconds.Observe(took.Seconds())
	p.etcd.sentBytes.Add(float64(bytes))
}

// SnapshotSendFailed counts a snapshot that could not be sent.
func (p *Peer) SnapshotSendFailed() {
	p.etcd.snapshotSendFails.Inc()
	p.etcd.sentFailures.Inc()
}

// SnapshotReceived counts a snapshot that was received and saved. The caller counts its bytes with
// ReceivedBytes as they arrive.
func (p *Peer) SnapshotReceived(took time.Duration) {
	p.etcd.snapshotRecv.Inc()
	p.etcd.snapshotRecvSeconds.Observe(took.Seconds())
}

// SnapshotReceiveFailed counts a snapshot that could not be received.
func (p *Peer) SnapshotReceiveFailed() { p.etcd.snapshotRecvFails.Inc() }
