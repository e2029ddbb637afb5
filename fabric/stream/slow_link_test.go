//go:build !race

package stream

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// slowLink is an experiment that overloads a link with a long queue before its bottleneck.
type slowLink struct {
	rate     int // bytes/s
	delay    time.Duration
	duration time.Duration // length of the experiment
	hook     func(*Port)   // optional; called on the sender every 10ms

	targetBytes int  // number of bytes whose transfer time is measured in filled
	bulk        bool // use Config.Bulk, with a timeout of little more than a round trip
	// The following fields hold the results of run.
	filled  time.Duration // time until targetBytes had arrived
	busy    float64       // fraction of the link's rate that was used
	control time.Duration // worst latency of a control frame, ignoring the first quarter of the run
	ended   int           // number of closed connections
}

// run keeps the append and bulk lanes full and sends a control frame every 10ms. It stores the
// measurements in l.
func (l *slowLink) run(t *testing.T) {
	cfg := Config{TicketTimeout: 2 * time.Second}
	if l.bulk {
		cfg = Config{Bulk: true, TicketTimeout: 3 * l.delay}
	}
	a, b, ra, rb := twoPortsWith(t, cfg)
	near, far := slowPipe(l.rate, l.delay)
	if _, err := a.AttachSend(remote, Session{PeerIncarnation: 1}, near, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := b.AttachReceive(self, Session{PeerIncarnation: 1}, far, nil); err != nil {
		t.Fatal(err)
	}
	start, sentAt, arrived := time.Now(), map[uint64]time.Time{}, 0
	rb.with(func() {
		rb.deliver = func(_ fabric.MemberID, frames []fabric.Frame) {
			rb.with(func() {
				rb.frames, rb.events = rb.frames[:0], rb.events[:0] // Discard recorded frames to save memory.
				for _, f := range frames {
					if arrived += len(f.Body); arrived >= l.targetBytes && l.filled == 0 {
						l.filled = time.Since(start)
					}
					if f.Lane == fabric.LaneControl && time.Since(start) > l.duration/4 {
						l.control = max(l.control, time.Since(sentAt[f.Stream]))
					}
				}
			})
		}
	})
	body := make([]byte, 16<<10)
	for n := uint64(1); time.Since(start) < l.duration; n++ {
		rb.with(func() { sentAt[n] = time.Now() })
		a.Send([]fabric.Outgoing{frameTo(remote, fabric.LaneControl, n, nil)})
		for _, lane := range []fabric.Lane{fabric.LaneAppend, fabric.LaneBulk} {
			for a.Send([]fabric.Outgoing{frameTo(remote, lane, 0, body)}) == nil {
			}
		}
		if l.hook != nil {
			l.hook(a)
		}
		time.Sleep(10 * time.Millisecond)
	}
	rb.with(func() { l.busy = float64(arrived) / (float64(l.rate) * time.Since(start).Seconds()) })
	l.ended = len(ra.snapshot().ended) + len(rb.snapshot().ended)
	a.Close()
	b.Close()
	time.Sleep(time.Second) // Let the pipe's timers finish.
	t.Logf("link utilization %.0f%%, max control frame latency %v, %d connections closed", l.busy*100, l.control, l.ended)
}

// On an overloaded link, the connection must stay open, use the available bandwidth, and deliver
// control frames promptly.
func TestControlLatencyIsBoundedOnSlowLink(t *testing.T) {
	for name, l := range map[string]*slowLink{
		"10 Mbit/s, 5 ms":    {rate: 10e6 / 8, delay: 5 * time.Millisecond, duration: 5 * time.Second},
		"100 Mbit/s, 40 ms":  {rate: 100e6 / 8, delay: 40 * time.Millisecond, duration: 4 * time.Second},
		"1 Gbit/s, 100 ms":   {rate: 1e9 / 8, delay: 100 * time.Millisecond, duration: 4 * time.Second},
		"10 Gbit/s, 0.05 ms": {rate: 10e9 / 8, delay: 50 * time.Microsecond, duration: time.Second / 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, l.run)
			if bound := l.delay + 4*targetQueueDelay; l.control > bound || l.ended > 0 {
				t.Errorf("a control frame took %v, want at most %v; %d connections ended", l.control, bound, l.ended)
			}
			reach := float64(defaultAppendWindow) / 2 / (2 * l.delay.Seconds()) / float64(l.rate)
			if want := min(0.7, reach); l.busy < want {
				t.Errorf("the link is %.0f%% busy, want at least %.0f%%", l.busy*100, want*100)
			}
		})
	}
}

// On a very slow link, data that was already written may take longer than TicketTimeout to arrive.
// The frames queued behind it must not time out while any lane makes progress.
func TestVerySlowLinkDoesNotTimeOut(t *testing.T) {
	for mbit, control := range map[float64]time.Duration{0.5: 4 * time.Second, 1: 2 * time.Second} {
		l := slowLink{rate: int(mbit * 1e6 / 8), delay: 5 * time.Millisecond, duration: 40 * time.Second}
		synctest.Test(t, l.run)
		if l.ended > 0 || l.busy < 0.7 || l.control > control {
			t.Errorf("%v Mbit/s: %d connections ended, the link was %.0f%% busy, a control frame took %v",
				mbit, l.ended, l.busy*100, l.control)
		}
	}
}

// This is the negative control of TestControlLatencyIsBoundedOnSlowLink. With
// the windows fixed at their maximum, control frames must be late or the connection must close.
func TestNonAdaptiveSendWindowsDelayControlFrames(t *testing.T) {
	l := slowLink{rate: 10e6 / 8, delay: 5 * time.Millisecond, duration: 20 * time.Second}
	l.hook = func(p *Port) {
		if p.peer(remote).send.Load() != nil {
			maximizeWindows(p)
		}
	}
	synctest.Test(t, l.run)
	if l.control < l.delay+4*targetQueueDelay && l.ended == 0 {
		t.Errorf("negative control: max control frame latency was only %v, and no connection was closed", l.control)
	}
}

// A bulk connection needs no round trips to find its window.
func TestBulkWindowsAreOpenFromTheStart(t *testing.T) {
	const size, delay = 6 << 20, 50 * time.Millisecond
	for _, bulk := range []bool{true, false} {
		l := slowLink{rate: 10e9 / 8, delay: delay, duration: time.Second, targetBytes: size, bulk: bulk}
		synctest.Test(t, l.run)
		if prompt := l.filled > 0 && l.filled < 2*delay; prompt != bulk || l.ended > 0 {
			t.Errorf("Bulk = %v: %d bytes took %v, and %d connections ended", bulk, size, l.filled, l.ended)
		}
	}
}

// The windows must grow to saturate a fast link within a few round trips.
func TestSendWindowsGrowOnFastLink(t *testing.T) {
	const size, rate, delay = 16 << 20, 10e9 / 8, time.Millisecond
	bound := 4*startShift*delay + 2*size*time.Second/rate
	run := func(meant func(*Port)) time.Duration {
		l := slowLink{rate: rate, delay: delay, duration: 4 * bound, targetBytes: size, hook: meant}
		synctest.Test(t, l.run)
		return l.filled
	}
	if took := run(nil); took == 0 || took > bound {
		t.Errorf("%d bytes took %v, want at most %v", size, took, bound)
	}
	took := run(func(p *Port) {
		c := p.peer(remote).send.Load()
		c.mu.Lock()
		defer c.mu.Unlock()
		// Negative control: falsify the base RTT, so that the measured queueing delay is too high
		// for the windows to grow and too low for them to shrink.
		c.windows.base = -3 * targetQueueDelay / 4
	})
	if took != 0 && took < 2*bound {
		t.Errorf("negative control: with frozen windows, %d bytes took only %v", size, took)
	}
}

// The frames wait for longer than fabric.MaxTimeoutFactor times the short timeout.
func TestBulkConnectionSurvivesSlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := twoPortsWith(t, bulkConfig)
		near, far := slowPipe(2e6/8, time.Millisecond)
		if _, err := a.AttachSend(remote, checksumSession, near, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := b.AttachReceive(self, checksumSession, far, nil); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Second) // The first round trip is measured on an idle link.

		const frames = 6
		mustSend(t, a, framesOf(fabric.LaneAppend, frames, 1<<20)...)
		time.Sleep(30 * time.Second)
		if lost, arrived := ra.snapshot().lost(), len(rb.snapshot().frames); lost > 0 || arrived != frames {
			t.Errorf("%d frames were lost and %d have arrived, want 0 and %d", lost, arrived, frames)
		}

		a.Close()
		b.Close()
		time.Sleep(time.Minute) // Let the pipe's timers finish.
	})
}
