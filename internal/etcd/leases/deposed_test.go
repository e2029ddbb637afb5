package leases

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/dev/bubble"
)

// deposedDuringRead is a leader whose linearizable read is answered by its successor, before the server has
// announced the change of leader.
type deposedDuringRead struct{ noRows }

func (s deposedDuringRead) LinearizableReadNotify(context.Context) error {
	s.deposed = true
	return nil
}

func TestReadThatTheSuccessorAnsweredDoesNotConfirmARenewal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := wrap(new(Lessor), &lease.FakeLessor{}, deposedDuringRead{noRows{new(fakeLeader)}})
		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("Renew() = %v at a deposed leader, want ErrNotPrimary", err)
		}
	})
}
