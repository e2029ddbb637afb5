package transport

import (
	"net/http"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"
)

// Fallback is a second transport for the peers that no fabric reaches.
type Fallback interface {
	Start() error
	Stop()
	Handler() http.Handler
	Send([]*raftpb.Message)
	AddRemote(id types.ID, urls []string)
	AddPeer(id types.ID, urls []string)
	UpdatePeer(id types.ID, urls []string)
	RemovePeer(id types.ID)
	ActiveSince(id types.ID) time.Time
	Pause()
	Resume()
	CutPeer(id types.ID)
	MendPeer(id types.ID)
}

// noFallback is the Fallback of a transport that has none. It reaches no peer.
type noFallback struct{}

func (noFallback) Start() error                   { return nil }
func (noFallback) Stop()                          {}
func (noFallback) Handler() http.Handler          { return http.NotFoundHandler() }
func (noFallback) Send([]*raftpb.Message)         {}
func (noFallback) AddRemote(types.ID, []string)   {}
func (noFallback) AddPeer(types.ID, []string)     {}
func (noFallback) UpdatePeer(types.ID, []string)  {}
func (noFallback) RemovePeer(types.ID)            {}
func (noFallback) ActiveSince(types.ID) time.Time { return time.Time{} }
func (noFallback) Pause()                         {}
func (noFallback) Resume()                        {}
func (noFallback) CutPeer(types.ID)               {}
func (noFallback) MendPeer(types.ID)              {}
