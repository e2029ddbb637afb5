package shutdown

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
)

// stoppingCluster is a cluster of five as its leader, member 1, sees it. Lower IDs connected earlier.
type stoppingCluster struct {
	refused []fabric.MemberID // the members that may not take over
	exiting []types.ID        // the members that exit when the first transfer begins
	winner  types.ID          // the member that is elected in place of the successor, or 0

	mu     sync.Mutex
	leader types.ID
	tried  []types.ID
}

func (c *stoppingCluster) ShutdownSuccessors(peers []fabric.MemberID, _ *raft.Status) []fabric.MemberID {
	return slices.DeleteFunc(peers, func(id fabric.MemberID) bool { return slices.Contains(c.refused, id) })
}

func (c *stoppingCluster) RespondingSince(id types.ID) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.tried) > 0 && slices.Contains(c.exiting, id) {
		return time.Time{}
	}
	return time.Unix(int64(id), 0)
}

func (c *stoppingCluster) currentLeader() types.ID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader
}

// moveLeader waits, as etcd does, until exactly the requested member leads.
func (c *stoppingCluster) moveLeader(ctx context.Context, _, to uint64) error {
	successor := types.ID(to)

	c.mu.Lock()
	c.tried = append(c.tried, successor)
	if c.winner != 0 {
		c.leader = c.winner
	} else if !slices.Contains(c.exiting, successor) {
		c.leader = successor
	}
	c.mu.Unlock()

	if c.currentLeader() != successor {
		<-ctx.Done()
	}
	return ctx.Err()
}

func TestHandOverWaitsOnlyForSuccessorThatCanWin(t *testing.T) {
	type ids = []types.ID
	for name, tc := range map[string]struct {
		cluster   *stoppingCluster
		wantTried ids
		wantError bool
	}{
		"healthy":              {cluster: &stoppingCluster{}, wantTried: ids{2}},
		"some are refused":     {cluster: &stoppingCluster{refused: []fabric.MemberID{2, 3}}, wantTried: ids{4}},
		"all are refused":      {cluster: &stoppingCluster{refused: []fabric.MemberID{2, 3, 4, 5}}, wantError: true},
		"successor exits":      {cluster: &stoppingCluster{exiting: ids{2}}, wantTried: ids{2, 3}},
		"majority exits":       {cluster: &stoppingCluster{exiting: ids{2, 4, 5}}, wantTried: ids{2}, wantError: true},
		"another member leads": {cluster: &stoppingCluster{winner: 5}, wantTried: ids{2}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := tc.cluster
			c.leader = 1
			handOver := HandOver{
				Self:       1,
				Voters:     ids{5, 4, 3, 2, 1},
				Transport:  c,
				Leader:     c.currentLeader,
				MoveLeader: c.moveLeader,
			}

			ctx, cancel := context.WithTimeout(t.Context(), 3*handOverPoll)
			defer cancel()
			err := handOver.Run(ctx)
			if ctx.Err() != nil || (err != nil) != tc.wantError {
				t.Errorf("%s: Run() = %v, want a prompt result with error = %v", name, err, tc.wantError)
			}
			if !slices.Equal(c.tried, tc.wantTried) {
				t.Errorf("%s: tried %v, want %v", name, c.tried, tc.wantTried)
			}
		})
	}
}
