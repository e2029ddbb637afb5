package timing

import (
	"testing"
	"testing/synctest"
	"time"
)

// The alarm must fire at the current deadline and not at a superseded one, unless the deadline was
// postponed more often than Postponements allows.
func TestAlarmFollowsMovingDeadline(t *testing.T) {
	const ms = time.Millisecond
	type move struct{ at, due time.Duration }
	// postponed moves a deadline of 20 ms by a millisecond n times at once, and then to 500 ms.
	postponed := func(n int) (moves []move) {
		for i := range n + 1 {
			moves = append(moves, move{ms, time.Duration(20+i) * ms})
		}
		return append(moves, move{ms, 500 * ms})
	}
	burst := Postponements.Burst

	for _, c := range []struct {
		name  string
		moves []move
		want  []time.Duration // times at which the alarm fires during the first second
	}{
		{"unchanged deadline", []move{{0, 20 * ms}}, []time.Duration{20 * ms}},
		{"deadline moved earlier", []move{{0, 200 * ms}, {10 * ms, 50 * ms}}, []time.Duration{50 * ms}},
		{"deadline postponed", []move{{0, 20 * ms}, {10 * ms, 500 * ms}}, []time.Duration{500 * ms}},
		{"twice", []move{{0, 20 * ms}, {10 * ms, 200 * ms}, {100 * ms, 500 * ms}}, []time.Duration{500 * ms}},
		{"a burst of postponements", postponed(burst - 1), []time.Duration{500 * ms}},
		{"too many postponements", postponed(burst), []time.Duration{time.Duration(20+burst) * ms, 500 * ms}},
		{"deadline postponed and moved back", []move{{0, 20 * ms}, {10 * ms, 500 * ms}, {11 * ms, 40 * ms}}, []time.Duration{40 * ms}},
		{"deadline in the past", []move{{0, 20 * ms}, {10 * ms, 5 * ms}}, []time.Duration{10 * ms}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begin := time.Now()
				now := func() time.Duration { return time.Since(begin) }
				a := NewAlarm(begin)
				defer a.Stop()
				<-a.C
				a.Fired()
				due := time.Hour
				var rung []time.Duration
				next := 0
				for now() < time.Second {
					wait := time.Second - now()
					if next < len(c.moves) {
						wait = c.moves[next].at - now()
					}
					select {
					case <-time.After(wait):
						if next < len(c.moves) {
							due = c.moves[next].due
							next++
							a.Set(due, now())
						}
					case <-a.C:
						rung = append(rung, now())
						if a.Fired(); now() >= due {
							due = time.Hour
						}
						a.Set(due, now())
					}
				}
				if len(rung) != len(c.want) {
					t.Fatalf("alarm fired at %v, want %v", rung, c.want)
				}
				for i := range rung {
					if rung[i] != c.want[i] {
						t.Errorf("alarm fired at %v, want %v", rung, c.want)
					}
				}
			})
		})
	}
}
