//go:build patched

package lessortest

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
)

const (
	ttl = 10 * time.Second
	// scanInterval is how often etcd looks for expired leases.
	scanInterval = 500 * time.Millisecond
)

type patchedLessor interface {
	lease.Lessor
	DVUpdateExpiries(update func(lease.LeaseID, time.Time) time.Time)
}

// withLessor runs test in virtual time, with a follower's lessor that has the leases 1 to n.
func withLessor(t *testing.T, n lease.LeaseID, test func(*testing.T, patchedLessor)) {
	synctest.Test(t, func(t *testing.T) {
		db := backend.NewDefaultBackend(zap.NewNop(), filepath.Join(t.TempDir(), "db"))
		defer db.Close()
		cfg := lease.LessorConfig{ExpiredLeasesRetryInterval: time.Hour}
		l := lease.NewLessor(zap.NewNop(), db, nil, cfg).(patchedLessor)
		defer l.Stop()

		for id := range n {
			if _, err := l.Grant(id+1, int64(ttl.Seconds())); err != nil {
				t.Fatal(err)
			}
		}
		test(t, l)
	})
}

func TestLeasesExpireAtTheirUpdatedTimes(t *testing.T) {
	withLessor(t, 3, func(t *testing.T, l patchedLessor) {
		shifts := map[lease.LeaseID]time.Duration{1: ttl / 2, 2: 0, 3: -ttl / 2}
		promoted := time.Now()
		l.Promote(0)
		l.DVUpdateExpiries(func(id lease.LeaseID, expiry time.Time) time.Time { return expiry.Add(shifts[id]) })

		for range shifts {
			select {
			case expired := <-l.ExpiredLeasesC():
				id := expired[0].ID
				want := ttl + shifts[id]
				if got := time.Since(promoted); got < want || got > want+scanInterval {
					t.Errorf("lease %d expired after %v, want %v", id, got, want)
				}
			case <-time.After(2 * ttl):
				t.Fatal("a lease has not expired")
			}
		}
	})
}

func TestExpiriesOfAFollowerAreNotUpdated(t *testing.T) {
	withLessor(t, 1, func(t *testing.T, l patchedLessor) {
		l.DVUpdateExpiries(func(lease.LeaseID, time.Time) time.Time { return time.Now() })
		if !l.Lookup(1).Demoted() {
			t.Error("a follower's lease has an expiry")
		}
	})
}
