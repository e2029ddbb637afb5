package raftdv

import (
	"context"
	"net/http"
	"path"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/timing"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// fallback controls when the inner rafthttp transport is connected to a peer, and checks what arrives
// through it (rafthttp_auth.go). It is also the rafthttp.Raft that the inner transport calls. Its
// state is the rafthttpPeer in each peer.
type fallback struct {
	*env
	inner   *rafthttp.Transport
	peers   *peerSet
	stepper *stepper
}

func (t *Transport) newInner() *rafthttp.Transport {
	server, leader := t.ServerStats, t.LeaderStats
	if server == nil { // rafthttp cannot do without
		server = stats.NewServerStats(t.ID.String(), t.ID.String())
	}
	if leader == nil {
		leader = stats.NewLeaderStats(t.lg, t.ID.String())
	}
	return &rafthttp.Transport{
		Logger:             t.Logger,
		DialTimeout:        t.DialTimeout,
		DialRetryFrequency: t.DialRetryFrequency,
		TLSInfo:            t.TLSInfo,
		ID:                 t.ID,
		URLs:               t.URLs,
		ClusterID:          t.ClusterID,
		Raft:               &t.fallback,
		Snapshotter:        t.Snapshotter,
		ServerStats:        server,
		LeaderStats:        leader,
		ErrorC:             t.ErrorC,
	}
}

func (fb *fallback) Process(ctx context.Context, m *raftpb.Message) error {
	from := fabric.MemberID(m.GetFrom())
	p := fb.peers.get(types.ID(from))
	if err := wire.CheckMessage(m, from); err != nil {
		if p != nil {
			p.refuse(err)
		}
		return postError{err}
	}
	if p != nil {
		p.metrics.Received(m.GetType(), metrics.FormRafthttp)
		p.rafthttp.lastMessage.Set(time.Now())
	}
	if shown, rest := splitProof(m); shown != nil {
		m.ProtoReflect().SetUnknown(rest)
	}
	return fb.stepper.step(ctx, m)
}

func (fb *fallback) IsIDRemoved(id uint64) bool { return fb.raft.IsIDRemoved(id) }

func (fb *fallback) ReportUnreachable(id uint64) { fb.raft.ReportUnreachable(id) }

func (fb *fallback) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	fb.raft.ReportSnapshot(id, status)
}

// rafthttpPeer is what decides whether rafthttp is used with a peer, and by which URL.
type rafthttpPeer struct {
	// unknownToPeer: the peer does not know this member yet, so that it does not dial it. It
	// learns of it from raft's messages, which go by rafthttp until then, whatever Require
	// says.
	unknownToPeer atomic.Bool
	// urlChanged: rafthttp's streams that were there then may be those of a former URL.
	urlChanged timing.Instant
	// noFabricSince: no fabric has reached the peer since then; never: one does.
	noFabricSince timing.Instant
	// lastMessage is when a message came by it last.
	lastMessage timing.Instant
}

// mayUseRafthttp reports whether rafthttp may be used.
func (p *peer) mayUseRafthttp() bool {
	return !p.env.cfg.RequireFabric || p.rafthttp.unknownToPeer.Load()
}

// isRafthttpOnly: no fabric has reached the peer for a while, and rafthttp does.
// Only for a while: when a process ends, rafthttp may be the last to notice. And one that is cut off or
// hangs stays active there for minutes, so that it has to be heard as well.
func (p *peer) isRafthttpOnly() bool {
	_, off := p.rafthttp.noFabricSince.Get()
	return off && !p.rafthttp.noFabricSince.Within(p.env.cfg.RetryInterval) && !p.inner.ActiveSince(p.id).IsZero() &&
		(p.connected() || p.rafthttp.lastMessage.Within(p.env.cfg.RetryInterval))
}

// settleTime is what a peer that has just learned of this member is given to take what went by rafthttp.
const settleTime = time.Second

// disconnect has rafthttp leave a peer that knows this member by now, when that has had
// time for what it was given: the peer, which must not use it either, refuses its streams,
// and would be asked for them for ever.
func (fb *fallback) disconnect(p *peer) {
	select {
	case <-time.After(settleTime):
	case <-p.ctx.Done(): // who ends that sees to it
		return
	}
	if !p.rafthttp.unknownToPeer.Load() {
		fb.inner.RemovePeer(p.id)
	}
}

// reconnect has rafthttp leave the streams that it has under a former URL; it would keep them
// until they end, as they do with the peer's process. The peer has just answered under a new one.
func (fb *fallback) reconnect(p *peer) {
	at, behind := p.rafthttp.urlChanged.Get()
	if !behind || !p.mayUseRafthttp() {
		return
	}
	p.rafthttp.urlChanged.Clear()
	if since := fb.inner.ActiveSince(p.id); since.IsZero() || since.After(at) {
		return
	}
	fb.wg.Go(func() { // who removes the peer has the lock, and waits for its goroutines
		fb.peers.mu.Lock()
		defer fb.peers.mu.Unlock()
		if fb.peers.stopped || fb.peers.get(p.id) != p {
			return
		}
		fb.inner.RemovePeer(p.id)
		fb.inner.AddPeer(p.id, p.control.URLs())
		if p.paused.Load() {
			fb.inner.CutPeer(p.id)
		}
	})
}

// rejectStreams refuses rafthttp's streams to peers that it is not spoken with. They go on
// dialling them, and rafthttp would warn each time of a peer that is not in the cluster.
func (fb *fallback) rejectStreams(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, err := types.IDFromString(path.Base(r.URL.Path))
		if p := fb.peers.get(from); err != nil || p == nil || p.mayUseRafthttp() {
			inner.ServeHTTP(w, r)
			return
		}
		w.Header().Set("X-Etcd-Cluster-ID", fb.clusterID.String())
		w.Header().Set("X-Server-Version", version.Version)
		http.Error(w, "this member does not speak rafthttp", http.StatusNotFound)
	})
}
