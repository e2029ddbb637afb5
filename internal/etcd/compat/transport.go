package compat

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/exp/zapslog"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// A Transport is a transport.Transport that can replace a rafthttp.Transport.
type Transport struct {
	*transport.Transport
	inner *rafthttp.Transport
}

var (
	_ rafthttp.Transporter = (*Transport)(nil)
	_ rafthttp.Pausable    = (*Transport)(nil)
)

// New returns an unstarted transport with the settings of stock. It takes over stock as its
// fallback, so stock must not have been started, and the caller must not use it afterwards.
//
// stock.ServerStats and stock.LeaderStats may be nil. They count only the traffic over rafthttp,
// because updating them costs a lock and an allocation per message and etcd no longer exposes them.
// The Prometheus metrics cover all traffic.
func New(stock *rafthttp.Transport, cfg transport.Config) *Transport {
	if stock.Logger != nil {
		cfg.Network.Logger = slog.New(zapslog.NewHandler(stock.Logger.Core(),
			zapslog.WithName(stock.Logger.Name()), zapslog.WithCaller(true)))
	}

	t := &transport.Transport{
		DialTimeout:        stock.DialTimeout,
		DialRetryFrequency: stock.DialRetryFrequency,
		TLSInfo:            stock.TLSInfo,
		ID:                 stock.ID,
		URLs:               stock.URLs,
		ClusterID:          stock.ClusterID,
		Raft:               stock.Raft,
		ErrorC:             stock.ErrorC,
		Fallback:           &fallback{Transport: stock},
		Config:             cfg,
	}
	if stock.Snapshotter != nil { // A nil pointer would make a non-nil interface.
		t.Snapshotter = stock.Snapshotter
	}
	return &Transport{Transport: t, inner: stock}
}

// SendSnapshot sends a snapshot in the background. It reports the result to raft and closes m.
func (t *Transport) SendSnapshot(m *snap.Message) {
	own := &snapshot.Message{Message: m.Message, ReadCloser: m.ReadCloser, TotalSize: m.TotalSize}
	t.SendDatabase(own, m.CloseWithError, func(authenticated *raftpb.Message) {
		m.Message = authenticated
		t.inner.SendSnapshot(m)
	})
}

// fallback implements transport.Fallback with rafthttp.
type fallback struct {
	*rafthttp.Transport
	host transport.FallbackHost

	// raftMu guards Transport.Raft, which AddPeer replaces for the duration of a call. rafthttp reads that
	// field only in AddPeer, AddRemote and Handler.
	raftMu sync.Mutex
}

func (f *fallback) Start(host transport.FallbackHost) error {
	f.host = host
	f.Raft = receiver{Raft: host}
	if f.Logger != nil {
		filter := func(c zapcore.Core) zapcore.Core { return stopFilter{Core: c, host: host} }
		f.Logger = f.Logger.WithOptions(zap.WrapCore(filter))
	}

	if f.ServerStats == nil { // rafthttp requires non-nil statistics.
		f.ServerStats = stats.NewServerStats(f.ID.String(), f.ID.String())
	}
	if f.LeaderStats == nil {
		f.LeaderStats = stats.NewLeaderStats(cmp.Or(f.Logger, zap.NewNop()), f.ID.String())
	}
	return f.Transport.Start()
}

// AddPeer adds a peer whose streams deliver to a receiver of their own, which knows the peer's ID.
// rafthttp does not tell a receiver which stream has carried a message, but a peer keeps the receiver
// that the transport had when the peer was added.
func (f *fallback) AddPeer(id types.ID, urls []string) {
	f.raftMu.Lock()
	defer f.raftMu.Unlock()

	shared := f.Raft
	defer func() { f.Raft = shared }()

	f.Raft = streamReceiver{FallbackHost: f.host, peer: id}
	f.Transport.AddPeer(id, urls)
}

// AddRemote adds a remote. rafthttp's handlers must not do that themselves; see addSender.
func (f *fallback) AddRemote(id types.ID, urls []string) {
	f.raftMu.Lock()
	defer f.raftMu.Unlock()
	f.Transport.AddRemote(id, urls)
}

// PausePeer pauses or resumes a peer. rafthttp's CutPeer would also stop a remote with the same ID, and
// panics if it does that twice.
func (f *fallback) PausePeer(id types.ID, on bool) {
	p, ok := f.Get(id).(rafthttp.Pausable)
	if !ok {
		return
	}

	if on {
		p.Pause()
	} else {
		p.Resume()
	}
}

// ReadTimeout returns rafthttp's read timeout, which etcd sets from a flag.
func (f *fallback) ReadTimeout() time.Duration { return rafthttp.ConnReadTimeout }

// streamReceiver is the rafthttp.Raft that the streams from one peer call.
type streamReceiver struct {
	transport.FallbackHost
	peer types.ID
}

func (r streamReceiver) Process(ctx context.Context, m *raftpb.Message) error {
	return r.ProcessFrom(ctx, r.peer, m)
}

// receiver is the rafthttp.Raft that the handlers of posts call.
type receiver struct{ transport.Raft }

func (r receiver) Process(ctx context.Context, m *raftpb.Message) error {
	err := r.Raft.Process(ctx, m)
	if _, refused := errors.AsType[transport.RefusedError](err); refused {
		return postError{error: err}
	}
	return err
}
