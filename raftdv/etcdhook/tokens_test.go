package etcdhook

import (
	"testing"
	"time"

	"go.etcd.io/etcd/pkg/v3/wait"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/dev/bubble"
)

func TestTokenWaitsForItsLoginUpToTheLimit(t *testing.T) {
	const applied, loginAfter, limit = 10, time.Second, 3 * time.Second
	tests := []struct {
		name        string
		index       uint64 // in the token
		wantWait    time.Duration
		wantApplied bool
	}{
		{name: "the login is applied", index: applied - 1, wantApplied: true},
		{name: "the login is about to be applied", index: applied, wantWait: loginAfter, wantApplied: true},
		{name: "only the login never arrives", index: applied + 1, wantWait: limit, wantApplied: true},
		{name: "the named entry never arrives", index: applied + 2, wantWait: limit},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				applyWait := wait.NewTimeList()
				applyWait.Trigger(applied)
				next := time.AfterFunc(loginAfter, func() { applyWait.Trigger(applied + 1) })
				defer next.Stop()

				begin := time.Now()
				done := AwaitLogins(applyWait.Wait, limit)(test.index)
				if waited := time.Since(begin); waited != test.wantWait {
					t.Errorf("the token waited for %v, want %v", waited, test.wantWait)
				}
				if got := chans.IsClosed(done); got != test.wantApplied {
					t.Errorf("etcd may look up the token: %t, want %t", got, test.wantApplied)
				}
			})
		})
	}
}
