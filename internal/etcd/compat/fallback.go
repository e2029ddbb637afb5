package compat

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
)

// fallback implements transport.Fallback with rafthttp. Most of its state is in the link to each peer.
type fallback struct {
	stock *rafthttp.Transport
	// raftMu guards stock.Raft, which addPeer replaces for the duration of a call. rafthttp reads that
	// field only in AddPeer, AddRemote and Handler.
	raftMu sync.Mutex

	// Start sets these fields.
	host   *transport.FallbackHost
	cfg    *transport.Config
	lg     *slog.Logger
	ctx    context.Context // canceled by Stop
	cancel context.CancelFunc

	wg        sync.WaitGroup // the goroutines that Stop waits for
	posts     postLog
	refusedAt timing.Instant // when a rejected post of an unknown sender was last logged
	earlyAt   timing.Instant // when errEarlyPost was last logged
}

func (fb *fallback) Start(host *transport.FallbackHost) (transport.FallbackInfo, error) {
	fb.host = host
	fb.cfg = host.Config
	fb.lg = host.Config.Network.Logger

	if err := fb.startRafthttp(); err != nil {
		return transport.FallbackInfo{}, err
	}
	server, err := peerServer(fb.stock, fb.cfg)
	if err != nil {
		fb.stock.Stop()
		return transport.FallbackInfo{}, fmt.Errorf("raftdv: %w", err)
	}
	fb.ctx, fb.cancel = context.WithCancel(context.Background())

	info := transport.FallbackInfo{Route: metrics.Rafthttp, Server: server}
	if fb.cfg.RequireFabric {
		info.Route = netstatus.NoRoute
	}
	return info, nil
}

// startRafthttp starts rafthttp without any peers.
func (fb *fallback) startRafthttp() error {
	stock := fb.stock
	stock.Raft = postReceiver{reporter: fb.reporter()}
	if stock.Logger != nil {
		filter := func(c zapcore.Core) zapcore.Core { return stopFilter{Core: c, fb: fb} }
		stock.Logger = stock.Logger.WithOptions(zap.WrapCore(filter))
	}

	if stock.ServerStats == nil { // rafthttp requires non-nil statistics.
		stock.ServerStats = stats.NewServerStats(stock.ID.String(), stock.ID.String())
	}
	if stock.LeaderStats == nil {
		stock.LeaderStats = stats.NewLeaderStats(cmp.Or(stock.Logger, zap.NewNop()), stock.ID.String())
	}
	return stock.Start()
}

func (fb *fallback) Stop() {
	fb.cancel()
	fb.stock.Stop()
	fb.wg.Wait()
}

func (fb *fallback) NewLink(peer transport.FallbackPeer) transport.FallbackLink {
	return &link{
		fb:   fb,
		peer: peer,
		run:  runState{started: make(chan struct{}), urls: peer.Links.URLs()},
	}
}

// link returns the link to a member, or nil if that is not a peer. It takes no lock.
func (fb *fallback) link(id types.ID) *link {
	if fb.host == nil {
		return nil // The transport has not been started.
	}

	for each := range fb.host.Links() {
		if l := each.(*link); l.peer.ID == id {
			return l
		}
	}
	return nil
}

// AddRemote adds a remote. rafthttp's handlers must not do that themselves; see addSender.
func (fb *fallback) AddRemote(id types.ID, urls []string) bool {
	fb.raftMu.Lock()
	defer fb.raftMu.Unlock()

	fb.stock.AddRemote(id, urls)
	return true
}

func (fb *fallback) Send(msgs []*raftpb.Message) { fb.stock.Send(msgs) }

// addPeer adds a peer to rafthttp. Its streams deliver to a receiver of their own, which knows the peer's ID.
// rafthttp does not tell a receiver which stream has carried a message, but a peer keeps the receiver
// that the transport had when the peer was added.
func (fb *fallback) addPeer(id types.ID, urls []string) {
	fb.raftMu.Lock()
	defer fb.raftMu.Unlock()

	shared := fb.stock.Raft
	defer func() { fb.stock.Raft = shared }()

	fb.stock.Raft = streamReceiver{reporter: fb.reporter(), peer: id}
	fb.stock.AddPeer(id, urls)
}

// pausePeer pauses or resumes a peer, if rafthttp has it. rafthttp's CutPeer would also stop a remote with the
// same ID, and panics if it does that twice.
func (fb *fallback) pausePeer(id types.ID, on bool) {
	p, ok := fb.stock.Get(id).(rafthttp.Pausable)
	if !ok {
		return
	}

	if on {
		p.Pause()
	} else {
		p.Resume()
	}
}

// idField returns the log field that identifies this member.
func (fb *fallback) idField() slog.Attr { return memberField("local-member-id", fb.stock.ID) }
