package grpcwarn

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestClosedConnectionIsLoggedOnlyAfterAnAbandonedUnaryCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f Filter
		expect := func(when, warning string, want bool) {
			t.Helper()
			var log strings.Builder
			if n, err := io.WriteString(f.Writer(&log), warning); n != len(warning) || err != nil {
				t.Errorf("Write returned %d, %v", n, err)
			}
			if got := log.String() == warning; got != want {
				t.Errorf("%s, %q was logged: %t", when, warning, got)
			}
		}

		ctx, abandon := context.WithCancel(t.Context())
		f.CallEnded(ctx)
		expect("after a completed call", closedConnection, false)
		expect("after a completed call", "failed to write status: another cause", true)

		abandon()
		f.CallEnded(ctx)
		expect("after an abandoned call", closedConnection, true)

		time.Sleep(2 * maxDelay)
		expect("much later", closedConnection, false)
	})
}
