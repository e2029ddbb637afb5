package simulate

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
)

func TestOnlyNearLeaderBecomesIdleAfterSlowAppends(t *testing.T) {
	for _, trip := range []time.Duration{1, 3, 10, 50, 99, 100, 101, 103, 150, 201, 302} {
		trip *= time.Millisecond
		t.Run(trip.String(), func(t *testing.T) {
			r := newIdleRun(t, engine.Defaults(), trip/2)
			r.net.Advance(5 * time.Second)
			r.findLeader()
			r.writeSlowly(150 * time.Millisecond)

			want := trip < 4*time.Millisecond
			for range 50 {
				if n := r.newTerms(100 * time.Millisecond); n != 0 || r.leaderIsIdle() != want {
					t.Fatalf("the term rose by %d, and idle = %v, want the same term and %v", n, !want, want)
				}
			}
		})
	}
}

// writeSlowly makes a few writes whose syncs take the given time, and lets the cluster come to rest.
func (r *stallRun) writeSlowly(sync time.Duration) {
	for _, m := range r.members {
		m.disk.delay = sync
	}
	for range 4 {
		r.request(true)
		r.net.Advance(time.Second)
	}
	r.net.Advance(2 * time.Second)
}
