package grpcwarn

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestClosedConnectionIsOmittedOnlyAfterAStreamAndNoAbandonedCall(t *testing.T) {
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

		expect("at first", closedConnection, true)

		ctx, abandon := context.WithCancel(t.Context())
		f.CallEnded(ctx)
		f.StreamEnded()
		expect("after a stream", closedConnection, false)
		expect("after a stream", strings.Replace(closedConnection, "processRPC", "handleStream", 1), true)

		time.Sleep(2 * maxDelay)
		expect("much later", closedConnection, true)

		abandon()
		f.CallEnded(ctx)
		f.StreamEnded()
		expect("after an abandoned call and a stream", closedConnection, true)

		time.Sleep(2 * maxDelay)
		f.StreamEnded()
		expect("after a much later stream", closedConnection, false)
	})
}
