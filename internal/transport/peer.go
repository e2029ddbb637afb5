package transport

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/peerhttp"
	"github.com/raftdv/dv/raftdv/status"
)

// A peer holds this member's state for one other member. Its methods use only the ports and the
// fallback, and never call the engine. Each field is immutable, is atomic, or names its
// owner.
type peer struct {
	env   *env
	ports *portSet

	id       types.ID
	member   fabric.MemberID
	links    *network.Peer
	requests *peerhttp.Link
	metrics  *metrics.Peer
	fallback FallbackLink

	snapshotUnanswered atomic.Bool // the peer did not respond to the last snapshot
	proposals          chan *raftpb.Message
	route              atomic.Int32 // an index into ports.list, or noPort
	// noFabricSince is when the last fabric stopped reaching the peer. It is unset while a fabric reaches it.
	noFabricSince timing.Instant
	// proven is the peer's last proven handshake, or nil before the first one. Its Incarnation is
	// zero if the peer runs unmodified etcd.
	proven atomic.Pointer[network.Process]
	plain  atomic.Bool   // the peer counts as plain raft, whatever proven says; see program.go
	newest atomic.Uint64 // see incarnation
	dials  dialCheck
	// awaitsURLs is set from RemoveAllPeers until AddPeer. peerSet.mu guards it.
	awaitsURLs bool

	refusedAt timing.Instant // when a rejected message was last logged
	oneWayAt  timing.Instant // when checkOneWay last warned or found no fault
	inboxes   []inbox        // receive buffers, one for each port; only that port's receiver uses its entry
	// inRaft counts the peer's messages that are waiting for raft to accept them.
	inRaft atomic.Int32
	open   openRequests

	ctx    context.Context // canceled when the peer is removed, and by Stop
	cancel context.CancelFunc

	mu          sync.Mutex // guards the fields below
	activeFrom  time.Time  // zero while the peer is inactive
	countedFrom time.Time  // the result of activeSince that the metrics reflect
}

// stop closes the peer's fallback link, marks the peer inactive and removes its metrics. Its other links must have
// been closed.
func (p *peer) stop() {
	p.fallback.Close()
	p.deactivate(errors.New("peer removed"))
	p.metrics.Close()
}

// process returns the peer's last proven handshake, or the zero value if there has been none or the peer is plain.
func (p *peer) process() (m network.Process) {
	if known := p.proven.Load(); known != nil && !p.plain.Load() {
		m = *known
	}
	return m
}

// isIntroduced reports whether a proven handshake has shown that the peer runs this transport.
func (p *peer) isIntroduced() bool { return p.process().Features != 0 }

// lacks reports whether the peer has announced its features, and the given one is not among them.
func (p *peer) lacks(feature uint64) bool {
	announced := p.process().Features
	return announced != 0 && announced&feature == 0
}

// onFabric reports whether the peer's route is a fabric, which may be the relay fabric.
func (p *peer) onFabric() bool { return p.route.Load() >= 0 }

// responds reports whether a control stream that this member dialed to p is open.
func (p *peer) responds() bool { return p.links.Dialed() || p.links.Relayed() }

// isStock reports whether the peer is plain, or a dial has shown that it does not run this transport.
func (p *peer) isStock() bool {
	known := p.proven.Load()
	return p.plain.Load() || (known != nil && known.Incarnation == 0)
}

// incarnation returns the highest incarnation that the peer has announced. It is known before the
// first frame from that incarnation arrives.
func (p *peer) incarnation() uint64 { return p.newest.Load() }

func (p *peer) routeName() string { return p.ports.routeName(p.route.Load()) }

// logInterval is the minimum time between repetitions of a rate-limited log message.
const logInterval = time.Second

// refuse counts a rejected message and logs it, at most once per logInterval.
func (p *peer) refuse(err error) {
	p.metrics.Refused(wire.RefuseReasonOf(err))
	if !p.refusedAt.Every(time.Now(), logInterval) {
		return
	}

	p.env.lg.Warn("rejected a message from peer", p.env.idField(),
		slog.String("remote-peer-id", p.member.String()), slog.Any("error", err))
}

// publish adds an event about the peer to the member's event log.
func (p *peer) publish(e status.Event) {
	e.Time = time.Now()
	e.Member = p.env.self()
	e.Peer = p.member
	p.env.events.add(e)
}
