package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// transferTimeout bounds one attempt to transfer leadership.
	transferTimeout = 10 * time.Second
	// transferRest is the pause after each attempt, which keeps its effects out of the timeline.
	transferRest = time.Second
)

// MoveLeader transfers leadership to the member that has the given name in a timeline, and tries for up to a minute.
// It does nothing if the name is empty or the member leads already.
func (s *Scene) MoveLeader(ctx context.Context, name string) error {
	if name == "" {
		return nil
	}
	member, err := timeline.ParseMember(name, s.size)
	if err != nil {
		return err
	}

	trying, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()

	for {
		err := s.claimLeadership(trying, member)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, rpctypes.ErrPermissionDenied):
			return fmt.Errorf("make %s the first leader: %w: use the user root, or remove first_leader", name, err)
		case task.Sleep(trying, transferRest):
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
func (s *Scene) claimLeadership(ctx context.Context, member int) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()

	status, err := site.Status(ctx, s.client(member))
	if err != nil {
		return err
	}
	if status.Leader == status.Header.MemberId {
		return nil
	}

	// Only the leader accepts the request.
	for other := range s.size {
		_, err := s.client(other).MoveLeader(ctx, status.Header.MemberId)
		if err == nil {
			return errors.New("it does not keep its leadership")
		}
		if !errors.Is(err, rpctypes.ErrNotLeader) {
			return err
		}
	}
	return errors.New("the cluster has no leader")
}
