package stream

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/internal/base/priority"
)

// A slowConn has a queue without a limit, which one byte leaves in each timePerByte.
type slowConn struct {
	net.Conn
	timePerByte time.Duration
	emptyAt     time.Time
	longest     time.Duration // the longest time that a written byte has had to wait
}

func (c *slowConn) queued() int { return int(max(time.Until(c.emptyAt), 0) / c.timePerByte) }

func (c *slowConn) Write(b []byte) (int, error) {
	wait := max(time.Until(c.emptyAt), 0) + time.Duration(len(b))*c.timePerByte
	c.emptyAt = time.Now().Add(wait)
	c.longest = max(c.longest, wait)
	return len(b), nil
}

func newSlowWriter(timePerByte time.Duration) (*backlogWriter, *slowConn) {
	conn := &slowConn{timePerByte: timePerByte}
	c := &sendConn{p: &Port{start: time.Now()}, conn: conn}
	return &backlogWriter{c: c, queued: conn.queued}, conn
}

func TestShortQueueKeepsSlowLinkBusyWithoutBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		w, conn := newSlowWriter(time.Microsecond)

		began := time.Now()
		if n, err := w.Write(make([]byte, size)); n != size || err != nil {
			t.Fatalf("Write returned %d, %v, want %d, nil", n, err, size)
		}

		if limit := 2 * priority.BacklogTime; conn.longest > limit {
			t.Errorf("a byte waited for %v, want at most %v", conn.longest, limit)
		}
		if took, limit := time.Since(began), size*conn.timePerByte; took > limit {
			t.Errorf("the write took %v, want at most %v", took, limit)
		}
	})
}

func TestWriteThatWaitsForRoomEndsWithConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newSlowWriter(time.Hour)
		time.AfterFunc(time.Second, func() {
			w.c.mu.Lock()
			defer w.c.mu.Unlock()
			w.c.failed = ErrIdleTimeout
		})

		if _, err := w.Write(make([]byte, shortChunkLen)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Write returned %v, want %v", err, net.ErrClosed)
		}
	})
}
