//go:build e2e && etcdbugs

// The tests in this file fail. They reproduce bugs of etcd that etcd-dv has too; see
// docs/contributing/etcd-bugs.md.

package clients

import (
	"context"
	"errors"
	"sync"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/auth"
	betesting "go.etcd.io/etcd/server/v3/storage/backend/testing"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func TestFollowerForwardsPromotionByUserWithCertificate(t *testing.T) {
	const commonName = "localhost"
	c := start(t, cluster.Config{TLS: true, Args: []string{"--strict-reconfig-check=false"}})
	leader, followers := c.roles()
	admin := c.client(leader)

	c.check(errorOf(admin.UserAddWithOptions(c.ctx, commonName, "", &clientv3.UserAddOptions{NoPassword: true})))
	c.check(errorOf(admin.UserGrantRole(c.ctx, commonName, "root")))
	c.enableAuth(admin)
	added, err := c.client(followers[0]).MemberAddAsLearner(c.ctx, []string{"https://127.0.0.1:1"})
	c.check(err)
	c.check(errorOf(admin.MemberList(c.ctx)))

	// The learner never starts, so a request that passes the permission check gets this verdict.
	for role, m := range map[string]*cluster.Member{"the leader": leader, "a follower": followers[0]} {
		ctx, cancel := context.WithTimeout(c.ctx, 2*requestTimeout)
		_, err := c.client(m).MemberPromote(ctx, added.Member.ID)
		cancel()
		if !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
			t.Errorf("the promotion through %s returned %v, want %v", role, err, rpctypes.ErrMemberLearnerNotReady)
		}
	}
}

// The server makes these calls concurrently when it applies a snapshot while it checks a permission.
func TestAuthStoreCanBeReadWhileItRecovers(t *testing.T) {
	lg := zap.NewNop()
	database, _ := betesting.NewDefaultTmpBackend(t)
	defer betesting.Close(t, database)

	tokens, err := auth.NewTokenProvider(lg, "", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	store := auth.NewAuthStore(lg, schema.NewAuthBackend(lg, database), tokens, 0)
	defer store.Close()

	var calls sync.WaitGroup
	for range 100 {
		calls.Go(func() { store.Recover(schema.NewAuthBackend(lg, database)) })
		calls.Go(func() { store.HasRole("root", "root") })
		calls.Wait()
	}
}
