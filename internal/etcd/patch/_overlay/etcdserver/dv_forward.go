package etcdserver

import (
	"context"
	"net/http"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// dvWaitLeader returns the leader as soon as there is one.
func (s *EtcdServer) dvWaitLeader(ctx context.Context) (*membership.Member, error) {
	return dvhooks.WaitLeader(ctx, s, s.waitLeader)
}

// dvForwardPromotion makes one attempt to have the leader at url promote a learner.
func (s *EtcdServer) dvForwardPromotion(
	ctx context.Context, url string, id uint64, rt http.RoundTripper,
) ([]*membership.Member, error) {
	return dvhooks.ForwardPromotion(ctx, s, types.ID(id), s.dvReadNotify, func() ([]*membership.Member, error) {
		return promoteMemberHTTP(ctx, url, id, rt)
	})
}
