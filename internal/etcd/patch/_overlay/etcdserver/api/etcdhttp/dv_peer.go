package etcdhttp

import (
	"net/http"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/etcdserver"
)

// A dvPeers keeps the server under the type that NewPeerHandler receives. newPeerHandler takes a
// narrower one, which lacks DVMember.
type dvPeers struct{ server etcdserver.ServerPeerV2 }

// newHandler returns the handler of the peer listeners, and passes it to the transport.
func (p dvPeers) newHandler(
	lg *zap.Logger, s etcdserver.Server, raft, lease, hashKV, downgrade http.Handler,
) http.Handler {
	return p.server.DVMember().HandlePeerRequests(newPeerHandler(lg, s, raft, lease, hashKV, downgrade))
}
