package raftlog

import (
	"fmt"
	"log"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
)

func TestGroupsShareOneLimitForEachLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text strings.Builder
		out := &raft.DefaultLogger{Logger: log.New(&text, "", 0)}
		limiter := NewLimiter(nil)
		for group := range uint64(Burst + 5) {
			limiter.WrapGroup(out, group).Infof("%d%%", 100)
		}
		if got := strings.Count(text.String(), ": 100%\n"); got != Burst {
			t.Errorf("%d lines were written, want %d", got, Burst)
		}

		text.Reset()
		limiter.WrapGroup(out, 7).Warning("first")
		time.Sleep(time.Second)
		limiter.Wrap(out).Info("second")
		want := "WARN: group 7: first\nINFO: second (5 earlier lines of raft were omitted)\n"
		if got := text.String(); got != want {
			t.Errorf("the log has %q, want %q", got, want)
		}
	})
}

func TestFallbackGetsEnabledLinesAndEveryPanic(t *testing.T) {
	var text strings.Builder
	lg := NewLimiter(slog.New(slog.NewTextHandler(&text, nil))).WrapGroup(nil, 7)
	lg.Debug("disabled")
	for range 2 * Burst {
		lg.Error("routine")
	}

	defer func() {
		const want = "group 7: entry 3"
		if got := fmt.Sprint(recover()); got != want || !strings.Contains(text.String(), want) {
			t.Errorf("the panic is %q, want %q in it and in the log", got, want)
		}
		if strings.Contains(text.String(), "disabled") {
			t.Error("a line of a disabled level was written")
		}
	}()
	lg.Panicf("entry %d", 3)
}
