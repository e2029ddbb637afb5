//go:build e2e

package clients

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// Stock etcd 3.7.5 deletes the new record from its database. It would exit if it read the key before a restart.
func TestCompactionKeepsRecreatedKey(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 1})
	m := c.Members()[0]
	cli := c.client(m)
	_, err := cli.Put(c.ctx, "z", "old")
	c.check(err)

	// etcd rejects a transaction that deletes and writes one key, unless the deleted range has no end.
	txn, err := cli.Txn(c.ctx).Then(clientv3.OpDelete("y", clientv3.WithFromKey()), clientv3.OpPut("z", "new")).Commit()
	c.check(err)
	_, err = cli.Compact(c.ctx, txn.Header.Revision, clientv3.WithCompactPhysical())
	c.check(err)

	m.Stop()
	c.check(m.Restart(c.ctx))
	resp, err := cli.Get(c.ctx, "z")
	c.check(err)
	if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "new" {
		t.Errorf("the recreated key is lost: got %v", resp.Kvs)
	}
}
