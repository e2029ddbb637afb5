package bootstrap

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A dial succeeds within hedgeInterval after a link recovers, however long the outage was, and
// pending connection attempts do not accumulate.
func TestHedgedDialConnectsSoonAfterRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cut = time.Minute
		begin := time.Now()
		var underWay, most atomic.Int64
		dial := hedgedDial(func(ctx context.Context, _, _ string) (net.Conn, error) {
			most.Store(max(most.Load(), underWay.Add(1)))
			defer underWay.Add(-1)
			if time.Since(begin) < cut { // the SYN is lost and not retransmitted in time
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, _ := net.Pipe()
			return conn, nil
		})
		conn, err := dial(t.Context(), "tcp", "somewhere")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		if late := time.Since(begin) - cut; late > hedgeInterval {
			t.Errorf("connected %v after the link recovered", late)
		}
		synctest.Wait()
		if limit := int64(hedgeTimeout/hedgeInterval) + 2; most.Load() > limit || underWay.Load() != 0 {
			t.Errorf("%d concurrent attempts, want at most %d; %d are still running", most.Load(), limit, underWay.Load())
		}
	})
}

func TestHedgedDialClosesLateConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := make(chan net.Conn, 1)
		var attempts atomic.Int64
		dial := hedgedDial(func(context.Context, string, string) (net.Conn, error) {
			here, there := net.Pipe()
			if attempts.Add(1) == 1 {
				time.Sleep(time.Second)
				late <- there
			}
			return here, nil
		})
		conn, err := dial(t.Context(), "tcp", "somewhere")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := (<-late).Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("read on the first attempt's connection = %v, want EOF", err)
		}
	})
}

func TestHedgedDialReturnsFirstError(t *testing.T) {
	refused := errors.New("refused")
	dial := hedgedDial(func(context.Context, string, string) (net.Conn, error) { return nil, refused })
	if _, err := dial(t.Context(), "tcp", "somewhere"); !errors.Is(err, refused) {
		t.Error(err)
	}
}
