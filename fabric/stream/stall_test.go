package stream

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

var bulkConfig = Config{Bulk: true, TicketTimeout: 500 * time.Millisecond}

// A narrowConn is a connection over a path that drops packets above mtu until it is repaired. Like TCP, it then
// delivers what it had to hold back.
type narrowConn struct {
	*pipeConn
	mtu      int
	repaired <-chan struct{}
}

func (c narrowConn) Write(b []byte) (int, error) {
	if len(b) > c.mtu {
		select {
		case <-c.repaired:
		case <-c.out.ended:
		}
	}
	return c.pipeConn.Write(b)
}

// keepConnected connects a to b over a narrow path, and again whenever that connection ends, until a is closed.
func keepConnected(a, b *Port, mtu int, repaired <-chan struct{}) {
	for {
		near, far := bufferedPipe()
		done, err := a.AttachSend(remote, checksumSession, narrowConn{near.(*pipeConn), mtu, repaired}, nil)
		if err != nil {
			return
		}
		if _, err := b.AttachReceive(self, checksumSession, far, nil); err != nil {
			return
		}
		<-done
	}
}

// timesUp returns how often r has been told that its link is up.
func timesUp(r *recorder) (n int) {
	for _, s := range r.snapshot().links {
		if s.Up {
			n++
		}
	}
	return n
}

func TestStalledBulkLinkIsDownUntilLargePacketsPass(t *testing.T) {
	for _, mtu := range []int{0, 576, 1450, 9000} {
		for _, outage := range []time.Duration{time.Second, 3 * time.Second, 12 * time.Second} {
			t.Run(fmt.Sprintf("%d bytes for %v", mtu, outage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testStalledBulkLink(t, mtu, outage) })
			})
		}
	}
}

func testStalledBulkLink(t *testing.T, mtu int, outage time.Duration) {
	a, b, ra, rb := twoPortsWith(t, bulkConfig)
	repaired := make(chan struct{})
	go keepConnected(a, b, mtu, repaired)
	synctest.Wait()

	large := framesOf(fabric.LaneAppend, 1, 100<<10)
	mustSend(t, a, large...)
	time.Sleep(outage)
	synctest.Wait()
	if lost := ra.snapshot().lost(); lost != 1 || timesUp(ra) != 1 || a.Stats(nil)[0].Up {
		t.Errorf("during the outage, %d frames were lost, and the link reported %v", lost, ra.snapshot().links)
	}
	if err := a.Send(large); !errors.Is(err, fabric.ErrLinkDown) {
		t.Errorf("during the outage, Send returned %v, want %v", err, fabric.ErrLinkDown)
	}

	close(repaired)
	synctest.Wait()
	if timesUp(ra) != 2 || !a.Stats(nil)[0].Up {
		t.Fatalf("after the outage, the link has reported %v, want it up again", ra.snapshot().links)
	}
	mustSend(t, a, large...)
	synctest.Wait()
	if n := len(rb.snapshot().frames); n != 1 {
		t.Errorf("%d frames have arrived, want 1", n)
	}
}

// The receiver does not run for a while. What the sender's kernel reports decides whether the connection is given up.
func TestBulkConnectionIsGivenUpEarlyOnlyIfTCPGetsNoAnswer(t *testing.T) {
	const ms = time.Millisecond
	for _, pause := range []time.Duration{450 * ms, 800 * ms, 2000 * ms, 4900 * ms, 5500 * ms} {
		for kernel, limit := range map[string]time.Duration{
			"answered":     defaultIdleTimeout,
			"unanswered":   bulkConfig.TicketTimeout,
			"inaccessible": bulkConfig.TicketTimeout,
		} {
			t.Run(fmt.Sprintf("%s for %v", kernel, pause), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					const frames = 8 // more than the window, so that some stay unwritten
					want := 0
					if pause > limit {
						want = frames
					}
					if lost := lostInPause(t, frames, pause, kernel); lost != want {
						t.Errorf("%d frames were lost, want %d", lost, want)
					}
				})
			})
		}
	}
}

// lostInPause sends frames of 32 KiB to a receiver that pauses, and returns how many of them are lost.
func lostInPause(t *testing.T, frames uint64, pause time.Duration, kernel string) int {
	cfg := bulkConfig
	cfg.Queues[fabric.LaneAppend].Window = 128 << 10
	a, b, ra, rb := twoPortsWith(t, cfg)
	resume := make(chan struct{})
	rb.with(func() { rb.gate = resume })
	connect(t, a, b)
	synctest.Wait()

	c := a.peer(remote).send.Load()
	c.mu.Lock()
	c.lossRate.read = func() (tcpCounters, bool) {
		return tcpCounters{unanswered: kernel == "unanswered"}, kernel != "inaccessible"
	}
	c.mu.Unlock()

	mustSend(t, a, frameTo(remote, fabric.LaneControl, 0, nil))
	synctest.Wait()
	mustSend(t, a, framesOf(fabric.LaneAppend, frames, 32<<10)...)
	time.Sleep(pause)
	close(resume)
	time.Sleep(time.Second)
	return ra.snapshot().lost()
}

// A slowWriter takes a while for its first write, like a process that loses the CPU.
type slowWriter struct {
	net.Conn
	writes atomic.Int32
}

func (c *slowWriter) Write(b []byte) (int, error) {
	if c.writes.Add(1) == 1 {
		time.Sleep(3 * bulkConfig.TicketTimeout)
	}
	return c.Conn.Write(b)
}

func TestBulkReceiverKeepsConnectionWhileItsAckIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _, rb := twoPortsWith(t, bulkConfig)
		near, far := bufferedPipe()
		if _, err := a.AttachSend(remote, checksumSession, near, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := b.AttachReceive(self, checksumSession, &slowWriter{Conn: far}, nil); err != nil {
			t.Fatal(err)
		}

		time.Sleep(defaultIdleTimeout)
		if ended := rb.snapshot().ended; len(ended) > 0 {
			t.Errorf("the connection has ended: %v", ended[0])
		}
	})
}
