package leases

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/server/v3/lease"
)

// deposedDuringRead is a leader whose linearizable read is answered by its successor, before the server has
// announced the change of leader.
type deposedDuringRead struct{ noRows }

func (s deposedDuringRead) LinearizableReadNotify(context.Context) error {
	s.deposed = true
	return nil
}

func TestReadThatTheSuccessorAnsweredDoesNotConfirmARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := wrap(new(Lessor), &lease.FakeLessor{}, deposedDuringRead{noRows{new(fakeLeader)}})
		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("Renew() = %v at a deposed leader, want ErrNotPrimary", err)
		}
	})
}

func TestDeposedLeaderForwardsRenewalsBeforeItsRaftLoopKnows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		successor := wrap(new(Lessor), &recordingLessor{}, &fakeLeader{assured: true})
		l := (&fakeLeader{cutOff: true, successor: 2}).lessor()

		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("Renew() = %v, want ErrNotPrimary", err)
		}
		if ttls, err := l.RenewBatch(t.Context(), fourLeases(0, successor.Handler(successor, nil))); len(ttls) != 4 {
			t.Errorf("RenewBatch() = %v, %v, want the successor's results", ttls, err)
		}
	})
}

func TestExistingConfirmationServesRenewalsButNoListOfKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := (&fakeLeader{assured: true, cutOff: true}).lessor()
		if _, err := l.Renew(1); err != nil {
			t.Errorf("Renew() = %v, want nil", err)
		}
		if err := l.awaitTimeToLive(t.Context(), withKeys); err == nil {
			t.Error("keys may be listed without a fresh confirmation")
		}
	})
}
