package metrics

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/wire"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Rafthttp and None name a route that is no fabric.
const (
	Rafthttp = "rafthttp"
	None     = "none"
)

// Form says how a message travels.
type Form uint8

// The forms.
const (
	FormRow Form = iota
	FormFrame
	FormRafthttp
	FormAgreed
	forms
)

var formNames = [forms]string{"row", "frame", Rafthttp, "agreed"}

const (
	sending = iota
	receiving
	directions
)

var directionNames = [directions]string{"sent", "received"}

// messageTypes is the number of raft's message types, and one for those that
// this version does not know.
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

// Transport is one transport's part of the metrics. Peers' counters are
// plain atomics that the collector reads when it is asked; nothing is looked up
// for a message, and a removed peer's series end with it.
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
	claims    func() (*audit.Status, []string)
	sampled   atomic.Int64 // when RTTs were observed last, in ns

	mu    sync.Mutex // guards the map
	peers map[fabric.MemberID]*Peer
}

// Config says what a transport shows.
type Config struct {
	Registry prometheus.Registerer
	Local    fabric.MemberID
	// Fabrics are the names of those that a route may have.
	Fabrics []string
	// Links calls visit for each fabric that counts. It is called only while there are peers.
	Links func(visit func(fabric string, stats fabric.StatsReporter))
	// Elections, Order, Disks and Claims may be nil: there is nothing to tell. So there is where Elections says false.
	Elections func() (Elections, bool)
	Order     func() Order
	Disks     func() []Disk
	Claims    func() (_ *audit.Status, members []string)
}

// New takes part in the metrics of a registry. After an error everything
// counts, and the registry does not show what the error names.
func New(cfg Config) (*Transport, error) {
	etcd, err := newEtcdNetwork(cfg.Registry)
	collector, err2 := registerOrReuse(cfg.Registry, newMetricsCollector())
	m := &Transport{
		id: cfg.Local, local: cfg.Local.String(), etcd: etcd, collector: collector, fabrics: cfg.Fabrics, links: cfg.Links, elections: cfg.Elections, order: cfg.Order, disks: cfg.Disks,
		claims: cfg.Claims, peers: map[fabric.MemberID]*Peer{},
	}
	collector.add(m)
	if cfg.Elections != nil {
		collector.elections.begin(m.local)
	}
	return m, errors.Join(err, err2)
}

// Close ends the series of this transport.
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

// rttSampleEvery is how often round-trip times enter the histograms.
const rttSampleEvery = time.Second

// Sample observes the links' round-trip times, at most every rttSampleEvery
// however often it is called.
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

// Peer counts for one peer. All methods may be called concurrently.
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

// AddPeer begins the series of a peer, anew if there were some. wire tells the
// wire version that is spoken with it, 0 if none is. alone: no rafthttp counts
// for this peer.
func (m *Transport) AddPeer(id fabric.MemberID, wire func() int, alone bool) *Peer {
	p := &Peer{t: m, id: id, peer: id.String(), wire: wire}
	p.etcd = m.etcd.peer(m.local, p.peer, alone)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peers[id] = p
	return p
}

// Close ends the peer's raftdv series.
func (p *Peer) Close() {
	p.etcd.setActive(false)
	p.t.mu.Lock()
	defer p.t.mu.Unlock()
	if p.t.peers[p.id] == p {
		delete(p.t.peers, p.id)
		p.t.collector.rtt.DeletePartialMatch(prometheus.Labels{"local": p.t.local, "peer": p.peer})
	}
}

func (p *Peer) Sent(t raftpb.MessageType, f Form) {
	p.messages[sending][f][typeIndex(t)].Add(1)
}

func (p *Peer) Received(t raftpb.MessageType, f Form) {
	p.messages[receiving][f][typeIndex(t)].Add(1)
}

func (p *Peer) SentBytes(n int)     { p.etcd.sentBytes.Add(float64(n)) }
func (p *Peer) ReceivedBytes(n int) { p.etcd.receivedBytes.Add(float64(n)) }

// Dropped counts a frame that a port refused or lost.
func (p *Peer) Dropped(lane fabric.Lane, err error) {
	p.drops[min(lane, fabric.Lanes-1)][DropReasonOf(err)].Add(1)
}

// SendFailed counts a message that did not get out. An alert of etcd's
// (etcdMembersDown) fires on it: real losses only.
func (p *Peer) SendFailed() { p.etcd.sentFailures.Inc() }

// Refused counts what arrived and was not used.
func (p *Peer) Refused(r wire.RefuseReason) {
	p.refusals[min(r, wire.RefuseReasons-1)].Add(1)
	p.etcd.recvFailures.Inc()
}

// Gap counts an announcement of lost frames. How many frames is in the link's
// statistics: here it would be the peer's word.
func (p *Peer) Gap(fabric.Gap) {
	p.gaps.Add(1)
	p.etcd.recvFailures.Inc()
}

// RequestSent counts an HTTP request to the peer, which travels as frames or directly to its URL.
func (p *Peer) RequestSent(framed bool) {
	if framed {
		p.requests.framed.Add(1)
	} else {
		p.requests.direct.Add(1)
	}
}

// ProposalResent counts another copy of a forwarded proposal.
func (p *Peer) ProposalResent() { p.resent.Add(1) }

// Route says which fabric messages to the peer take.
func (p *Peer) Route(name string) { p.routeInUse.Store(&name) }

// Fallback counts a change to a worse fabric.
func (p *Peer) Fallback(r FallbackReason) { p.fallbacks[r].Add(1) }

// Active counts the peer among etcd_network_active_peers, where no rafthttp
// does.
func (p *Peer) Active(on bool) { p.etcd.setActive(on) }

// SnapshotSending counts a snapshot on its way until the returned function is
// called.
func (p *Peer) SnapshotSending() (done func()) {
	p.etcd.snapshotSendInflights.Inc()
	return p.etcd.snapshotSendInflights.Dec
}

// SnapshotReceiving is snapshotSending for the other direction.
func (p *Peer) SnapshotReceiving() (done func()) {
	p.etcd.snapshotRecvInflights.Inc()
	return p.etcd.snapshotRecvInflights.Dec
}

// SnapshotSent counts a snapshot that arrived, with its bytes.
func (p *Peer) SnapshotSent(bytes uint64, took time.Duration) {
	p.etcd.snapshotSend.Inc()
	p.etcd.snapshotSendSeconds.Observe(took.Seconds())
	p.etcd.sentBytes.Add(float64(bytes))
}

func (p *Peer) SnapshotSendFailed() {
	p.etcd.snapshotSendFails.Inc()
	p.etcd.sentFailures.Inc()
}

// SnapshotReceived counts a snapshot that was saved. Its bytes were counted as
// they came.
func (p *Peer) SnapshotReceived(took time.Duration) {
	p.etcd.snapshotRecv.Inc()
	p.etcd.snapshotRecvSeconds.Observe(took.Seconds())
}

func (p *Peer) SnapshotReceiveFailed() { p.etcd.snapshotRecvFails.Inc() }
