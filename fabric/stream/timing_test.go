package stream

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// These tests cover timing behavior, in the virtual time of testing/synctest.

// pairInBubble returns two ports connected in both directions, and their recorders. It must be
// called from within synctest.Test.
func pairInBubble(t *testing.T, cfg Config) (a, b *Port, ra, rb *recorder) {
	t.Helper()
	a, b, ra, rb = twoPortsWith(t, cfg)
	connect(t, a, b)
	connect(t, b, a)
	synctest.Wait()
	return a, b, ra, rb
}

func TestIdleConnectionsStayOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := pairInBubble(t, Config{})
		for range 15 {
			time.Sleep(time.Minute)
			for _, heard := range []time.Time{a.LastKeepAlive(remote), b.LastKeepAlive(self)} {
				if silence := time.Since(heard); silence > 2*defaultKeepAlive {
					t.Fatalf("silence of %v on an idle connection, want at most %v", silence, 2*defaultKeepAlive)
				}
			}
		}
		if n := len(ra.snapshot().ended) + len(rb.snapshot().ended); n > 0 {
			t.Errorf("%d connections ended: %v %v", n, ra.snapshot().ended, rb.snapshot().ended)
		}
		const perDirection = 900 * 5 * 350 // 5 keep-alives a second, each with an echo and an ack
		if s := a.Stats(nil)[0]; s.BytesSent > 2*perDirection {
			t.Errorf("%d bytes in an idle quarter of an hour, want at most %d", s.BytesSent, 2*perDirection)
		}
		a.Close()
		b.Close()
	})
}

// Keep-alives are identified by their send time. Send reads the clock before it locks the
// connection, so its time may be older than that of the last keep-alive. The identifiers must
// increase nevertheless.
func TestKeepAliveNumbersIncreaseDespiteStaleClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := pairInBubble(t, Config{})
		time.Sleep(time.Minute)
		synctest.Wait()
		c := a.peer(remote).send.Load()
		for _, late := range []time.Duration{time.Millisecond, 0, time.Second} {
			c.mu.Lock()
			c.probe = true
			at := c.lastProbe
			c.mu.Unlock()
			c.flush(at - int64(late))
			synctest.Wait()
			c.mu.Lock()
			if c.lastProbe <= at || c.lastEcho != c.lastProbe {
				t.Errorf("tick %v late: last keep-alive is %d, previous was %d, last echo is %d; want a new keep-alive and its echo",
					late, c.lastProbe, at, c.lastEcho)
			}
			c.mu.Unlock()
		}
		for _, r := range []*recorder{ra, rb} {
			if why := r.snapshot().ended; len(why) > 0 {
				t.Errorf("connection closed unexpectedly: %v", why)
			}
		}
		a.Close()
		b.Close()
	})
}

func TestLastKeepAliveTracksIncomingFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		out, _ := attachSend(t, p, checksumSession)
		go drain(out)
		time.Sleep(time.Second)
		if got := p.LastKeepAlive(remote); !got.IsZero() {
			t.Errorf("LastKeepAlive() = %v, want zero before any data arrives", got)
		}
		w := &wire{tb: t, has: fabric.HasCRC}
		in, _ := attachReceive(t, p, checksumSession, w.encode(fabric.KindCredit, 0, 0, prefaceBody(1)))
		w.c = in
		go drain(in)
		synctest.Wait()
		for _, kind := range []fabric.Kind{fabric.KindKeepalive, fabric.KindData} {
			time.Sleep(time.Second)
			w.write(kind, fabric.LaneAppend, 1, make([]byte, 8))
			synctest.Wait()
			if got := p.LastKeepAlive(remote); !got.Equal(time.Now()) {
				t.Errorf("LastKeepAlive() after a frame of kind %d = %v, want %v", kind, got, time.Now())
			}
		}
		p.Close()
	})
}

func TestSilentConnectionClosesAfterIdleTimeout(t *testing.T) {
	for _, d := range []Direction{Sending, Receiving} {
		t.Run(d.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &recorder{}
				p := newTestPort(t, Config{}, r)
				start := time.Now()
				var far net.Conn
				var done <-chan struct{}
				if d == Sending {
					far, done = attachSend(t, p, checksumSession)
				} else {
					far, done = attachReceive(t, p, checksumSession, nil)
				}
				go drain(far)
				<-done
				took := time.Since(start)
				if took < defaultIdleTimeout || took > defaultIdleTimeout+2*p.cfg.tick() {
					t.Errorf("closed after %v of silence, want %v", took, defaultIdleTimeout)
				}
				if e := r.snapshot().ended; len(e) != 1 || !errors.Is(e[0], ErrIdleTimeout) || e[0].Direction != d {
					t.Errorf("close reasons = %v, want ErrIdleTimeout", e)
				}
				p.Close()
			})
		})
	}
}

// If the peer reads nothing, the connection must close in bounded time and its frames must be
// reported as lost.
func TestBlockedWriteTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{TicketTimeout: time.Second}, r)
		_, done := attachSend(t, p, checksumSession)
		start := time.Now()
		mustSend(t, p, frameTo(remote, fabric.LaneAppend, 1, nil))
		<-done
		if took := time.Since(start); took > time.Second+2*p.cfg.tick() {
			t.Errorf("the stuck connection ended after %v, want TicketTimeout", took)
		}
		checkTimedOut(t, r.snapshot().resolutions, 1)
		p.Close()
	})
}

func checkTimedOut(t *testing.T, settled []fabric.Resolution, n int) {
	t.Helper()
	if len(settled) != n {
		t.Errorf("%d tickets resolved, want %d: %+v", len(settled), n, settled)
	}
	for _, s := range settled {
		if !errors.Is(s.Err, fabric.ErrTimeout) || !errors.Is(s.Err, fabric.ErrLost) {
			t.Errorf("resolution %+v, want lost with ErrTimeout", s)
		}
	}
}

// If the peer reads everything but never acknowledges, the frames must be reported as lost after
// TicketTimeout.
func TestUnackedFramesTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{TicketTimeout: time.Second}, r)
		far, done := attachSend(t, p, checksumSession)
		w := &wire{tb: t, c: far, has: fabric.HasCRC}
		go func() { // Echo keep-alives so that the connection is not idle.
			for {
				f, err := w.read()
				if err != nil {
					return
				}
				if f.Kind == fabric.KindKeepalive {
					far.Write(w.encode(fabric.KindKeepalive, 0, 0, echoOf(f.Body, time.Now())))
				}
			}
		}()
		time.Sleep(10 * time.Second) // The connection must stay open while it has no frames.
		start := time.Now()
		mustSend(t, p, frameTo(remote, fabric.LaneControl, 1, nil), frameTo(remote, fabric.LaneBulk, 2, nil))
		<-done
		if took := time.Since(start); took < time.Second || took > time.Second+2*p.cfg.tick() {
			t.Errorf("tickets resolved after %v, want TicketTimeout", took)
		}
		checkTimedOut(t, r.snapshot().resolutions, 2)
		p.Close()
	})
}

// echoOf returns the echo of a keep-alive by a peer whose wall clock shows now.
func echoOf(keepAlive []byte, now time.Time) []byte {
	return append(bytes.Clone(keepAlive), u64(uint64(now.UnixMicro()))...)
}

func TestClockLeadExcludesTheDelayOfTheEcho(t *testing.T) {
	for _, want := range []time.Duration{0, time.Minute, -time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			p := newTestPort(t, Config{}, &recorder{})
			far, _ := attachSend(t, p, checksumSession)
			w := &wire{tb: t, c: far, has: fabric.HasCRC}
			echo := echoOf(w.next(fabric.KindKeepalive).Body, time.Now().Add(-want))

			time.Sleep(2 * time.Second)
			w.write(fabric.KindKeepalive, 0, 0, echo)
			synctest.Wait()
			if got := p.ClockLead(remote).Round(time.Millisecond); got != want {
				t.Errorf("ClockLead = %v, want %v", got, want)
			}
		})
	}
}

// The connection must close if the sender does not read acks.
func TestBlockedAckWriteTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{TicketTimeout: time.Second}, r)
		w := &wire{tb: t, has: fabric.HasCRC}
		far, done := attachReceive(t, p, checksumSession, w.encode(fabric.KindCredit, 0, 0, prefaceBody(1)))
		w.c = far
		for range 30 { // Send keep-alives but never read.
			if _, err := far.Write(w.encode(fabric.KindKeepalive, 0, 0, u64(1))); err != nil {
				break
			}
			time.Sleep(100 * time.Millisecond)
		}
		<-done
		if e := r.snapshot().ended; len(e) != 1 || !errors.Is(e[0], fabric.ErrTimeout) {
			t.Errorf("close reasons = %v, want ErrTimeout", e)
		}
		p.Close()
	})
}

// While Deliver blocks, the port must keep sending acks so that neither connection times out.
func TestConnectionStaysOpenWhileDeliverCallbackBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := pairInBubble(t, Config{})
		gate := make(chan struct{})
		rb.with(func() { rb.gate = gate })
		mustSend(t, a, frameTo(remote, fabric.LaneAppend, 1, nil))
		time.Sleep(2 * ackDelay)
		if got := ra.snapshot().resolutions; len(got) != 1 || !got[0].Acked() {
			t.Errorf("send outcomes while the handler holds the frame = %+v, want acked", got)
		}
		time.Sleep(time.Minute)
		close(gate)
		time.Sleep(time.Second)
		if n := len(ra.snapshot().ended) + len(rb.snapshot().ended); n > 0 {
			t.Errorf("connections ended while a handler took a minute: %v %v", ra.snapshot().ended, rb.snapshot().ended)
		}
		a.Close()
		b.Close()
	})
}

func TestConnectionStaysOpenWhileResolveCallbackBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := pairInBubble(t, Config{})
		gate := make(chan struct{})
		ra.with(func() { ra.resolved = func([]fabric.Resolution) { <-gate } })
		mustSend(t, a, frameTo(remote, fabric.LaneAppend, 1, nil))
		time.Sleep(time.Minute)
		close(gate)
		time.Sleep(time.Second)
		if n := len(ra.snapshot().ended) + len(rb.snapshot().ended); n > 0 {
			t.Errorf("connections ended while Resolve took a minute: %v %v", ra.snapshot().ended, rb.snapshot().ended)
		}
		a.Close()
		b.Close()
	})
}

// slowPeer is a receiver whose acks the test controls.
type slowPeer struct {
	*wire
	ack ack
}

func newSlowPeer(t *testing.T, timeout time.Duration) (*Port, *recorder, *slowPeer) {
	cfg := Config{TicketTimeout: timeout}
	cfg.Queues[fabric.LaneAppend] = Queue{Bytes: 1 << 20, Window: 20 << 10}
	r := &recorder{}
	p := newTestPort(t, cfg, r)
	far, _ := attachSend(t, p, checksumSession)
	synctest.Wait() // Wait until the writer goroutine blocks on its first write, which nobody reads yet.
	return p, r, &slowPeer{&wire{tb: t, c: far, has: fabric.HasCRC}, ack{lane: [fabric.Lanes]laneAck{{next: 1}, {next: 1}, {next: 1}}}}
}

// expect reads the next data or void frame and checks its kind and sequence number.
func (s *slowPeer) expect(kind fabric.Kind, link uint64) fabric.Frame {
	s.tb.Helper()
	f := s.next(fabric.KindData, fabric.KindVoid)
	if f.Kind != kind || f.Link != link {
		s.tb.Fatalf("kind %d, frame %d, want kind %d, frame %d", f.Kind, f.Link, kind, link)
	}
	l := &s.ack.lane[fabric.LaneAppend]
	l.next, l.bytes = f.Link+1, l.bytes+uint64(fabric.FrameSize(&f.Header, nil, f.Body))
	if f.Kind == fabric.KindVoid {
		l.next = f.Link + binary.LittleEndian.Uint64(f.Body)
	}
	return f
}

func (s *slowPeer) sendAck() { s.write(fabric.KindAck, 0, 0, s.ack.append(nil)) }

// Queued frames must not expire while the receiver keeps acknowledging earlier frames. They may
// wait for at most MaxTimeoutFactor times TicketTimeout, though.
func TestQueuedFramesDoNotExpireWhileReceiverMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const frames = fabric.MaxTimeoutFactor * 5 / 3
		p, r, far := newSlowPeer(t, time.Second)
		for i := range uint64(frames) {
			mustSend(t, p, frameTo(remote, fabric.LaneAppend, i+1, make([]byte, 15<<10)))
		}
		taken := 0
		for ; len(r.snapshot().resolutions) == taken; taken++ {
			far.expect(fabric.KindData, uint64(taken+1))
			time.Sleep(700 * time.Millisecond)
			far.sendAck()
			synctest.Wait()
		}
		if least := fabric.MaxTimeoutFactor * (expiryMarginDivisor - 1) / expiryMarginDivisor; taken < least || taken >= frames {
			t.Errorf("%d frames arrived before the rest expired, want at least %d and fewer than %d", taken, least, frames)
		}
		if e := r.snapshot().ended; len(e) > 0 {
			t.Errorf("connection closed unexpectedly: %v", e)
		}
		p.Close()
	})
}

// Frames that stay queued too long without progress must be reported as lost, and the receiver must
// get a KindVoid placeholder in their place. The connection stays open if progress resumes in time.
func TestExpiredFramesAreReplacedByPlaceholder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, r, far := newSlowPeer(t, time.Second)
		mustSend(t, p, framesOf(fabric.LaneAppend, 10, 15<<10)...)
		far.expect(fabric.KindData, 1)
		time.Sleep(700 * time.Millisecond)
		far.sendAck()
		for i := range uint64(3) { // These three frames share one write.
			far.expect(fabric.KindData, i+2)
		}
		time.Sleep(500 * time.Millisecond)
		mustSend(t, p, frameTo(remote, fabric.LaneAppend, 11, make([]byte, 15<<10)))
		time.Sleep(400 * time.Millisecond)
		far.sendAck()
		if void := far.expect(fabric.KindVoid, 5); binary.LittleEndian.Uint64(void.Body) != 6 {
			t.Fatalf("the notice of expired frames has body %x, want a count of 6", void.Body)
		}
		synctest.Wait()
		checkTimedOut(t, r.snapshot().resolutions[1:7], 6)
		far.sendAck()
		far.expect(fabric.KindData, 11)
		far.sendAck()
		synctest.Wait()
		got := r.snapshot()
		for _, s := range got.resolutions {
			if lost := s.Ticket >= 5 && s.Ticket <= 10; lost == s.Acked() {
				t.Errorf("resolution = %+v, want only tickets 5 to 10 to be lost", s)
			}
		}
		if len(got.resolutions) != 11 || len(got.ended) != 0 {
			t.Errorf("%d tickets resolved, want 11; ended: %v", len(got.resolutions), got.ended)
		}
		s := p.Stats(nil)[0].Lane[fabric.LaneAppend]
		if s.Queued != 0 {
			t.Errorf("append lane: Queued = %d, want 0", s.Queued)
		}
		if s.QueuedBytes != 0 {
			t.Errorf("append lane: QueuedBytes = %d, want 0", s.QueuedBytes)
		}
		if s.Lost != 6 {
			t.Errorf("append lane: Lost = %d, want 6", s.Lost)
		}
		if s.Acked != 5 {
			t.Errorf("append lane: Acked = %d, want 5", s.Acked)
		}
		p.Close()
	})
}

func TestPauseOfLocalProcessDoesNotTimeOutPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{TicketTimeout: time.Second, IdleTimeout: time.Hour}, r)
		out, _ := attachSend(t, p, checksumSession)
		go drain(out)
		in, _ := attachReceive(t, p, checksumSession, nil)
		go drain(in)
		mustSend(t, p, frameTo(remote, 0, 1, nil))
		late := p.now() + int64(2*time.Hour)
		// Run the timeout check as if the local process had just resumed from a two-hour stall.
		p.peer(remote).tick(late, late-1)
		synctest.Wait()
		if got := r.snapshot(); len(got.ended) != 0 || len(got.resolutions) != 0 {
			t.Errorf("closed %v and resolved %+v after a local stall, want neither", got.ended, got.resolutions)
		}
		p.peer(remote).tick(late, 0) // Negative control: the same delay without a stall.
		synctest.Wait()
		if got := r.snapshot(); len(got.ended) != 2 || len(got.resolutions) != 1 {
			t.Errorf("negative control: closed %v and resolved %+v, want both connections closed and the ticket resolved",
				got.ended, got.resolutions)
		}
		p.Close()
	})
}

func TestAcksAreDelayedUnlessSenderIsNearItsLimitsOrWasQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		w := &wire{tb: t, has: fabric.HasCRC}
		w.c, _ = attachReceive(t, p, checksumSession, w.encode(fabric.KindCredit, 0, 0, prefaceBody(1)))
		w.next(fabric.KindAck) // ack for the preface
		time.Sleep(quietAfter + time.Millisecond)
		start := time.Now()
		w.write(fabric.KindData, fabric.LaneAppend, 1, nil)
		a, _ := parseAck(w.next(fabric.KindAck).Body)
		if took := time.Since(start); took != 0 || a.lane[fabric.LaneAppend].next != 2 {
			t.Errorf("ack up to %d after %v, want one for the lone frame at once", a.lane[fabric.LaneAppend].next, took)
		}
		for i := range uint64(2) {
			w.write(fabric.KindData, fabric.LaneAppend, i+2, nil)
			time.Sleep(time.Millisecond)
		}
		a, _ = parseAck(w.next(fabric.KindAck).Body)
		if took := time.Since(start); took != ackDelay || a.lane[fabric.LaneAppend].next != 4 {
			t.Errorf("ack up to %d after %v, want one for both further frames after %v", a.lane[fabric.LaneAppend].next, took, ackDelay)
		}
		// An ack must be immediate when the sender may be close to its limits.
		start = time.Now()
		var b []byte
		for i := range uint64(defaultFrames / 8) {
			b = append(b, w.encode(fabric.KindData, fabric.LaneAppend, i+4, nil)...)
		}
		go w.c.Write(b)
		a, _ = parseAck(w.next(fabric.KindAck).Body)
		if took := time.Since(start); took != 0 || a.lane[fabric.LaneAppend].next != 4+defaultFrames/8 {
			t.Errorf("ack up to %d after %v, want all at once", a.lane[fabric.LaneAppend].next, took)
		}
		p.Close()
	})
}

func publish(t *testing.T, p *Port, version uint64, prompt ...fabric.MemberID) {
	t.Helper()
	row := fabric.Row{
		Owner:       self,
		Incarnation: 1,
		Version:     version,
		Sections:    fabric.AppendSection(nil, fabric.Section{ID: 1, Value: u64(version)}),
	}
	if err := p.Publish(row, prompt); err != nil {
		t.Fatal(err)
	}
}

func TestNewestPublishedStateIsDeliveredOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _, rb := pairInBubble(t, Config{})
		arrives := func(version uint64, within time.Duration) {
			t.Helper()
			start := time.Now()
			for {
				synctest.Wait()
				rows := rb.snapshot().rows
				if n := len(rows); n > 0 && rows[n-1].Version == version {
					break
				}
				if time.Since(start) >= time.Minute {
					t.Fatalf("row %d does not arrive: %+v", version, rows)
				}
				time.Sleep(time.Millisecond)
			}
			if took := time.Since(start); took != within {
				t.Errorf("row %d arrived after %v, want %v", version, took, within)
			}
		}
		publish(t, a, 1, remote)
		arrives(1, 0)
		// Move to a time between two keep-alives, which would otherwise carry the pending row
		// early.
		time.Sleep(1050 * time.Millisecond)
		publish(t, a, 2)
		arrives(2, defaultRowInterval)
		publish(t, a, 3)
		mustSend(t, a, frameTo(remote, 0, 1, nil)) // This write also carries the pending row.
		arrives(3, 0)
		// Move to a time between two keep-alives, which would otherwise carry the pending row
		// early.
		time.Sleep(1050 * time.Millisecond)
		for v := uint64(4); v < 100; v++ {
			publish(t, a, v)
		}
		arrives(99, defaultRowInterval)
		if n := len(rb.snapshot().rows); n != 4 {
			t.Errorf("%d rows arrived, want 4 because newer rows replace pending ones", n)
		}
		connect(t, a, b) // The new connection resends the row, which must not be delivered twice.
		synctest.Wait()
		publish(t, a, 100, remote)
		arrives(100, 0)
		if n := len(rb.snapshot().rows); n != 5 {
			t.Errorf("%d rows arrived, want 5 without duplicates", n)
		}
		a.Close()
		b.Close()
	})
}

// At most rowWindow rows may be unacknowledged. When an ack arrives, only the newest update must be
// sent.
func TestNumberOfUnackedStateUpdatesIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		far, _ := attachSend(t, p, checksumSession)
		w := &wire{tb: t, c: far, has: fabric.HasCRC}
		rows := make(chan fabric.Row, 1000)
		go func() {
			for {
				f, err := w.read()
				if err != nil {
					return
				}
				if f.Kind == fabric.KindRow {
					row, _ := fabric.ParseRow(f.Body)
					rows <- row
				}
			}
		}()
		for v := range uint64(500) {
			publish(t, p, v+1, remote)
			synctest.Wait()
		}
		if n := len(rows); n != rowWindow {
			t.Errorf("%d rows on the wire, want %d", n, rowWindow)
		}
		a := ack{lane: [fabric.Lanes]laneAck{{next: 1}, {next: 1}, {next: 1}}, rows: 1}
		w.write(fabric.KindAck, 0, 0, a.append(nil))
		synctest.Wait()
		if n := len(rows); n != rowWindow+1 {
			t.Errorf("%d rows after an ack, want %d", n, rowWindow+1)
		}
		for range rowWindow {
			<-rows
		}
		if row := <-rows; row.Version != 500 {
			t.Errorf("version %d follows the ack, want the newest", row.Version)
		}
		p.Close()
	})
}

// Link events must be merged while the handler is busy, so that their queue stays bounded.
func TestLinkStateEventsAreMergedWhileHandlerIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		q := p.peer(remote)
		q.callLock <- struct{}{} // Simulate a running handler call.
		for range 10 {
			out, done := attachSend(t, p, checksumSession)
			out.Close()
			<-done
		}
		out, _ := attachSend(t, p, checksumSession)
		go drain(out)
		if n := len(q.events); n > maxEvents {
			t.Errorf("%d events are queued, want at most %d", n, maxEvents)
		}
		<-q.callLock
		synctest.Wait()
		links := r.snapshot().links
		if len(links) != 2 {
			t.Fatalf("got %d link events, want 2: %+v", len(links), links)
		}
		if links[0].Up {
			t.Error("the first link event is up, want down")
		}
		if links[0].Err == nil {
			t.Error("the first link event has no error, want the reason for going down")
		}
		if !links[1].Up {
			t.Errorf("the second link event is down (%v), want up", links[1].Err)
		}
		p.Close()
	})
}

func TestConnErrorFormatAndWrapping(t *testing.T) {
	err := error(&ConnError{remote, Sending, ErrIdleTimeout})
	if want := "stream: sending connection with peer 2: no data received within the idle timeout"; err.Error() != want {
		t.Errorf("Error() = %q, want %q", err, want)
	}
	if errors.Is(err, ErrProtocol) || !errors.Is(errInvalidAck, ErrProtocol) || !errors.Is(malformed(fabric.ErrVersion), ErrProtocol) {
		t.Error("ErrProtocol must be wrapped by protocol violations and only by them")
	}
	if Receiving.String() != "receiving" {
		t.Error(Receiving)
	}
}
