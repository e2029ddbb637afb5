package stream

import (
	"net"
	"time"

	"github.com/raftdv/dv/internal/base/priority"
)

// A backlogWriter writes to a connection no faster than the data leaves the host. See Config.ShortQueue. Only the
// goroutine that has the right to write may use it.
type backlogWriter struct {
	c *sendConn
	// queued returns the number of the connection's bytes that are waiting in the kernel.
	queued  func() int
	backlog priority.Backlog
}

// keepQueueShort implements Config.ShortQueue for a new connection.
func (c *sendConn) keepQueueShort() {
	queued := kernelQueue(c.conn, c.session.Socket)
	if queued == nil {
		return
	}

	c.out = &backlogWriter{c: c, queued: queued}
	c.inlineMax = priority.MinBacklog
	for i := range c.lanes {
		c.lanes[i].chunkLen = shortChunkLen
	}
}

// Write writes b in parts, each when the kernel's queue has room for it.
func (w *backlogWriter) Write(b []byte) (written int, err error) {
	// A row or a vote must not wait.
	if len(b) <= priority.MinBacklog {
		return w.c.conn.Write(b)
	}

	for written < len(b) {
		queued := w.queued()
		limit := w.backlog.Limit(time.Duration(w.c.p.now()), queued)
		room := max(limit, priority.MinBacklog) - queued

		if room <= 0 {
			if w.c.isFailed() {
				return written, net.ErrClosed
			}
			time.Sleep(priority.RecheckAfter)
			continue
		}

		end := min(written+max(room, priority.MinBacklog), len(b))
		n, err := w.c.conn.Write(b[written:end])
		w.backlog.Sent(n)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
