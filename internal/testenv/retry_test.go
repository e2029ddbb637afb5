package testenv

import (
	"runtime"
	"testing"
	"time"
)

func TestRetryTimingSkipsOnlyWhenStarvedByOtherProcesses(t *testing.T) {
	const early, late, idle, busy = time.Hour, -time.Hour, 2., -1.
	bad := func() []string { return []string{"bad"} }
	for name, c := range map[string]struct {
		limit time.Duration
		most  float64
		skips bool
	}{
		"on time, idle machine": {early, idle, false}, "on time, busy machine": {early, busy, false},
		"delayed, idle machine": {late, idle, false}, "delayed, busy machine": {late, busy, true},
	} {
		if f := try(t, c.limit, c.most, bad); (f.skipped != "") != c.skips || (f.failed != "") == c.skips {
			t.Errorf("%s: unexpected outcome when every attempt fails: %+v", name, f)
		}
	}
	n := 0
	f := try(t, early, idle, func() []string {
		if n++; n < maxFailures {
			return bad()
		}
		return nil
	})
	if f.failed != "" || f.skipped != "" {
		t.Errorf("the last attempt passed, but the outcome is %+v", f)
	}
}

func TestWatchLatenessMeasuresSchedulingDelay(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	worst := watchLateness()
	runtime.Gosched()
	const busy = 5 * time.Millisecond // shorter than the runtime's preemption interval
	for begin := time.Now(); time.Since(begin) < busy; {
	}
	if got := worst(); got < busy-2*latenessTick {
		t.Errorf("after spinning for %v, the measured delay is only %v", busy, got)
	}
}

// stopped is the panic value that the fake testing.TB uses to abort a test, because the real Fatalf
// and Skipf do not return either.
type stopped struct{}

type stopping struct{ *fakeTB }

func (s stopping) Logf(string, ...any)            {}
func (s stopping) Skipf(format string, a ...any)  { s.fakeTB.Skipf(format, a...); panic(stopped{}) }
func (s stopping) Fatalf(format string, a ...any) { s.fakeTB.Fatalf(format, a...); panic(stopped{}) }

func try(t *testing.T, limit time.Duration, most float64, run func() []string) (f *fakeTB) {
	t.Helper()
	f = &fakeTB{}
	defer func() {
		if r := recover(); r != nil && r != (stopped{}) {
			panic(r)
		}
	}()
	retryTiming(stopping{f}, limit, most, run)
	return f
}
