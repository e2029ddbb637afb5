package etcdhttp

import (
	"net/http"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvPeerHandler returns the handler of the peer listeners, and passes it to the transport.
func dvPeerHandler(lg *zap.Logger, s etcdserver.Server, raft, lease, hashKV, downgrade http.Handler) http.Handler {
	h := newPeerHandler(lg, s, raft, lease, hashKV, downgrade)
	etcdhook.HandlePeerRequests(s, h)
	return h
}
