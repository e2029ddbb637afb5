package timing

import (
	"strings"
	"testing"
	"time"
)

func TestInstantUsesMonotonicClock(t *testing.T) {
	var i Instant
	now := time.Now()
	if at, ok := i.Get(); ok || i.Within(time.Hour) || i.Due(now) {
		t.Errorf("the zero Instant is set to %v, want unset", at)
	}
	for _, at := range []time.Time{now, origin, now.Add(-time.Hour)} {
		i.Set(at)
		got, ok := i.Get()
		if d := got.Sub(at); !ok || d < 0 || d > 1 {
			t.Errorf("after Set(%v), Get() = %v", at, got)
		}
		if !strings.Contains(got.String(), " m=") {
			t.Errorf("Get() = %v, want a time with a monotonic clock reading", got)
		}
	}
	if i.Within(30*time.Minute) || !i.Within(2*time.Hour) {
		t.Error("Within is wrong for an instant one hour ago")
	}
	if i.Clear(); i.Within(2 * time.Hour) {
		t.Error("Within() = true after Clear")
	}
	i.Set(now)
	if i.Due(now.Add(-1)) || !i.Due(now) || i.Due(now) {
		t.Error("Due must return true exactly once, when the instant is reached")
	}
	if !i.Every(now, time.Second) || i.Every(now.Add(time.Second-1), time.Second) || !i.Every(now.Add(time.Second), time.Second) {
		t.Error("Every must return true exactly once per second")
	}
}
