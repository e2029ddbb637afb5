package compat

import (
	"log/slog"
	"net/http"

	"go.uber.org/zap/exp/zapslog"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// A Transport is a transport.Transport that can replace a rafthttp.Transport.
type Transport struct {
	*transport.Transport
	fb *fallback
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

	fb := &fallback{stock: stock}
	t := &transport.Transport{
		TLSInfo:   stock.TLSInfo,
		ID:        stock.ID,
		URLs:      stock.URLs,
		ClusterID: stock.ClusterID,
		Raft:      stock.Raft,
		ErrorC:    stock.ErrorC,
		Fallback:  fb,
		Config:    cfg,
	}
	if stock.Snapshotter != nil { // A nil pointer would make a non-nil interface.
		t.Snapshotter = stock.Snapshotter
	}
	return &Transport{Transport: t, fb: fb}
}

// Handler returns the handler to serve at the member's peer URLs. It serves rafthttp's endpoints and the
// endpoint for control streams.
func (t *Transport) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", t.fb.handler())
	mux.Handle(network.Path, t.Transport.Handler())
	return mux
}

// RemovePeer removes a peer and drops the messages in flight to it. If the peer has been removed from the
// cluster, it is told so first.
func (t *Transport) RemovePeer(id types.ID) {
	if l := t.fb.link(id); l != nil && t.fb.host.Raft.IsIDRemoved(uint64(id)) {
		l.peer.Notify(removedNotice, removalTimeout)
	}
	t.Transport.RemovePeer(id)
}

// SendSnapshot sends a snapshot in the background. It reports the result to raft and closes m.
func (t *Transport) SendSnapshot(m *snap.Message) {
	own := &snapshot.Message{Message: m.Message, ReadCloser: m.ReadCloser, TotalSize: m.TotalSize}
	t.SendDatabase(own, m.CloseWithError, func(authenticated *raftpb.Message) {
		m.Message = authenticated
		t.fb.stock.SendSnapshot(m)
	})
}
