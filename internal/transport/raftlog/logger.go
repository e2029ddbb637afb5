package raftlog

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"

	"golang.org/x/time/rate"

	"go.etcd.io/raft/v3"
)

// The lines of one level, from all groups together, are limited to Burst at once and PerSecond on average.
const (
	Burst     = 200
	PerSecond = 20
)

// A Limiter creates loggers that share their limits. Each level has its own limit, so that routine
// lines cannot displace a warning. A Limiter and its loggers are safe for concurrent use.
type Limiter struct {
	fallback *slog.Logger

	debug, info, warning, error level
}

// A level holds the state of the limit for one severity.
type level struct {
	slog    slog.Level
	write   func(raft.Logger, ...any)
	limit   *rate.Limiter
	omitted atomic.Uint64 // lines since the last one that was written
}

func newLevel(severity slog.Level, write func(raft.Logger, ...any)) level {
	return level{slog: severity, write: write, limit: rate.NewLimiter(PerSecond, Burst)}
}

// NewLimiter returns a Limiter. fallback receives the lines of the groups that have no raft.Logger.
func NewLimiter(fallback *slog.Logger) *Limiter {
	return &Limiter{
		fallback: fallback,
		debug:    newLevel(slog.LevelDebug, raft.Logger.Debug),
		info:     newLevel(slog.LevelInfo, raft.Logger.Info),
		warning:  newLevel(slog.LevelWarn, raft.Logger.Warning),
		error:    newLevel(slog.LevelError, raft.Logger.Error),
	}
}

// Wrap returns the logger for the only group of a member. It writes to out, which may be nil.
func (l *Limiter) Wrap(out raft.Logger) raft.Logger {
	return &logger{limiter: l, out: out}
}

// WrapGroup is like Wrap, but each line begins with the group's ID.
func (l *Limiter) WrapGroup(out raft.Logger, group uint64) raft.Logger {
	return &logger{limiter: l, out: out, group: group, named: true}
}

// A logger implements raft.Logger. It does not format a line unless it writes it.
type logger struct {
	limiter *Limiter
	out     raft.Logger // nil for the limiter's fallback
	group   uint64
	named   bool
}

// log writes the result of text, unless the level is disabled or has reached its limit.
func (l *logger) log(lv *level, text func() string) {
	if l.out == nil && !l.limiter.fallback.Enabled(context.Background(), lv.slog) {
		return
	}
	if !lv.limit.Allow() {
		lv.omitted.Add(1)
		return
	}

	line := l.name(text())
	if omitted := lv.omitted.Swap(0); omitted > 0 {
		line += fmt.Sprintf(" (%d earlier lines of raft were omitted)", omitted)
	}

	if l.out != nil {
		lv.write(l.out, line)
	} else {
		l.limiter.fallback.Log(context.Background(), lv.slog, line)
	}
}

// name returns line with the group's ID.
func (l *logger) name(line string) string {
	if !l.named {
		return line
	}
	return fmt.Sprintf("group %d: %s", l.group, line)
}

func (l *logger) print(lv *level, v []any) {
	l.log(lv, func() string { return fmt.Sprint(v...) })
}

func (l *logger) printf(lv *level, format string, v ...any) {
	l.log(lv, func() string { return fmt.Sprintf(format, v...) })
}

func (l *logger) Debug(v ...any)                   { l.print(&l.limiter.debug, v) }
func (l *logger) Debugf(format string, v ...any)   { l.printf(&l.limiter.debug, format, v...) }
func (l *logger) Info(v ...any)                    { l.print(&l.limiter.info, v) }
func (l *logger) Infof(format string, v ...any)    { l.printf(&l.limiter.info, format, v...) }
func (l *logger) Warning(v ...any)                 { l.print(&l.limiter.warning, v) }
func (l *logger) Warningf(format string, v ...any) { l.printf(&l.limiter.warning, format, v...) }
func (l *logger) Error(v ...any)                   { l.print(&l.limiter.error, v) }
func (l *logger) Errorf(format string, v ...any)   { l.printf(&l.limiter.error, format, v...) }

func (l *logger) Fatalf(format string, v ...any) { l.Fatal(fmt.Sprintf(format, v...)) }
func (l *logger) Panicf(format string, v ...any) { l.Panic(fmt.Sprintf(format, v...)) }

// Fatal and Panic are never limited, because raft relies on them not to return.
func (l *logger) Fatal(v ...any) {
	line := l.name(fmt.Sprint(v...))
	if l.out != nil {
		l.out.Fatal(line)
	} else {
		l.limiter.fallback.Error(line)
	}
	os.Exit(1)
}

func (l *logger) Panic(v ...any) {
	line := l.name(fmt.Sprint(v...))
	if l.out != nil {
		l.out.Panic(line)
	} else {
		l.limiter.fallback.Error(line)
	}
	panic(line)
}
