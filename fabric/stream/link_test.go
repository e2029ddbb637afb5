package stream

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

var checksumSession = Session{PeerIncarnation: 1, Checksum: true}

// twoPorts returns two ports that are registered as peers but not connected.
func twoPorts(t *testing.T) (a, b *Port, ra, rb *recorder) {
	t.Helper()
	return twoPortsWith(t, Config{})
}

func twoPortsWith(t *testing.T, cfg Config) (a, b *Port, ra, rb *recorder) {
	t.Helper()
	ra, rb = &recorder{}, &recorder{}
	a = newTestPort(t, cfg, ra)
	cfg.Self, cfg.Incarnation, cfg.Detached = remote, 1, rb.detached
	b, err := New(cfg, rb)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	b.AddPeer(self)
	return a, b, ra, rb
}

// When a connection is replaced, its unacknowledged frames must be reported as lost, sequence
// numbers must continue, and the receiver must report exactly the lost frames as a gap.
func TestReplacingConnectionReportsUnackedFramesAsLostAtBothEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := twoPorts(t)
		first, done := attachSend(t, a, checksumSession)
		go drain(first) // Read everything but never acknowledge.
		for i := range uint64(5) {
			mustSend(t, a, frameTo(remote, fabric.LaneAppend, 10+i, []byte("lost")))
		}
		mustSend(t, a, frameTo(remote, fabric.LaneControl, 20, nil), frameTo(remote, fabric.LaneControl, 0, nil))
		connect(t, a, b)
		<-done
		ra.until(t, "all seven frames are lost", func() bool { return ra.lost() == 7 })
		for _, s := range ra.snapshot().resolutions {
			if !errors.Is(s.Err, ErrReplaced) || !errors.Is(s.Err, fabric.ErrLost) {
				t.Errorf("resolution %+v, want lost with ErrReplaced", s)
			}
		}
		mustSend(t, a, frameTo(remote, fabric.LaneAppend, 30, []byte("found")))
		ra.until(t, "the eighth frame is acked", func() bool { return len(ra.resolutions) == 8 && ra.resolutions[7].Acked() })
		rb.until(t, "the eighth frame arrives", func() bool { return len(rb.frames) == 1 })
		want := []event{{fabric.LaneControl, 1, 2}, {fabric.LaneAppend, 1, 5}, {fabric.LaneAppend, 6, 0}}
		if got := rb.snapshot().events; !slices.Equal(got, want) {
			t.Errorf("receiver events = %+v, want %+v", got, want)
		}
		ra.until(t, "links are up", func() bool { return len(ra.links) >= 1 && ra.links[len(ra.links)-1].Up })
		s := a.Stats(nil)[0].Lane[fabric.LaneAppend]
		if s.Sent != 6 {
			t.Errorf("append lane: Sent = %d, want 6", s.Sent)
		}
		if s.Lost != 5 {
			t.Errorf("append lane: Lost = %d, want 5", s.Lost)
		}
		if s.Acked != 1 {
			t.Errorf("append lane: Acked = %d, want 1", s.Acked)
		}
		if s.Queued != 0 {
			t.Errorf("append lane: Queued = %d, want 0", s.Queued)
		}
		if s := b.Stats(nil)[0].Lane[fabric.LaneAppend]; s.Gaps != 5 || s.Delivered != 1 {
			t.Errorf("receiver's append lane %+v, want 5 missing, 1 delivered", s)
		}
	})
}

func TestPartlySentFrameIsReportedAsMissingAfterReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := twoPorts(t)
		near, far := net.Pipe()
		if _, err := a.AttachSend(remote, checksumSession, near, nil); err != nil {
			t.Fatal(err)
		}
		maximizeWindows(a)
		mustSend(t, a, frameTo(remote, fabric.LaneBulk, 1, make([]byte, 10*fragmentLen)))
		w := &wire{tb: t, c: far}
		var begun []byte
		for len(begun) < 3*fragmentLen { // Read the preface and some fragments.
			f := w.next(fabric.KindCredit, fabric.KindData)
			begun = fabric.AppendFrame(begun, &f.Header, f.Prefix, f.Body)
		}
		back, in := net.Pipe()
		if _, err := b.AttachReceive(self, checksumSession, in, begun); err != nil {
			t.Fatal(err)
		}
		// Wait for an ack, which shows that the receiver has processed the fragments.
		(&wire{tb: t, c: back}).next(fabric.KindAck)
		go drain(back)
		connect(t, a, b)
		far.Close()
		mustSend(t, a, frameTo(remote, fabric.LaneBulk, 2, []byte("next")))
		rb.until(t, "the next frame arrives", func() bool { return len(rb.frames) == 1 })
		want := []event{{fabric.LaneBulk, 1, 1}, {fabric.LaneBulk, 2, 0}}
		ra.until(t, "the frame is lost", func() bool { return ra.lost() == 1 })
		if got := rb.snapshot().events; !slices.Equal(got, want) {
			t.Errorf("receiver events = %+v, want %+v", got, want)
		}
	})
}

// waitAllAcked waits until every byte is acknowledged. Both ends must count bytes identically, or
// the usable window would shrink over time.
func waitAllAcked(t *testing.T, p *Port) {
	t.Helper()
	c := p.peer(remote).send.Load()
	poll.Until(t, "all bytes are acked", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		for i := range c.lanes {
			if l := &c.lanes[i]; l.wire != l.wireAcked || l.acked != l.next {
				return false
			}
		}
		return c.rowsSent == c.rowsAcked
	})
}

func TestPeerRestartClosesOldConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		out, sendDone := attachSend(t, p, Session{PeerIncarnation: 5, Checksum: true})
		w := &wire{tb: t, c: out}
		mustSend(t, p, frameTo(remote, fabric.LaneAppend, 1, nil))
		if o, _ := parsePreface(w.next(fabric.KindCredit).Body); o.lane[fabric.LaneAppend].next != 1 {
			t.Fatalf("preface = %+v, want the append lane to start at 1", o)
		}
		in, recvDone := attachReceive(t, p, Session{PeerIncarnation: 5, Checksum: true},
			(&wire{has: fabric.HasCRC}).encode(fabric.KindCredit, 0, 0, prefaceBody(7, 1, 40)))
		go drain(in)
		r.until(t, "the gap before the connection's first frame", func() bool { return len(r.events) == 1 })

		near, _ := net.Pipe()
		defer near.Close()
		for _, old := range []uint64{0, 4} {
			if _, err := p.AttachSend(remote, Session{PeerIncarnation: old}, near, nil); !errors.Is(err, ErrStaleIncarnation) {
				t.Errorf("AttachSend of incarnation %d: %v, want ErrStaleIncarnation", old, err)
			}
			if _, err := p.AttachReceive(remote, Session{PeerIncarnation: old}, near, nil); !errors.Is(err, ErrStaleIncarnation) {
				t.Errorf("AttachReceive of incarnation %d: %v, want ErrStaleIncarnation", old, err)
			}
		}

		// A connection from a new incarnation closes both old connections, and restarts sequence
		// numbers at 1 regardless of its epoch.
		opened := (&wire{has: fabric.HasCRC}).encode(fabric.KindCredit, 0, 0, prefaceBody(1))
		in, _ = attachReceive(t, p, Session{PeerIncarnation: 6, Checksum: true},
			append(opened, (&wire{has: fabric.HasCRC}).encode(fabric.KindData, fabric.LaneAppend, 1, nil)...))
		go drain(in)
		<-sendDone
		<-recvDone
		r.until(t, "the first frame of the new incarnation", func() bool {
			return len(r.events) == 2 && r.events[1] == event{fabric.LaneAppend, 1, 0}
		})
		r.until(t, "the older link is down", func() bool { return len(r.links) == 2 && errors.Is(r.links[1].Err, ErrRestarted) })
		if err := p.Send([]fabric.Outgoing{frameTo(remote, 0, 2, nil)}); !errors.Is(err, fabric.ErrLinkDown) {
			t.Errorf("Send to the new incarnation before it dialled: %v, want ErrLinkDown", err)
		}
		out, _ = attachSend(t, p, Session{PeerIncarnation: 6, Checksum: true})
		if o, _ := parsePreface((&wire{tb: t, c: out}).next(fabric.KindCredit).Body); o.lane[fabric.LaneAppend].next != 1 {
			t.Errorf("preface for the new incarnation = %+v, want sequence numbers from 1", o)
		}
		r.until(t, "the link is up", func() bool { return len(r.links) == 3 && r.links[2].Up && r.links[2].Incarnation == 6 })
	})
}

// When a peer is removed and added again, the sequence numbers of frames to it must restart at 1
// without causing a gap.
func TestRemovingAndAddingPeerRestartsSequenceNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := twoPorts(t)
		for round := range 3 {
			connect(t, a, b)
			for i := range uint64(4) {
				mustSend(t, a, frameTo(remote, fabric.LaneAppend, uint64(round)*10+i+1, nil))
			}
			rb.until(t, "four frames of this round", func() bool { return len(rb.frames) == 4*(round+1) })
			ra.until(t, "four acks of this round", func() bool { return len(ra.resolutions) == 4*(round+1) })
			a.RemovePeer(remote)
			if err := a.Send([]fabric.Outgoing{frameTo(remote, 0, 1, nil)}); !errors.Is(err, fabric.ErrUnknownPeer) {
				t.Errorf("Send to a removed peer: %v", err)
			}
			if _, err := a.AttachSend(remote, checksumSession, nil, nil); !errors.Is(err, fabric.ErrUnknownPeer) {
				t.Errorf("AttachSend of a removed peer: %v", err)
			}
			a.AddPeer(remote)
		}
		got := rb.snapshot()
		for i, f := range got.frames {
			if f.Link != uint64(i%4+1) {
				t.Errorf("frame %d has sequence %d, want 1 to 4 in each round", i, f.Link)
			}
		}
		if slices.ContainsFunc(got.events, func(e event) bool { return e.gap > 0 }) || ra.snapshot().lost() != 0 {
			t.Errorf("events %+v, %d lost; want neither gap nor loss", got.events, ra.snapshot().lost())
		}
		a.RemovePeer(99)
		a.AddPeer(self)
		a.AddPeer(0)
		if n := len(*a.peers.Load()); n != 1 {
			t.Errorf("%d peers, want 1; AddPeer must ignore the local ID and ID 0", n)
		}
	})
}

// Handler calls for one peer must stay serialized and ordered, even if the peer is removed and
// added again during a call.
func TestHandlerCallsStaySerializedWhenPeerIsRemovedAndAddedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{gate: make(chan struct{})}
		p := newTestPort(t, Config{}, r)
		w := &wire{has: fabric.HasCRC}
		connected := func() {
			out, _ := attachSend(t, p, checksumSession)
			go drain(out)
			synctest.Wait() // Let the link-up event precede the frame.
			in, _ := attachReceive(t, p, checksumSession,
				append(w.encode(fabric.KindCredit, 0, 0, prefaceBody(1)), w.encode(fabric.KindData, fabric.LaneAppend, 1, nil)...))
			go drain(in)
			synctest.Wait()
		}
		connected()
		for range 2 {
			p.RemovePeer(remote)
			p.AddPeer(remote)
		}
		connected()
		r.with(func() {
			if r.entered != 1 || len(r.links) != 1 {
				t.Errorf("while Deliver is blocked: %d Deliver calls and link events %+v, want one of each", r.entered, r.links)
			}
		})
		close(r.gate)
		synctest.Wait()
		r.with(func() {
			if r.entered != 2 {
				t.Errorf("got %d Deliver calls, want 2", r.entered)
			}
			if len(r.links) != 3 {
				t.Fatalf("got %d link events, want 3: %+v", len(r.links), r.links)
			}
			if !r.links[0].Up {
				t.Errorf("the first link event is down (%v), want up", r.links[0].Err)
			}
			if !errors.Is(r.links[1].Err, ErrRemoved) {
				t.Errorf("the second link event has the error %v, want ErrRemoved", r.links[1].Err)
			}
			if !r.links[2].Up {
				t.Errorf("the third link event is down (%v), want up", r.links[2].Err)
			}
		})
		p.RemovePeer(remote)
		synctest.Wait()
		if len(p.leaving) != 0 {
			t.Errorf("%d removed peers were not cleaned up", len(p.leaving))
		}
	})
}

func TestInvalidCallsReturnErrors(t *testing.T) {
	r := &recorder{}
	p := newTestPort(t, Config{}, r)
	if err := p.Send([]fabric.Outgoing{frameTo(remote, 0, 1, nil)}); !errors.Is(err, fabric.ErrLinkDown) {
		t.Errorf("Send to a peer without a connection: %v, want ErrLinkDown", err)
	}
	for _, err := range []error{
		p.Publish(fabric.Row{Owner: remote, Version: 1}, nil),
		p.Publish(fabric.Row{Owner: self, Version: 1, Sections: []byte{1}}, nil),
	} {
		if !errors.Is(err, fabric.ErrBadFrame) {
			t.Errorf("Publish: %v, want ErrBadFrame", err)
		}
	}
	p.Close()
	near, _ := net.Pipe()
	defer near.Close()
	if _, err := p.AttachSend(remote, checksumSession, near, nil); !errors.Is(err, fabric.ErrClosed) {
		t.Errorf("AttachSend after Close: %v, want ErrClosed", err)
	}
	if _, err := p.AttachReceive(3, checksumSession, near, nil); !errors.Is(err, fabric.ErrClosed) {
		t.Errorf("AttachReceive after Close: %v, want ErrClosed", err)
	}
	p.AddPeer(3)
	p.RemovePeer(remote)
	if got := p.LastKeepAlive(3); !got.IsZero() {
		t.Errorf("LastKeepAlive() = %v for a peer added after Close, want zero", got)
	}
}

func TestLargeFramesAreReassembled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ra, rb := twoPorts(t)
		a.cfg.MaxFrame, b.cfg.MaxFrame = 8<<20, 8<<20
		a.caps.MaxFrame = 8 << 20
		connect(t, a, b)
		rng := rand.NewChaCha8([32]byte{})
		sizes := []int{0, 1, fragmentLen - 1, fragmentLen, fragmentLen + 1, 2 * fragmentLen, 2*fragmentLen + 1, 3<<20 + 17, 8<<20 - 100}
		var sent []fabric.Outgoing
		for i, size := range sizes {
			body, prefix := make([]byte, size), make([]byte, i*11)
			rng.Read(body)
			o := frameTo(remote, fabric.Lane(i)%2+1, uint64(i+1), body)
			o.Prefix, o.Timestamp = [][]byte{prefix}, fabric.Timestamp{Time: int64(i)}
			sent = append(sent, o)
			mustSend(t, a, o)
			mustSend(t, a, frameTo(remote, fabric.LaneControl, uint64(100+i), nil))
			ra.until(t, "both are acked", func() bool { return len(ra.resolutions) == 2*(i+1) })
		}
		rb.until(t, "all arrive", func() bool { return len(rb.frames) == 2*len(sizes) })
		mustSend(t, a, fabric.Outgoing{
			To:   []fabric.MemberID{remote},
			Kind: fabric.KindVoid,
			Lane: fabric.LaneBulk,
			Body: fabric.VoidBody(),
		})
		publish(t, a, 1, remote)
		waitAllAcked(t, a)
		for _, f := range rb.snapshot().frames {
			if f.Lane == fabric.LaneControl {
				continue
			}
			o := sent[f.Stream-1]
			if !bytes.Equal(f.Body, o.Body) {
				t.Errorf("a body of %d bytes arrived altered, with %d bytes", len(o.Body), len(f.Body))
			}
			if !bytes.Equal(f.Prefix, o.Prefix[0]) {
				t.Errorf("%d-byte frame: the prefix arrived altered, with %d bytes", len(o.Body), len(f.Prefix))
			}
			if f.Timestamp != o.Timestamp {
				t.Errorf("%d-byte frame: Timestamp = %v, want %v", len(o.Body), f.Timestamp, o.Timestamp)
			}
			if f.Has&fabric.HasFragment != 0 {
				t.Errorf("%d-byte frame: HasFragment is still set after reassembly", len(o.Body))
			}
			if int(f.BodyLen) != len(o.Body) {
				t.Errorf("BodyLen = %d, want %d", f.BodyLen, len(o.Body))
			}
		}
	})
}

// Reassembly must use memory only for fragments that have arrived, and must release large buffers
// afterwards.
func TestReassemblyMemoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		const total = 500 * fragmentLen
		p := newTestPort(t, Config{MaxFrame: total}, r)
		w := &wire{has: fabric.HasCRC}
		far, _ := attachReceive(t, p, checksumSession, w.encode(fabric.KindCredit, 0, 0, prefaceBody(1)))
		go drain(far)
		q := p.peer(remote)
		q.mu.Lock()
		c := q.recv
		q.mu.Unlock()
		seen := make(chan int, 8) // receives the size of the reassembly buffer at each call of Deliver
		r.with(func() {
			r.deliver = func(fabric.MemberID, []fabric.Frame) { // This runs on the reader goroutine.
				seen <- c.partial[fabric.LaneBulk].Memory()
			}
		})
		held := func(link uint64) int {
			far.Write(w.encode(fabric.KindData, fabric.LaneControl, link, nil))
			return <-seen
		}
		far.Write(fragment(fabric.LaneBulk, 1, 0, total/fragmentLen, total, fragmentLen))
		far.Write(fragment(fabric.LaneBulk, 1, 1, total/fragmentLen, total, fragmentLen))
		if n := held(1); n < 2*fragmentLen || n > 8*fragmentLen {
			t.Errorf("two fragments of %d bytes occupy %d bytes, want 2 to 8 times the fragment size", fragmentLen, n)
		}
		for i := uint32(2); i < total/fragmentLen; i++ {
			far.Write(fragment(fabric.LaneBulk, 1, i, total/fragmentLen, total, fragmentLen))
		}
		<-seen
		if got := r.snapshot().frames; len(got) != 2 || len(got[1].Body) != total {
			t.Errorf("%d frames arrived, want the one of %d bytes", len(got), total)
		}
		if n := held(2); n > maxRetainedReassembly {
			t.Errorf("after a %d-byte frame the lane retains %d bytes, want at most %d", total, n, maxRetainedReassembly)
		}

		const request = (1536 << 10) / fragmentLen * fragmentLen
		for i := range uint32(request / fragmentLen) {
			far.Write(fragment(fabric.LaneBulk, 2, i, request/fragmentLen, request, fragmentLen))
		}
		<-seen
		if n := held(3); n < request {
			t.Errorf("after a %d-byte frame the lane retains %d bytes, want the buffer kept for reuse", request, n)
		}
	})
}

// maximizeWindows sets a connection's windows to their maximum, as on a fast link.
func maximizeWindows(p *Port) {
	c := p.peer(remote).send.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setWindows(0)
}

func TestControlFramesOvertakeQueuedBulkData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		far, _ := attachSend(t, p, checksumSession)
		w := &wire{tb: t, c: far}
		maximizeWindows(p)
		w.next(fabric.KindCredit)
		for i := range uint64(6) {
			mustSend(t, p, frameTo(remote, fabric.LaneBulk, i+1, make([]byte, 1<<20)),
				frameTo(remote, fabric.LaneAppend, i+1, make([]byte, 1<<20)))
		}
		lanes := map[fabric.Lane]int{}
		for range 20 {
			// Read some frames, so that the writer is in the middle of the backlog.
			lanes[w.next(fabric.KindData).Lane]++
		}
		mustSend(t, p, frameTo(remote, fabric.LaneControl, 99, []byte("vote")))
		before := 0
		for {
			f := w.next(fabric.KindData)
			if f.Lane == fabric.LaneControl {
				break
			}
			before += len(f.Body)
		}
		if limit := 2*chunkLen + len(w.buf); before > limit {
			t.Errorf("%d bytes were written before the control frame, want at most %d", before, limit)
		}
		if lanes[fabric.LaneAppend] < 5 || lanes[fabric.LaneBulk] < 5 {
			t.Errorf("frames per lane = %v, want the append and bulk lanes to alternate", lanes)
		}
	})
}

// The window must limit the unacknowledged bytes on a connection, and acks must let sending resume.
func TestWindowLimitsUnackedBytes(t *testing.T) { synctest.Test(t, testWindow) }

func testWindow(t *testing.T) {
	r := &recorder{}
	cfg := Config{}
	cfg.Queues[fabric.LaneBulk] = Queue{Bytes: 1 << 20, Frames: 40, Window: 200 << 10}
	p := newTestPort(t, cfg, r)
	far, _ := attachSend(t, p, checksumSession)
	maximizeWindows(p)
	synctest.Wait() // Wait until the writer goroutine blocks on its first write, which nobody reads yet.
	w := &wire{tb: t, c: far, has: fabric.HasCRC}
	mustSend(t, p, framesOf(fabric.LaneBulk, 40, 15<<10)...)
	err := p.Send([]fabric.Outgoing{frameTo(remote, fabric.LaneBulk, 41, nil)})
	if !errors.Is(err, fabric.ErrNoCredit) {
		t.Errorf("Send to a full queue = %v, want ErrNoCredit", err)
	}
	if err := p.Send([]fabric.Outgoing{frameTo(remote, fabric.LaneAppend, 0, nil)}); err != nil {
		t.Errorf("Send on another lane = %v, want nil", err)
	}
	a := ack{lane: [fabric.Lanes]laneAck{{next: 1}, {next: 1}, {next: 1}}}
	bulk := &a.lane[fabric.LaneBulk]
	for bulk.next < 41 {
		// The window has space for 3 writes of 4 frames each, but not for a fourth write.
		for range min(12, 41-bulk.next) {
			f := w.next(fabric.KindData)
			for f.Lane != fabric.LaneBulk {
				f = w.next(fabric.KindData)
			}
			bulk.next = f.Link + 1
			bulk.bytes += uint64(fabric.FrameSize(&f.Header, nil, f.Body))
		}
		// Send a control frame as a marker. It must be the next frame to arrive, because the window
		// blocks further bulk data.
		mustSend(t, p, frameTo(remote, fabric.LaneControl, 0, nil))
		if f := w.next(fabric.KindData); f.Lane != fabric.LaneControl || len(w.buf) > 0 {
			t.Fatalf("frame %d of the %v lane was sent beyond the window", f.Link, f.Lane)
		}
		w.write(fabric.KindAck, 0, 0, a.append(nil))
	}
	r.until(t, "all are acked", func() bool { return len(r.resolutions) == 40 })
	s := p.Stats(nil)[0].Lane[fabric.LaneBulk]
	if s.Queued != 0 {
		t.Errorf("bulk lane: Queued = %d, want 0", s.Queued)
	}
	if s.QueuedBytes != 0 {
		t.Errorf("bulk lane: QueuedBytes = %d, want 0", s.QueuedBytes)
	}
	if s.CreditBytes != 1<<20 {
		t.Errorf("bulk lane: CreditBytes = %d, want 1 MiB", s.CreditBytes)
	}
	if s.NoCredit != 1 {
		t.Errorf("bulk lane: NoCredit = %d, want 1", s.NoCredit)
	}
}

func TestEmptyQueueAcceptsFrameLargerThanItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		cfg := Config{}
		cfg.Queues[fabric.LaneControl].Bytes = 1000
		p := newTestPort(t, cfg, r)
		far, _ := attachSend(t, p, checksumSession)
		go drain(far)
		mustSend(t, p, frameTo(remote, fabric.LaneControl, 1, make([]byte, 5000)))
		if err := p.Send([]fabric.Outgoing{frameTo(remote, fabric.LaneControl, 2, nil)}); !errors.Is(err, fabric.ErrNoCredit) {
			t.Errorf("a second frame: %v, want ErrNoCredit", err)
		}
	})
}

// Send must flush every destination, even if there are more than the maxTouched connections for
// which it defers flushing.
func TestSendFlushesManyDestinations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		var to []fabric.MemberID
		var ends []*wire
		for i := range maxTouched + 5 {
			id := fabric.MemberID(100 + i)
			p.AddPeer(id)
			near, far := net.Pipe()
			t.Cleanup(func() { far.Close() })
			if _, err := p.AttachSend(id, checksumSession, near, nil); err != nil {
				t.Fatal(err)
			}
			to, ends = append(to, id), append(ends, &wire{tb: t, c: far})
		}
		o := fabric.Outgoing{To: to, Lane: fabric.LaneAppend, Body: []byte("shared")}
		for i := range to {
			o.Prefix = append(o.Prefix, fmt.Append(nil, i))
		}
		mustSend(t, p, o)
		for i, w := range ends {
			if f := w.next(fabric.KindData); string(f.Body) != "shared" || string(f.Prefix) != fmt.Sprint(i) {
				t.Errorf("destination %d got %q with prefix %q", i, f.Body, f.Prefix)
			}
		}
		if stats := p.Stats(nil); !slices.IsSortedFunc(stats, func(a, b fabric.LinkStats) int { return int(a.Peer) - int(b.Peer) }) ||
			len(stats) != len(to)+1 {
			t.Errorf("Stats returned %d peers, want all peers sorted by ID", len(stats))
		}
	})
}
