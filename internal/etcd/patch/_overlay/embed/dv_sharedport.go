package embed

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/server/v3/etcdserver"
)

// dvMayMove reports whether connections to the TLS port may move from net/http to gRPC's server.
//
// A program that embeds etcd can give a gRPC method's path to a handler of its own, which a connection
// would no longer reach. etcd's own additional handlers are all below /debug/.
func (sctx *serveCtx) dvMayMove(s *etcdserver.EtcdServer, splitHTTP bool) bool {
	// net/http applies this limit to the handlers of canceled calls too, and queues further calls meanwhile. gRPC's
	// server would stop reading from the connection instead. Even zero is a limit, because net/http then chooses one.
	if s.Cfg.MaxConcurrentStreams != DefaultMaxConcurrentStreams {
		return false
	}

	for path := range sctx.userHandlers {
		if !strings.HasPrefix(path, "/debug/") {
			return false
		}
	}
	return !splitHTTP
}

// dvSharedPortOptions returns the options of the TLS port's gRPC server. It does not modify opts, which
// all listeners share.
func (sctx *serveCtx) dvSharedPortOptions(
	s *etcdserver.EtcdServer, splitHTTP bool, opts []grpc.ServerOption,
) []grpc.ServerOption {
	if !sctx.dvMayMove(s, splitHTTP) {
		return opts
	}
	return slices.Concat(opts, s.DVMember().SharedPortOptions(s.Cfg.MaxRequestBytesWithOverhead()))
}

// dvSharedPortListener returns the listener of the TLS port's HTTP server. l is nil if etcd could not create it.
func (sctx *serveCtx) dvSharedPortListener(
	s *etcdserver.EtcdServer, splitHTTP bool, l net.Listener, hs *http.Server, gs *grpc.Server,
) net.Listener {
	if l == nil || !sctx.dvMayMove(s, splitHTTP) {
		return l
	}
	return s.DVMember().SharedPortListener(l, hs, gs)
}
