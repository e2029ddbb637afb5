package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// transferTimeout bounds one attempt to transfer leadership.
	transferTimeout = 10 * time.Second
	// transferRest is the pause after each attempt, which keeps its effects out of the timeline.
	transferRest = time.Second
)

// MoveLeader transfers leadership to the named member, and tries for up to a minute. The clients are those
// of m1, m2 and so on, and each must be connected only to its member. MoveLeader does nothing if the name
// is empty or the member leads already.
func MoveLeader(ctx context.Context, clients []*clientv3.Client, name string) error {
	if name == "" {
		return nil
	}
	member, err := timeline.ParseMember(name, len(clients))
	if err != nil {
		return err
	}

	trying, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()

	for {
		err := claimLeadership(trying, clients, member)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, rpctypes.ErrPermissionDenied):
			return fmt.Errorf("make %s the first leader: %w: use the user root, or remove first_leader", name, err)
		case load.Sleep(trying, transferRest):
		case ctx.Err() != nil:
			return context.Cause(ctx)
		default:
			return fmt.Errorf("make %s the first leader within %v: %w: check the members' logs, or name another",
				name, leaderTimeout, err)
		}
	}
}

// claimLeadership returns nil if the member leads. Otherwise it requests a transfer, and returns the
// error to report if the member still does not lead later.
func claimLeadership(ctx context.Context, clients []*clientv3.Client, member int) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()

	maintenance := etcdserverpb.NewMaintenanceClient(clients[member].ActiveConnection())
	status, err := maintenance.Status(ctx, new(etcdserverpb.StatusRequest))
	if err != nil {
		return rpctypes.Error(err)
	}
	if status.Leader == status.Header.MemberId {
		return nil
	}

	// Only the leader accepts the request.
	for _, client := range clients {
		_, err := client.MoveLeader(ctx, status.Header.MemberId)
		if err == nil {
			return errors.New("it does not keep its leadership")
		}
		if !errors.Is(err, rpctypes.ErrNotLeader) {
			return err
		}
	}
	return errors.New("the cluster has no leader")
}
