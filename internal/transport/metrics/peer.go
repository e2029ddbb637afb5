package metrics

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

var (
	peerFamilies catalog

	descRoute = peerFamilies.gauge("route",
		"1 for the fabric that currently carries messages to the peer, 0 for the others.",
		"peer", "fabric")
	descWire = peerFamilies.gauge("peer_wire_version",
		"Wire version negotiated with the peer, or 0 if there is none yet.",
		"peer")
	descDialsFailing = peerFamilies.gauge("new_connections_failing",
		"1 while new connections to the peer keep failing, or would after a restart, although the open ones work.",
		"peer")
	descFallbacks = peerFamilies.counter("fallbacks_total",
		"Number of route changes to a less preferred fabric, and of single messages that had to use such a "+
			"fabric.",
		"peer", "reason")
	descMessages = peerFamilies.counter("messages_total",
		"Number of Raft messages, by the form in which they were transmitted.",
		"peer", "direction", "form", "type")
	descRowAcks = peerFamilies.counter("row_acks_total",
		"Number of Raft acknowledgments published in this member's row (sent) or decoded from the peer's row "+
			"(received). Row updates coalesce, so fewer may be received than sent.",
		"peer", "direction")
	descDropped = peerFamilies.counter("dropped_total",
		"Number of frames that a fabric rejected or lost.",
		"peer", "lane", "reason")
	descRefused = peerFamilies.counter("refused_total",
		"Number of messages, rows and connections from the peer that were rejected.",
		"peer", "reason")
	descGapEvents = peerFamilies.counter("gaps_total",
		"Number of times that frames from the peer were reported lost.",
		"peer")
	descProposals = peerFamilies.counter("proposals_resent_total",
		"Number of forwarded proposals that were resent to the peer because the route failed or changed. The "+
			"peer discards duplicates.",
		"peer")
	descRequests = peerFamilies.counter("http_requests_total",
		"Number of HTTP requests to the peer, such as forwarded lease renewals, sent as frames on the Raft "+
			"route or directly to the peer URL.",
		"peer", "form")
)

// Peer holds the counters of one peer. It is safe for concurrent use.
type Peer struct {
	t    *Transport
	id   fabric.MemberID
	peer string
	wire func() int
	etcd *etcdPeer

	messages       [directions][forms][messageTypes]atomic.Uint64
	drops          [fabric.Lanes][dropReasons]atomic.Uint64
	refusals       [wire.RefuseReasons]atomic.Uint64
	gaps           atomic.Uint64
	resent         atomic.Uint64
	framedRequests atomic.Uint64
	directRequests atomic.Uint64
	dialsFailing   atomic.Bool
	routeInUse     atomic.Pointer[string]
	fallbacks      [fallbackReasons]atomic.Uint64
}

// AddPeer creates the series of a peer, replacing any existing ones. The function wire returns the
// negotiated wire version, or 0 if there is none.
func (m *Transport) AddPeer(id fabric.MemberID, wire func() int) *Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.removed, id)

	p := &Peer{t: m, id: id, peer: id.String(), wire: wire}
	p.etcd = m.etcd.peer(etcdLabel(m.cfg.Local), etcdLabel(id))
	m.peers[id] = p
	return p
}

// Close deletes the peer's raftdv series. Transport.Sample deletes those of etcd a little later.
func (p *Peer) Close() {
	p.etcd.setActive(false)
	p.t.mu.Lock()
	defer p.t.mu.Unlock()

	// The series may belong to a peer with the same ID that was added since.
	if p.t.peers[p.id] == p {
		delete(p.t.peers, p.id)
		p.t.removed[p.id] = time.Now()
		p.t.rtt.DeletePartialMatch(prometheus.Labels{"peer": p.peer})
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
	p.drops[min(lane, fabric.Lanes-1)][dropReasonOf(err)].Add(1)
}

// SendFailed counts a message that could not be sent. Call it only for real losses, because etcd's
// alert etcdMembersDown fires on this counter.
func (p *Peer) SendFailed() { p.etcd.sentFailures.Inc() }

// Refused counts a message, row or connection from the peer that was rejected.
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
		p.framedRequests.Add(1)
	} else {
		p.directRequests.Add(1)
	}
}

// ProposalResent counts a retransmission of a forwarded proposal.
func (p *Peer) ProposalResent() { p.resent.Add(1) }

// Route records the fabric that currently carries messages to the peer.
func (p *Peer) Route(name string) { p.routeInUse.Store(&name) }

// NewConnectionsFailing records whether new connections to the peer keep failing.
func (p *Peer) NewConnectionsFailing(failing bool) { p.dialsFailing.Store(failing) }

// Fallback counts a change to a less preferred fabric.
func (p *Peer) Fallback(r FallbackReason) { p.fallbacks[r].Add(1) }

// Active updates etcd_network_active_peers and etcd_network_disconnected_peers_total.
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

func (p *Peer) collect(e emitter) {
	p.collectRoute(e)
	p.collectMessages(e)

	e.value(descWire, float64(p.wire()))
	e.flag(descDialsFailing, p.dialsFailing.Load())
	e.count(descGapEvents, p.gaps.Load())
	e.count(descProposals, p.resent.Load())
	e.count(descRequests, p.framedRequests.Load(), "frame")
	e.count(descRequests, p.directRequests.Load(), "direct")

	for reason, name := range fallbackNames {
		e.count(descFallbacks, p.fallbacks[reason].Load(), name)
	}
	for lane := range fabric.Lane(fabric.Lanes) {
		for reason := range dropReasons {
			e.count(descDropped, p.drops[lane][reason].Load(), lane.String(), reason.String())
		}
	}
	for reason := range wire.RefuseReasons {
		e.count(descRefused, p.refusals[reason].Load(), reason.String())
	}
}

func (p *Peer) collectRoute(e emitter) {
	inUse := None
	if name := p.routeInUse.Load(); name != nil {
		inUse = *name
	}

	// Exactly one series must be 1, even for a route that Config.Fabrics does not list.
	routes := append(slices.Clone(p.t.cfg.Fabrics), Rafthttp, None)
	if !slices.Contains(routes, inUse) {
		routes = append(routes, inUse)
	}
	for _, route := range routes {
		e.flag(descRoute, route == inUse, route)
	}
}

func (p *Peer) collectMessages(e emitter) {
	for d, direction := range directionNames {
		var inRows uint64
		for form := range forms {
			for t := range messageTypes {
				// Zero counters are omitted, because most label combinations never occur.
				n := p.messages[d][form][t].Load()
				if n == 0 {
					continue
				}

				e.count(descMessages, n, direction, formNames[form], typeName(t))
				if form == FormRow {
					inRows += n
				}
			}
		}
		e.count(descRowAcks, inRows, direction)
	}
}
