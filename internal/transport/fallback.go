package transport

import (
	"context"
	"net/http"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/network"
)

// Fallback is a second transport for the peers that no fabric reaches. Package compat implements
// it with rafthttp. The methods without a comment have the same meaning as in rafthttp.
type Fallback interface {
	// Start starts the fallback, which passes what it receives to host.
	Start(host FallbackHost) error
	// ReadTimeout returns how long a peer may be silent before it counts as inactive. The transport
	// applies the same limit to its own connections.
	ReadTimeout() time.Duration
	Stop()
	Handler() http.Handler
	Send([]*raftpb.Message)
	AddRemote(id types.ID, urls []string)
	AddPeer(id types.ID, urls []string)
	UpdatePeer(id types.ID, urls []string)
	RemovePeer(id types.ID)
	ActiveSince(id types.ID) time.Time
	// PausePeer starts or stops dropping the messages of a peer, if it has been added.
	PausePeer(id types.ID, on bool)
}

// FallbackHost is the part of a transport that its Fallback calls. It is safe for concurrent use.
type FallbackHost interface {
	// Raft takes the fallback's reports, and the messages that have passed CheckPost. Its Process method
	// returns a RefusedError for a message that must not reach raft.
	Raft
	// ProcessFrom takes the place of Process for a message on a connection that this member has dialed
	// to the URL of peer, and for a post by peer that names another member in From. It counts and logs
	// a message that it refuses, and returns no error for it.
	ProcessFrom(ctx context.Context, peer types.ID, m *raftpb.Message) error
	// CheckPost must be called for a message on a connection that the sender has dialed, before
	// anything is written to disk. It returns an error if the message must be rejected. from is the
	// member that the client at addr claims to be.
	CheckPost(m *raftpb.Message, from types.ID, addr string) error
	// AdmitStream reports whether the fallback should handle a member's request for a stream. It may wait
	// for half of the read timeout, in case the member is added to the fallback.
	AdmitStream(ctx context.Context, id types.ID) bool
	// IsPeer reports whether a member is a peer of the host, which adds it to the fallback on demand.
	IsPeer(id types.ID) bool
	// Needs reports whether the host depends on the fallback to reach a member.
	Needs(id types.ID) bool
}

// A RefusedError is the reason why a message from a Fallback was not passed to raft.
type RefusedError struct{ error }

// Unwrap returns the reason.
func (e RefusedError) Unwrap() error { return e.error }

// noFallback is the Fallback of a transport that has none. It reaches no peer.
type noFallback struct{}

func (noFallback) ReadTimeout() time.Duration     { return network.DefaultReadTimeout }
func (noFallback) Start(FallbackHost) error       { return nil }
func (noFallback) Stop()                          {}
func (noFallback) Handler() http.Handler          { return http.NotFoundHandler() }
func (noFallback) Send([]*raftpb.Message)         {}
func (noFallback) AddRemote(types.ID, []string)   {}
func (noFallback) AddPeer(types.ID, []string)     {}
func (noFallback) UpdatePeer(types.ID, []string)  {}
func (noFallback) RemovePeer(types.ID)            {}
func (noFallback) ActiveSince(types.ID) time.Time { return time.Time{} }
func (noFallback) PausePeer(types.ID, bool)       {}
