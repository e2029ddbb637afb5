//go:build e2e

package clients

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// acquisitions call Lock and Campaign.
var acquisitions = map[string]func(ctx context.Context, cli *clientv3.Client, name string, lease int64) error{
	"Lock": func(ctx context.Context, cli *clientv3.Client, name string, lease int64) error {
		request := &v3lockpb.LockRequest{Name: []byte(name), Lease: lease}
		return errorOf(v3lockpb.NewLockClient(cli.ActiveConnection()).Lock(ctx, request))
	},
	"Campaign": func(ctx context.Context, cli *clientv3.Client, name string, lease int64) error {
		request := &v3electionpb.CampaignRequest{Name: []byte(name), Lease: lease}
		return errorOf(v3electionpb.NewElectionClient(cli.ActiveConnection()).Campaign(ctx, request))
	},
}

// countKeys returns the number of keys below name.
func (c *testCluster) countKeys(cli *clientv3.Client, name string) int64 {
	c.t.Helper()
	resp, err := cli.Get(c.ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	c.check(err)
	return resp.Count
}

// enqueue begins a Lock and a Campaign of cli, each behind a holder, and waits until admin sees their keys. Their names
// are those of the methods below prefix. The result waits for the end of both calls.
func (c *testCluster) enqueue(ctx context.Context, admin, cli *clientv3.Client, prefix string, lease int64) func() {
	c.t.Helper()
	var calls sync.WaitGroup
	for method, acquire := range acquisitions {
		name := prefix + "/" + method
		c.check(errorOf(admin.Put(c.ctx, name+"/holder", "")))
		calls.Go(func() { _ = acquire(ctx, cli, name, lease) })
		c.await("the key of "+name, func(context.Context) bool { return c.countKeys(admin, name) == 2 })
	}
	return calls.Wait
}

// A revocation ends the lease as its expiry would, but at a known moment.
func TestCandidateWithoutLeaseDoesNotWin(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 1})
	cli := c.client()
	lease := c.grant(cli)
	c.check(errorOf(cli.Put(c.ctx, "office/holder", "")))

	outcome := make(chan error, 1)
	go func() { outcome <- acquisitions["Campaign"](c.ctx, cli, "office", int64(lease)) }()
	c.await("the candidate's key", func(context.Context) bool { return c.countKeys(cli, "office") == 2 })
	c.check(errorOf(cli.Revoke(c.ctx, lease)))
	c.check(errorOf(cli.Delete(c.ctx, "office/holder")))

	if err := <-outcome; err == nil {
		t.Error("the candidate has won without a lease")
	} else if !strings.Contains(err.Error(), "session is expired") {
		t.Errorf("Campaign returned %v, want an expired session", err)
	}
}

// Stock etcd loses about a third of these races. The tests of internal/etcd/claim force each order of events.
func TestCanceledLockOrCampaignDoesNotReleaseTheNext(t *testing.T) {
	t.Parallel()
	const races = 100
	c := start(t, cluster.Config{})
	_, followers := c.roles()
	clients := []*clientv3.Client{c.connected(followers[0]), c.connected(followers[1])}
	cli := clients[0]
	lease := int64(c.grant(cli))

	for method, acquire := range acquisitions {
		for i := range races {
			name := fmt.Sprint(method, "/", i)
			c.check(errorOf(cli.Put(c.ctx, name+"/holder", "")))

			var calls sync.WaitGroup
			ctx, cancel := context.WithCancel(c.ctx)
			calls.Go(func() { _ = acquire(ctx, cli, name, lease) })
			c.await("the first call's key", func(context.Context) bool { return c.countKeys(cli, name) == 2 })

			calls.Go(func() { _, _ = clients[1].Delete(c.ctx, name+"/holder") })
			cancel()
			c.check(acquire(c.ctx, clients[i%2], name, lease))
			calls.Wait()
		}

		if held := c.countKeys(cli, method); held != races {
			t.Errorf("%d of %d successful calls of %s still have their keys", held, races, method)
		}
	}
}

func TestAbandonedLockOrCampaignUndoesNothingThatItsClientDidElsewhere(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{})
	leader, followers := c.roles()
	cli := c.connected(leader)
	stalled := c.connected(followers[0])
	lease := int64(c.grant(cli))
	awaitReleased := c.enqueue(c.ctx, cli, stalled, "released", lease)
	awaitKept := c.enqueue(c.ctx, cli, stalled, "kept", lease)

	c.check(followers[0].Pause())
	c.check(followers[0].WaitPaused(c.ctx))
	key := func(name string) string { return fmt.Sprintf("%s/%x", name, lease) }
	for method, acquire := range acquisitions {
		for _, name := range []string{"released/" + method, "kept/" + method} {
			c.check(errorOf(cli.Delete(c.ctx, name+"/holder")))
			c.check(acquire(c.ctx, cli, name, lease))
		}
		c.check(errorOf(cli.Delete(c.ctx, key("released/"+method))))
		c.check(errorOf(cli.Put(c.ctx, key("kept/"+method), "news", clientv3.WithIgnoreLease())))
	}

	c.check(followers[0].Resume())
	awaitReleased()
	awaitKept()
	if n := c.countKeys(cli, "released"); n != 0 {
		t.Errorf("%d released keys have come back", n)
	}
	for method := range acquisitions {
		resp, err := cli.Get(c.ctx, key("kept/"+method))
		c.check(err)
		if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "news" {
			t.Errorf("the key of %s is %v, want the value news", method, resp.Kvs)
		}
	}
}

func TestCanceledLockOrCampaignIsWithdrawnWithAuthentication(t *testing.T) {
	t.Parallel()
	const commonName = "localhost"
	c := start(t, cluster.Config{TLS: true, Args: []string{"--bcrypt-cost=4"}})
	leader, followers := c.roles()
	admin := c.client(leader)
	lease := int64(c.grant(admin))

	c.check(errorOf(admin.UserAddWithOptions(c.ctx, commonName, "", &clientv3.UserAddOptions{NoPassword: true})))
	c.check(errorOf(admin.UserGrantRole(c.ctx, commonName, "root")))
	c.check(errorOf(admin.RoleAdd(c.ctx, "locks")))
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	c.check(errorOf(admin.RoleGrantPermission(c.ctx, "locks", "user/", "user0", readWrite)))
	c.check(errorOf(admin.UserAdd(c.ctx, "user", "password")))
	c.check(errorOf(admin.UserGrantRole(c.ctx, "user", "locks")))
	c.enableAuth(admin)

	// A token takes precedence over the certificate.
	cli := c.connected(followers[0])
	login, err := cli.Authenticate(c.ctx, "user", "password")
	c.check(err)
	asUser := metadata.AppendToOutgoingContext(c.ctx, rpctypes.TokenFieldNameGRPC, login.Token)

	// A refused call must not delete the key that it has named.
	c.check(errorOf(admin.Put(c.ctx, fmt.Sprintf("foreign/%x", lease), "")))
	for method, acquire := range acquisitions {
		if err := acquire(asUser, cli, "foreign", lease); err == nil || c.countKeys(admin, "foreign") != 1 {
			t.Errorf("%s without permission returned %v, or has deleted the key", method, err)
		}
	}

	// A call that has yet to begin its watch would fail for an invalid token, and keep its place.
	awaitWatchers := func(n int) {
		t.Helper()
		c.await(fmt.Sprint(n, " waiting calls"), func(ctx context.Context) bool {
			return strings.Contains(c.metrics(ctx, followers[0]), fmt.Sprintf("mvcc_watcher_total %d\n", n))
		})
	}

	expectWithdrawal := func(ctx context.Context, prefix string, end func(cancel func())) {
		t.Helper()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		awaitWatchers(0)
		wait := c.enqueue(ctx, admin, cli, prefix, lease)
		awaitWatchers(len(acquisitions))
		end(cancel)
		c.await("the withdrawal of the keys of "+prefix, func(context.Context) bool {
			return c.countKeys(admin, prefix) == int64(len(acquisitions))
		})
		cancel()
		wait()
	}

	expectWithdrawal(asUser, "user/token", func(cancel func()) { cancel() })
	expectWithdrawal(asUser, "user/invalid token", func(cancel func()) {
		c.check(errorOf(admin.UserChangePassword(c.ctx, "user", "another")))
		c.check(errorOf(cli.Get(c.ctx, "any")))
		cancel()
	})
	expectWithdrawal(c.ctx, "certificate", func(cancel func()) { cancel() })
	expectWithdrawal(c.ctx, "shutdown", func(func()) { followers[0].Stop() })
}
