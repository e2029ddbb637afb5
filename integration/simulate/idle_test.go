package simulate

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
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

// deadlineWatch is an engine that counts how often the deadline of its arbiter is reached.
type deadlineWatch struct {
	memberEngine
	reached *int
}

func (w deadlineWatch) Advance(now endpoint.Instant) {
	if now.Mono >= w.Arbiter().Deadline() {
		*w.reached++
	}
	w.memberEngine.Advance(now)
}

// Raft's heartbeats carry the rows, and all answers arrive in time.
func TestArbitersOfQuietClusterNeedNoTimer(t *testing.T) {
	for name, act := range map[string]func(*stallRun){
		"idle":    func(*stallRun) {},
		"a write": func(r *stallRun) { r.request(true) },
		"a read":  func(r *stallRun) { r.request(false) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newIdleRun(t, engine.Defaults(), lanDelay)
			reached := 0
			for _, m := range r.members {
				m.node.eng = deadlineWatch{memberEngine: m.node.eng, reached: &reached}
			}

			for range 100 {
				act(r)
				r.net.Advance(301 * time.Millisecond)
			}
			if reached > 0 {
				t.Errorf("the arbiters have reached %d deadlines, want none", reached)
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
