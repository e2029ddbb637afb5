package embed

import (
	"net/http"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"
)

// dvHandleHealth registers the health endpoints, and /debug/dv beside them.
func (e *Etcd) dvHandleHealth(lg *zap.Logger, mux *http.ServeMux, server etcdhttp.ServerHealth) {
	etcdhttp.HandleHealth(lg, mux, server)
	e.Server.DVMember().HandleDebug(mux)
}
