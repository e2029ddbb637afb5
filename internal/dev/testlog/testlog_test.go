package testlog

import (
	"fmt"
	"testing"

	"go.uber.org/zap"
)

// recorder is a testing.TB that records log messages and lets the test call the cleanup function
// itself.
type recorder struct {
	testing.TB
	logged  []string
	cleanup func()
}

func (r *recorder) Logf(format string, args ...any) {
	r.logged = append(r.logged, fmt.Sprintf(format, args...))
}
func (r *recorder) Cleanup(f func()) { r.cleanup = f }

func TestLoggerDiscardsOutputAfterTestEnds(t *testing.T) {
	r := &recorder{TB: t}
	lg := New(r, zap.WarnLevel)
	lg.Info("not severe enough")
	lg.Warn("in time")
	if len(r.logged) != 1 {
		t.Fatalf("logged %q, want one line", r.logged)
	}
	r.cleanup()
	lg.Warn("too late")
	if len(r.logged) != 1 {
		t.Errorf("logged after the end of the test: %q", r.logged[1])
	}
}
