package embed

import (
	"context"
	"net/http"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvHandleHealth registers the health endpoints, and /debug/dv beside them.
func (e *Etcd) dvHandleHealth(lg *zap.Logger, mux *http.ServeMux, server etcdhttp.ServerHealth) {
	member := e.Server.DVMember()
	etcdhttp.HandleHealth(lg, mux, dvHealth{ServerHealth: server, member: member})
	member.HandleDebug(mux)
}

// dvHealth is the server as the health checks see it.
type dvHealth struct {
	etcdhttp.ServerHealth
	member *etcdhook.Member
}

// Range fails the linearizable read of /readyz and /health while the member refuses clients. Liveness
// probes read serializably and must pass, because a member that restarts forgets its damage.
func (h dvHealth) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := h.member.Refusal(); err != nil && !r.Serializable {
		return nil, err
	}
	return h.ServerHealth.Range(ctx, r)
}
