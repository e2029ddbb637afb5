package load

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/task"
)

const ms = time.Millisecond

func TestLoopsPaceAndCountTheirRequests(t *testing.T) {
	// A request takes 10 ms, and each loop is stopped after 95 ms.
	clients := []Op{func(ctx context.Context) (uint64, error) {
		task.Sleep(ctx, 10*ms)
		return 1, ctx.Err()
	}}
	always := func(Result) bool { return true }
	every4ms := func() (int, time.Duration) { return 0, 4 * ms }

	for name, tc := range map[string]struct {
		loop   Loop
		sent   int
		failed int
	}{
		"closed":  {loop: Closed{Clients: clients, Timeout: time.Second}, sent: 9},
		"drain":   {loop: Closed{Clients: clients, Timeout: time.Second, Drain: true}, sent: 10},
		"think":   {loop: Closed{Clients: clients, Timeout: time.Second, Think: 10 * ms}, sent: 5},
		"backoff": {loop: Closed{Clients: clients, Timeout: ms, Backoff: 39 * ms}, sent: 3, failed: 3},
		"until":   {loop: Closed{Clients: clients, Timeout: time.Second, Until: always}, sent: 1},
		"open":    {loop: Open{Clients: clients, Timeout: time.Second, MaxInFlight: 3, Next: every4ms}, sent: 22},
		"full":    {loop: Open{Clients: clients, Timeout: time.Second, MaxInFlight: 1, Next: every4ms}, sent: 8},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var observed atomic.Int64
				l := tc.loop.Start(t.Context(), func(Result) { observed.Add(1) })
				time.Sleep(95 * ms)

				got := l.Finish()
				if got.Sent != tc.sent || got.Failed != tc.failed || observed.Load() != int64(tc.sent) {
					t.Errorf("%v, %d observed; want %d failures of %d", got, observed.Load(), tc.failed, tc.sent)
				}
			})
		})
	}
}

// firstPutFails is a fake etcd client that records the keys of its writes.
type firstPutFails struct {
	clientv3.KV
	keys []string
}

func (kv *firstPutFails) Put(_ context.Context, key, _ string, _ ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	kv.keys = append(kv.keys, key)
	if len(kv.keys) == 1 {
		return nil, context.DeadlineExceeded
	}
	return &clientv3.PutResponse{}, nil
}

func TestWriterAbandonsKeyAfterFailedWrite(t *testing.T) {
	kv := new(firstPutFails)
	write := overwrite(kv, ledger.New(Prefix))
	for range 2 * keysPerWriter {
		write(t.Context())
	}

	if slices.Contains(kv.keys[1:], kv.keys[0]) {
		t.Error("the key of the failed write was used again")
	}
	if !slices.Contains(kv.keys[2:], kv.keys[1]) {
		t.Error("the key of an acknowledged write was not used again")
	}
}
