//go:build e2e

package etcddv

import (
	"context"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

func TestMemberThatBecomesUnfitWithdrawsItsWaitingCalls(t *testing.T) {
	c := startChecked(t)
	leader, followers := c.roles()
	victim := followers[0]
	c.damage(victim)
	c.put(leader, "queue/holder", "")

	cli := c.client(leader)
	awaitKeys := func(want int64) {
		t.Helper()
		c.repeat(fmt.Sprint("the queue has ", want, " keys"), func(ctx context.Context) error {
			resp, err := cli.Get(ctx, "queue/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err == nil && resp.Count != want {
				return fmt.Errorf("it has %d", resp.Count)
			}
			return err
		})
	}

	// Each call gets a lease of its own.
	conn := c.client(victim).ActiveConnection()
	errs := make(chan error, 2)
	go func() {
		_, err := v3lockpb.NewLockClient(conn).Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("queue")})
		errs <- err
	}()
	go func() {
		request := &v3electionpb.CampaignRequest{Name: []byte("queue")}
		_, err := v3electionpb.NewElectionClient(conn).Campaign(t.Context(), request)
		errs <- err
	}()
	awaitKeys(3)

	c.expectScrub(victim, 3, "checked, 1 damaged")
	for range cap(errs) {
		if err := <-errs; err == nil || !strings.Contains(err.Error(), "is unfit") {
			t.Errorf("a waiting call returned %v, want the error of an unfit member", err)
		}
	}

	resp, err := cli.Get(t.Context(), "queue/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	c.check(err)
	if resp.Count != 1 {
		t.Errorf("the queue has the keys %v, want only the holder's", resp.Kvs)
	}
}
