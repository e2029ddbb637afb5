//go:build e2e

package clients

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// trials is how often these tests race a request against the news of a commit.
const trials = 3

// startDistant starts a cluster whose members learn of a commit at clearly different times. Its clients are next
// to all members, and so overtake the messages between them.
func startDistant(t *testing.T) *testCluster {
	t.Helper()
	return startEmulated(t, 200*time.Millisecond, "--election-timeout=5000", "--bcrypt-cost=4")
}

// login logs in at m, and returns the token and a context that carries it.
func (c *testCluster) login(m *cluster.Member, user string) (token string, ctx context.Context) {
	c.t.Helper()
	response, err := c.client(m).Authenticate(c.ctx, user, user)
	c.check(err)
	return response.Token, metadata.AppendToOutgoingContext(c.ctx, rpctypes.TokenFieldNameGRPC, response.Token)
}

// mayWatch reports whether the member of cli admits a watch of key. Unlike clientv3's Watch, it never retries.
func (c *testCluster) mayWatch(ctx context.Context, cli *clientv3.Client, key string) bool {
	c.t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stream, err := pb.NewWatchClient(cli.ActiveConnection()).Watch(ctx)
	c.check(err)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}
	c.check(stream.Send(&pb.WatchRequest{RequestUnion: create}))

	response, err := stream.Recv()
	c.check(err)
	return !response.Canceled
}

func TestLeaderUsesPermissionsThatFollowerHasAcknowledged(t *testing.T) {
	t.Parallel()
	c := startDistant(t)
	leader, followers := c.roles()
	atLeader := c.client(leader)
	atFollower := c.client(followers[0])

	c.check(errorOf(atLeader.UserAdd(c.ctx, "user", "user")))
	c.check(errorOf(atLeader.RoleAdd(c.ctx, "role")))
	c.check(errorOf(atLeader.UserGrantRole(c.ctx, "user", "role")))
	c.enableAuth(atLeader)
	_, asRoot := c.login(followers[0], "root")
	_, asUser := c.login(leader, "user")

	for range trials {
		c.check(errorOf(atFollower.RoleGrantPermission(asRoot, "role", "key", "", clientv3.PermissionType(clientv3.PermRead))))
		if !c.mayWatch(asUser, atLeader, "key") {
			t.Error("the leader refused a watch after the permission was granted")
		}

		c.check(errorOf(atFollower.RoleRevokePermission(asRoot, "role", "key", "")))
		if c.mayWatch(asUser, atLeader, "key") {
			t.Error("the leader admitted a watch after the permission was revoked")
		}
	}
}

func TestFollowerAcceptsTokenThatLeaderHasJustIssued(t *testing.T) {
	t.Parallel()
	c := startDistant(t)
	leader, followers := c.roles()
	c.enableAuth(c.client(leader))

	atFollower := c.client(followers[0])
	for range trials {
		_, asRoot := c.login(leader, "root")
		if !c.mayWatch(asRoot, atFollower, "key") {
			t.Error("the follower refused the token")
		}
	}
}

// If etcd ever makes a token name its login, the hook "token" must go. Each request with the newest token would
// otherwise wait for the next write.
func TestTokenNamesTheEntryBeforeItsLogin(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 1, Args: []string{"--bcrypt-cost=4"}})
	m := c.Members()[0]
	cli := c.client(m)

	// This is the last entry that a new cluster writes by itself.
	c.await("the cluster version", func(context.Context) bool { return c.countInLog(m, "cluster version is updated") > 0 })
	c.enableAuth(cli)

	token, asRoot := c.login(m, "root")
	status, err := pb.NewMaintenanceClient(cli.ActiveConnection()).Status(asRoot, new(pb.StatusRequest))
	c.check(err)

	if suffix := fmt.Sprint(".", status.RaftIndex-1); !strings.HasSuffix(token, suffix) {
		t.Errorf("the login at index %d has the token %q, want one that ends in %q", status.RaftIndex, token, suffix)
	}
}

func TestLeaderKnowsRevisionThatFollowerHasAcknowledged(t *testing.T) {
	t.Parallel()
	c := startDistant(t)
	leader, followers := c.roles()
	atLeader := c.client(leader)
	atFollower := c.client(followers[0])

	get := func(revision int64) clientv3.Op {
		return clientv3.OpGet("key", clientv3.WithRev(revision), clientv3.WithSerializable())
	}
	requests := map[string]func(revision int64) error{
		"a hash": func(revision int64) error {
			request := &pb.HashKVRequest{Revision: revision}
			return errorOf(pb.NewMaintenanceClient(atLeader.ActiveConnection()).HashKV(c.ctx, request))
		},
		"a serializable range": func(revision int64) error {
			return errorOf(atLeader.Do(c.ctx, get(revision)))
		},
		"a serializable transaction": func(revision int64) error {
			return errorOf(atLeader.Txn(c.ctx).Then(get(revision)).Commit())
		},
	}

	for name, request := range requests {
		for range trials {
			put, err := atFollower.Put(c.ctx, "key", "")
			c.check(err)
			if err := request(put.Header.Revision); err != nil {
				t.Errorf("%s of revision %d failed at the leader: %v", name, put.Header.Revision, err)
			}
		}

		if err := request(math.MaxInt64); !errors.Is(rpctypes.Error(err), rpctypes.ErrFutureRev) {
			t.Errorf("%s of a future revision returned %v, want %v", name, err, rpctypes.ErrFutureRev)
		}
	}
}

// A revocation is never committed early, so the follower learns of its commit after the leader's client.
func TestFollowerKnowsRevisionThatLeaderHasAcknowledged(t *testing.T) {
	t.Parallel()
	c := startDistant(t)
	leader, followers := c.roles()
	atLeader := c.client(leader)

	// The follower that remains must store every entry before it is committed.
	followers[1].Stop()
	atFollower := c.client(followers[0])

	for range trials {
		lease, err := atLeader.Grant(c.ctx, 60)
		c.check(err)
		c.check(errorOf(atLeader.Put(c.ctx, "key", "", clientv3.WithLease(lease.ID))))
		revoked, err := atLeader.Revoke(c.ctx, lease.ID)
		c.check(err)

		revision := revoked.Header.Revision
		_, err = atFollower.Get(c.ctx, "key", clientv3.WithRev(revision), clientv3.WithSerializable())
		if err != nil {
			t.Errorf("a serializable range of revision %d failed at the follower: %v", revision, err)
		}
	}
}
