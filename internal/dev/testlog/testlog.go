package testlog

import (
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
)

// New returns a logger for messages at or above level. The logger is safe for concurrent use, even
// after t has ended.
func New(t testing.TB, level zapcore.Level) *zap.Logger {
	l := &log{TB: t}
	t.Cleanup(l.end)
	return zaptest.NewLogger(l, zaptest.Level(level))
}

// log wraps a testing.TB and drops messages after the test ends.
type log struct {
	testing.TB
	mu    sync.Mutex
	ended bool
}

func (l *log) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
}

// Logf writes to the test's log unless the test has ended.
func (l *log) Logf(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended {
		l.TB.Logf(format, args...)
	}
}
