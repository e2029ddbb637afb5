package poll

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A recorder is a test whose failure is recorded instead of reported.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestUntilReturnsSoonAfterConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, wait := range []time.Duration{0, 50 * time.Millisecond, time.Minute} {
			start := time.Now()
			Until(t, "the time has passed", func() bool { return time.Since(start) >= wait })

			late := time.Since(start) - wait
			if late < 0 || late > min(wait/intervalDivisor, maxInterval) {
				t.Errorf("a wait of %v ended %v late", wait, late)
			}
		}
	})
}

func TestTimeoutFailsTestAndNamesCondition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{TB: t}
		Until(r, "a leader exists", func() bool { return false })
		if !strings.HasSuffix(r.failure, "until a leader exists") {
			t.Errorf("Until failed with %q", r.failure)
		}

		NoError(r, "a write succeeds", func() error { return errors.New("no leader") })
		if !strings.HasSuffix(r.failure, "until a write succeeds: no leader") {
			t.Errorf("NoError failed with %q", r.failure)
		}
	})
}

func TestWithinChecksAtLimitButNotLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for wait, want := range map[time.Duration]bool{time.Second: true, time.Second + 1: false} {
			start := time.Now()
			if got := Within(time.Second, func() bool { return time.Since(start) >= wait }); got != want {
				t.Errorf("Within(1s) = %v for a condition that holds after %v", got, wait)
			}
		}
	})
}
