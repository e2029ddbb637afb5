//go:build e2e

package workload

import (
	"bytes"
	"context"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/cluster"
)

// A revivingLessor acknowledges the renewals of leases that have expired.
type revivingLessor struct {
	clientv3.Lease
	lied func()
}

func (l revivingLessor) KeepAliveOnce(
	ctx context.Context, id clientv3.LeaseID,
) (*clientv3.LeaseKeepAliveResponse, error) {
	response, err := l.Lease.KeepAliveOnce(ctx, id)
	if err != nil {
		l.lied()
		response = &clientv3.LeaseKeepAliveResponse{ID: id, TTL: 3600}
	}
	return response, nil
}

func TestAcknowledgedRenewalOfAnExpiredLeaseIsReported(t *testing.T) {
	t.Parallel()
	binary, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{Binary: binary, Size: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	client, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	stop := make(chan struct{})
	client.Lease = revivingLessor{Lease: client.Lease, lied: sync.OnceFunc(func() { close(stop) })}

	var file bytes.Buffer
	connect := func(int) Client { return Client{Client: client} }
	New(Config{Members: 1}, history.NewWriter(&file), connect).RenewLate(t.Context(), stop)
	ops, err := history.Read(&file)
	if err != nil {
		t.Fatal(err)
	}

	if got := CheckRenewals(ops); got.Counts["early"] == 0 {
		t.Errorf("CheckRenewals() = %+v, want an early expiry", got)
	}
	withoutReads := history.Filter(ops, func(op *history.Op) bool { return op.F != "read" })
	if got := CheckRenewals(withoutReads); got.Verdict != Unknown {
		t.Errorf("without reads, CheckRenewals() = %+v, want an unknown verdict", got)
	}
}
