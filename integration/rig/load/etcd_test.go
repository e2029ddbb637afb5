package load

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/task"
)

// A faultyKV is a fake etcd client whose requests succeed immediately until the flag faulty is set.
// After that, Put and Get call the functions put and get, if those are not nil.
type faultyKV struct {
	clientv3.KV
	faulty   atomic.Bool
	put, get func(context.Context) error
}

func (kv *faultyKV) serve(ctx context.Context, fault func(context.Context) error) error {
	if fault == nil || !kv.faulty.Load() {
		return nil
	}
	return fault(ctx)
}

func (kv *faultyKV) Put(ctx context.Context, _, _ string, _ ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	return &clientv3.PutResponse{}, kv.serve(ctx, kv.put)
}

func (kv *faultyKV) Get(ctx context.Context, _ string, _ ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return &clientv3.GetResponse{}, kv.serve(ctx, kv.get)
}

func TestRequestsStillInFlightWhenClientsStopAreCounted(t *testing.T) {
	after := func(d time.Duration, err error) func(context.Context) error {
		return func(ctx context.Context) error {
			if task.Sleep(ctx, d); ctx.Err() != nil {
				return ctx.Err()
			}
			return err
		}
	}
	for name, tc := range map[string]struct {
		put, get func(context.Context) error
		failed   int
		slowest  time.Duration
	}{
		"no fault":           {},
		"a write times out":  {put: after(7*time.Second, rpctypes.ErrTimeout), failed: 1, slowest: 7 * time.Second},
		"a read is slow":     {get: after(2*time.Second, nil), slowest: 2 * time.Second},
		"both requests hang": {put: after(time.Hour, nil), get: after(time.Hour, nil), failed: 2, slowest: DefaultDeadline},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				kv := &faultyKV{put: tc.put, get: tc.get}
				clients := StartSequential(t.Context(), []clientv3.KV{kv, &faultyKV{}}, DefaultDeadline, ledger.New(Prefix))
				kv.faulty.Store(true)
				task.Sleep(t.Context(), time.Second)
				if got := clients.Finish(); got.Failed != tc.failed || got.Slowest != tc.slowest || got.Sent < 400 {
					t.Errorf("%v; want %d failures and %v", got, tc.failed, tc.slowest)
				}
			})
		})
	}
}
