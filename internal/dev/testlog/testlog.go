package testlog

import (
	"log/slog"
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

// Slog is like New, for the packages that log with log/slog.
func Slog(t testing.TB, level slog.Level) *slog.Logger {
	l := &log{TB: t}
	t.Cleanup(l.end)
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: level}))
}

// Write logs one line.
func (l *log) Write(line []byte) (int, error) {
	l.Logf("%s", line)
	return len(line), nil
}
