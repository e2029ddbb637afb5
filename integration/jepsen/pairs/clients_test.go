//go:build e2e

package pairs

import (
	"bytes"
	"context"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
)

// soleApplication returns a client of a new stock etcd with one member.
func soleApplication(t *testing.T) *application {
	t.Parallel()
	binary, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{Binary: binary, Size: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)

	a, err := newApplication("sole", c.Members()[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.client.Close() })
	return a
}

func TestRevokedSessionAndRefusedRequestAreCounted(t *testing.T) {
	a := soleApplication(t)
	if err := a.openSessions(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	list, err := a.client.Leases(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	revoked := list.Leases[0].ID
	if _, err := a.client.Revoke(t.Context(), revoked); err != nil {
		t.Fatal(err)
	}

	a.sendRequests(t.Context(), 2*requestInterval)
	a.send(t.Context(), clientv3.OpPut(requestKey, "", clientv3.WithLease(revoked)))

	result := Result{Clients: finish([]*application{a})}
	want := count{bad: 1, total: 3}
	if result.sessions() != want || result.requests() != want {
		t.Errorf("got %+v, want one of three sessions lost and one of three requests failed", result.Clients)
	}
}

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
	client := soleApplication(t).client
	stop := make(chan struct{})
	client.Lease = revivingLessor{Lease: client.Lease, lied: sync.OnceFunc(func() { close(stop) })}

	var file bytes.Buffer
	connect := func(int) workload.Client { return workload.Client{Client: client} }
	workload.New(workload.Config{Members: 1}, history.NewWriter(&file), connect).RenewLate(t.Context(), stop)
	ops, err := history.Read(&file)
	if err != nil {
		t.Fatal(err)
	}

	if got := workload.CheckRenewals(ops); got.Counts["early"] == 0 {
		t.Errorf("CheckRenewals() = %+v, want an early expiry", got)
	}
	withoutReads := history.Filter(ops, func(op *history.Op) bool { return op.F != "read" })
	if got := workload.CheckRenewals(withoutReads); got.Verdict != workload.Unknown {
		t.Errorf("without reads, CheckRenewals() = %+v, want an unknown verdict", got)
	}
}
