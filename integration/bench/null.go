package bench

import (
	"context"
	"errors"
	"net/http"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3/raftpb"
)

// nullSystem returns a system that delivers messages synchronously inside Send. Measuring it gives
// the cost of the harness.
func nullSystem() *system {
	hub := &nullHub{nodes: map[uint64]rafthttp.Raft{}}
	return &system{
		name:  "nothing",
		ready: func(*member) error { return nil },
		open: func(p memberParams) (rafthttp.Transporter, error) {
			hub.nodes[uint64(p.id)] = p.raft
			return nullTransport{hub: hub}, nil
		},
	}
}

// A nullHub maps member IDs to their nodes. It needs no lock, because it is filled before any
// message is sent.
type nullHub struct{ nodes map[uint64]rafthttp.Raft }

type nullTransport struct {
	hub *nullHub
}

func (t nullTransport) Send(msgs []*raftpb.Message) {
	for _, m := range msgs {
		_ = t.hub.nodes[m.GetTo()].Process(context.Background(), m)
	}
}

func (nullTransport) Start() error               { return nil }
func (nullTransport) Stop()                      {}
func (nullTransport) AddPeer(types.ID, []string) {}
func (nullTransport) ActivePeers() int           { return 0 }

func (nullTransport) Handler() http.Handler              { return http.NotFoundHandler() }
func (nullTransport) SendSnapshot(m *snap.Message)       { m.CloseWithError(errNotMeasured) }
func (nullTransport) AddRemote(types.ID, []string)       {}
func (nullTransport) RemovePeer(types.ID)                {}
func (nullTransport) RemoveAllPeers()                    {}
func (nullTransport) UpdatePeer(types.ID, []string)      {}
func (nullTransport) ActiveSince(types.ID) (t time.Time) { return t }

var errNotMeasured = errors.New("the no-op transport does not support snapshots")
