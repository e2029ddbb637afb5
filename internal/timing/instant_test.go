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
		t.Errorf("never is %v", at)
	}
	for _, at := range []time.Time{now, origin, now.Add(-time.Hour)} {
		i.Set(at)
		got, ok := i.Get()
		if d := got.Sub(at); !ok || d < 0 || d > 1 {
			t.Errorf("set to %v, it is %v", at, got)
		}
		if !strings.Contains(got.String(), " m=") {
			t.Errorf("%v follows the wall clock", got)
		}
	}
	if i.Within(30*time.Minute) || !i.Within(2*time.Hour) {
		t.Error("it was an hour ago")
	}
	if i.Clear(); i.Within(2 * time.Hour) {
		t.Error("cleared, it was some time ago")
	}
	i.Set(now)
	if i.Due(now.Add(-1)) || !i.Due(now) || i.Due(now) {
		t.Error("want it to come once")
	}
	if !i.Every(now, time.Second) || i.Every(now.Add(time.Second-1), time.Second) || !i.Every(now.Add(time.Second), time.Second) {
		t.Error("want it once in a second")
	}
}
