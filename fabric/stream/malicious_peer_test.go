package stream

import (
	"encoding/binary"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// These tests check that a peer that violates the protocol loses its connection with a specific
// error.

func u64(v ...uint64) (b []byte) {
	for _, x := range v {
		b = binary.LittleEndian.AppendUint64(b, x)
	}
	return b
}

func changed(b []byte, at int, to ...byte) []byte {
	copy(b[at:], to)
	return b
}

func fragment(lane fabric.Lane, link uint64, index, count uint32, total uint64, body int) []byte {
	h := fabric.Header{
		Kind: fabric.KindData, Lane: lane, Link: link, Has: fabric.HasCRC | fabric.HasFragment,
		Fragment: fabric.Fragment{Index: index, Count: count, Total: total},
	}
	return fabric.AppendFrame(nil, &h, nil, make([]byte, body))
}

func TestInvalidFramesCloseConnection(t *testing.T) {
	w := &wire{has: fabric.HasCRC}
	frame := func(link uint64) []byte { return w.encode(fabric.KindData, fabric.LaneAppend, link, []byte("body")) }
	void := func(link, count uint64) []byte { return w.encode(fabric.KindVoid, fabric.LaneAppend, link, u64(count)) }
	row := func(r fabric.Row) []byte { return w.encode(fabric.KindRow, 0, 0, fabric.AppendRow(nil, &r)) }
	const bulk, total = fabric.LaneBulk, 2*fragmentLen + 10
	cases := []struct {
		name string
		lies [][]byte // invalid data, sent after a valid preface and frames 1 to 3
		want error
	}{
		{"magic", [][]byte{changed(frame(4), 0, 'G')}, fabric.ErrMalformed},
		{"another major version", [][]byte{changed(frame(4), 2, 9)}, fabric.ErrVersion},
		{"huge body", [][]byte{changed(frame(4), 12, 0xff, 0xff, 0xff, 0x7f)}, fabric.ErrTooLarge},
		{"huge header", [][]byte{changed(frame(4), 4, 0xf8, 0xff)}, fabric.ErrMalformed},
		{"header shorter than its prelude", [][]byte{changed(frame(4), 4, 8, 0)}, fabric.ErrMalformed},
		{"corrupted", [][]byte{changed(frame(4), 42, 'X')}, fabric.ErrChecksum},
		{"no checksum", [][]byte{(&wire{}).encode(fabric.KindData, 0, 1, nil)}, errNoChecksum},
		{"no kind", [][]byte{changed(frame(4), 6, 0)}, fabric.ErrMalformed},
		{"no such lane", [][]byte{changed(frame(4), 7, 7)}, fabric.ErrMalformed},
		{"sequence decreases", [][]byte{frame(3)}, errSequence},
		{"sequence 0", [][]byte{frame(0)}, errSequence},
		{"last sequence", [][]byte{frame(math.MaxUint64)}, errSequence},
		{"second preface", [][]byte{w.encode(fabric.KindCredit, 0, 0, prefaceBody(1, 1, 4))}, errBadPreface},
		{"ack", [][]byte{w.encode(fabric.KindAck, 0, 0, (&ack{}).append(nil))}, errUnexpectedFrame},
		{"keep-alive without a number", [][]byte{w.encode(fabric.KindKeepalive, 0, 0, nil)}, errUnexpectedFrame},
		{"void with count 0", [][]byte{void(4, 0)}, errSequence},
		{"void of delivered frames", [][]byte{void(3, 1)}, errSequence},
		{"void beyond all numbers", [][]byte{void(4, math.MaxUint64-3)}, errSequence},
		{"void without a count", [][]byte{w.encode(fabric.KindVoid, 1, 4, nil)}, errUnexpectedFrame},
		{"malformed row", [][]byte{w.encode(fabric.KindRow, 0, 0, []byte("row"))}, fabric.ErrMalformed},
		{"row of another member", [][]byte{row(fabric.Row{Owner: 3, Incarnation: 1, Version: 1})}, errForeignRow},
		{"row of another incarnation", [][]byte{row(fabric.Row{Owner: remote, Incarnation: math.MaxUint64, Version: 1})}, errForeignRow},
		{"row of the receiver", [][]byte{row(fabric.Row{Owner: self, Incarnation: 1, Version: 1})}, errForeignRow},
		{"first fragment missing", [][]byte{fragment(bulk, 1, 1, 3, total, fragmentLen)}, errBadFragment},
		{"more than MaxFrame", [][]byte{fragment(bulk, 1, 0, 17, 1<<20+1, fragmentLen)}, fabric.ErrTooLarge},
		{"total size exceeds memory", [][]byte{fragment(bulk, 1, 0, math.MaxUint32, math.MaxUint64, fragmentLen)}, fabric.ErrTooLarge},
		{"single fragment", [][]byte{fragment(bulk, 1, 0, 1, 10, 10)}, errBadFragment},
		{"too many fragments", [][]byte{fragment(bulk, 1, 0, 4, total, fragmentLen)}, errBadFragment},
		{"short fragment", [][]byte{fragment(bulk, 1, 0, 3, total, 10)}, errBadFragment},
		{"empty fragments", [][]byte{fragment(bulk, 1, 0, 0, 0, 0)}, errBadFragment},
		{
			"duplicate fragment",
			[][]byte{fragment(bulk, 1, 0, 3, total, fragmentLen), fragment(bulk, 1, 0, 3, total, fragmentLen)},
			errBadFragment,
		},
		{"skipped fragment", [][]byte{fragment(bulk, 1, 0, 3, total, fragmentLen), fragment(bulk, 1, 2, 3, total, 10)}, errBadFragment},
		{
			"fragment of another frame",
			[][]byte{fragment(bulk, 1, 0, 3, total, fragmentLen), fragment(bulk, 2, 1, 3, total, fragmentLen)},
			errBadFragment,
		},
		{
			"total changes",
			[][]byte{fragment(bulk, 1, 0, 3, total, fragmentLen), fragment(bulk, 1, 1, 3, total+1, fragmentLen)},
			errBadFragment,
		},
		{
			"frame between fragments",
			[][]byte{fragment(bulk, 1, 0, 3, total, fragmentLen), w.encode(fabric.KindData, bulk, 1, nil)},
			errBadFragment,
		},
		{
			"void between fragments",
			[][]byte{fragment(bulk, 1, 0, 3, total, fragmentLen), w.encode(fabric.KindVoid, bulk, 1, u64(1))},
			errBadFragment,
		},
		{"fragment with the maximum sequence number", [][]byte{fragment(bulk, math.MaxUint64, 0, 3, total, fragmentLen)}, errBadFragment},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &recorder{}
				p := newTestPort(t, Config{MaxFrame: 1 << 20}, r)
				far, done := attachReceive(t, p, Session{PeerIncarnation: 1, Checksum: true}, nil)
				go drain(far)
				valid := w.encode(fabric.KindCredit, 0, 0, prefaceBody(1))
				for link := range uint64(3) {
					valid = append(valid, frame(link+1)...)
				}
				for _, b := range append([][]byte{valid}, c.lies...) {
					far.Write(b) // may fail once the port has closed
				}
				<-done
				checkEnd(t, r, Receiving, c.want)
				if got := r.snapshot().events; len(got) != 3 {
					t.Errorf("handler got %+v, want the 3 frames before the invalid frame", got)
				}
				if s := p.Stats(nil)[0]; s.Refused != 1 {
					t.Errorf("Refused is %d, want 1", s.Refused)
				}
				p.mustReceive(t, r) // A new connection must work.
			})
		})
	}
}

// checkEnd checks that exactly one connection was closed, with the given direction and protocol
// error.
func checkEnd(t *testing.T, r *recorder, d Direction, want error) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.ended) != 1 || r.ended[0].Direction != d || !errors.Is(r.ended[0], want) || !errors.Is(r.ended[0], ErrProtocol) {
		t.Fatalf("close reasons = %v, want one in direction %v that wraps %v and ErrProtocol", r.ended, d, want)
	}
}

// mustReceive checks that a new connection continues with frame 4.
func (p *Port) mustReceive(t *testing.T, r *recorder) {
	t.Helper()
	w := &wire{tb: t, has: fabric.HasCRC}
	opened := append(w.encode(fabric.KindCredit, 0, 0, prefaceBody(1, 1, 4)), w.encode(fabric.KindData, fabric.LaneAppend, 4, nil)...)
	// Pass the frames as already buffered bytes.
	far, _ := attachReceive(t, p, Session{PeerIncarnation: 1, Checksum: true}, opened)
	go drain(far)
	r.until(t, "frame 4 arrives", func() bool { return len(r.events) == 4 && r.events[3].first == 4 && r.events[3].gap == 0 })
}

func TestInvalidPrefaceClosesConnection(t *testing.T) {
	w := &wire{has: fabric.HasCRC}
	zeroWindow := changed(prefaceBody(2), 16, 0, 0, 0, 0, 0, 0, 0, 0)
	cases := []struct {
		name string
		// first is the first frame on the second connection. The first connection had epoch 2 and
		// delivered frame 1.
		first []byte
		want  error
	}{
		{"none", w.encode(fabric.KindData, fabric.LaneAppend, 2, nil), errBadPreface},
		{"short", w.encode(fabric.KindCredit, 0, 0, prefaceBody(2, 1, 2)[:40]), errBadPreface},
		{"empty", w.encode(fabric.KindCredit, 0, 0, nil), errBadPreface},
		{"epoch 0", w.encode(fabric.KindCredit, 0, 0, prefaceBody(0)), errBadPreface},
		{"older epoch", w.encode(fabric.KindCredit, 0, 0, prefaceBody(1, 1, 2)), errBadPreface},
		{"sequence 0", w.encode(fabric.KindCredit, 0, 0, prefaceBody(3, 0)), errBadPreface},
		{"last sequence", w.encode(fabric.KindCredit, 0, 0, prefaceBody(3, math.MaxUint64)), errBadPreface},
		{"no window", w.encode(fabric.KindCredit, 0, 0, zeroWindow), errBadPreface},
		{"sequence decreases", w.encode(fabric.KindCredit, 0, 0, prefaceBody(2, 1, 1)), errSequence},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &recorder{}
				p := newTestPort(t, Config{}, r)
				s := Session{PeerIncarnation: 1, Checksum: true}
				good := append(w.encode(fabric.KindCredit, 0, 0, prefaceBody(2)), w.encode(fabric.KindData, fabric.LaneAppend, 1, nil)...)
				far, done := attachReceive(t, p, s, good)
				go drain(far)
				r.until(t, "frame 1 arrives", func() bool { return len(r.events) == 1 })
				far.Close()
				<-done
				r.with(func() { r.ended = nil })
				far, done = attachReceive(t, p, s, c.first)
				go drain(far)
				<-done
				checkEnd(t, r, Receiving, c.want)
				if got := r.snapshot().events; len(got) != 1 {
					t.Errorf("handler got %+v, want frame 1 alone", got)
				}
			})
		})
	}
}

func TestInvalidAcksCloseConnection(t *testing.T) {
	w := &wire{has: fabric.HasCRC}
	// Three frames have been written from the send queue for log entries, and two of them are
	// acknowledged.
	encodeAck := func(change func(*ack)) []byte {
		a := ack{lane: [fabric.Lanes]laneAck{{next: 1}, {next: 3, bytes: 100}, {next: 1}}}
		change(&a)
		return w.encode(fabric.KindAck, 0, 0, a.append(nil))
	}
	same := encodeAck(func(*ack) {})
	cases := []struct {
		name string
		lie  []byte
		want error
	}{
		{"never sent", encodeAck(func(a *ack) { a.lane[1].next = 5 }), errInvalidAck},
		{"never sent in another lane", encodeAck(func(a *ack) { a.lane[0].next = 2 }), errInvalidAck},
		{"maximum sequence", encodeAck(func(a *ack) { a.lane[1].next = math.MaxUint64 }), errInvalidAck},
		{"sequence decreases", encodeAck(func(a *ack) { a.lane[1].next = 2 }), errInvalidAck},
		{"bytes never sent", encodeAck(func(a *ack) { a.lane[1].bytes = 1 << 20 }), errInvalidAck},
		{"byte count decreases", encodeAck(func(a *ack) { a.lane[1].bytes = 99 }), errInvalidAck},
		{"row never sent", encodeAck(func(a *ack) { a.rows = 1 }), errInvalidAck},
		{"sequence decreases within a batch", append(encodeAck(func(a *ack) { a.lane[1].next = 4 }), same...), errInvalidAck},
		{"short", w.encode(fabric.KindAck, 0, 0, u64(1)), errInvalidAck},
		{"frame", w.encode(fabric.KindData, fabric.LaneAppend, 1, nil), errUnexpectedFrame},
		{"row", w.encode(fabric.KindRow, 0, 0, nil), errUnexpectedFrame},
		{"preface", w.encode(fabric.KindCredit, 0, 0, nil), errUnexpectedFrame},
		{"keep-alive never sent", w.encode(fabric.KindKeepalive, 0, 0, u64(math.MaxInt64, 0)), errInvalidAck},
		{"keep-alive with an invalid time", w.encode(fabric.KindKeepalive, 0, 0, u64(math.MaxUint64, 0)), errInvalidAck},
		{"keep-alive without a number", w.encode(fabric.KindKeepalive, 0, 0, nil), errInvalidAck},
		{"magic", changed(same, 0, 'G'), fabric.ErrMalformed},
		{"corrupted", changed(encodeAck(func(*ack) {}), 50, 0xff), fabric.ErrChecksum},
		{"no checksum", (&wire{}).encode(fabric.KindAck, 0, 0, (&ack{}).append(nil)), errNoChecksum},
		{"huge body", changed(encodeAck(func(*ack) {}), 12, 0xff, 0xff, 0xff, 0x7f), fabric.ErrTooLarge},
		{"larger than maxAckBody", w.encode(fabric.KindAck, 0, 0, make([]byte, maxAckBody+1)), fabric.ErrTooLarge},
		{"largest header", changed(make([]byte, fabric.MaxHeader), 0, 'd', 'V', fabric.Major, 0, 0, 0x20, 4), fabric.ErrMalformed},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &recorder{}
				p := newTestPort(t, Config{}, r)
				far, done := attachSend(t, p, Session{PeerIncarnation: 1, Checksum: true})
				in := &wire{tb: t, c: far}
				for i := range uint64(3) {
					mustSend(t, p, frameTo(remote, fabric.LaneAppend, i+1, []byte("body")))
				}
				for range 3 {
					in.next(fabric.KindData)
				}
				go drain(far)
				far.Write(encodeAck(func(*ack) {}))
				r.until(t, "two frames are acked", func() bool { return len(r.resolutions) == 2 })
				far.Write(c.lie)
				<-done
				checkEnd(t, r, Sending, c.want)
				r.until(t, "the link is down", func() bool { return len(r.links) == 2 })
				if last := r.snapshot().links[1]; last.Up || !errors.Is(last.Err, c.want) {
					t.Errorf("link is %+v, want down with %v", last, c.want)
				}
				checkThirdLost(t, r, c.want)
			})
		})
	}
}

// checkThirdLost checks that the first two frames stay acknowledged and that the third is reported
// as lost exactly once.
func checkThirdLost(t *testing.T, r *recorder, want error) {
	t.Helper()
	settled := r.snapshot().resolutions
	for i, s := range settled[:min(3, len(settled))] {
		if s.Ticket != uint64(i+1) || s.Acked() != (i < 2) {
			t.Errorf("resolution %d = %+v, want tickets in order and only the first two acked", i, s)
		}
	}
	if len(settled) != 3 || !errors.Is(settled[2].Err, fabric.ErrLost) || !errors.Is(settled[2].Err, want) {
		t.Errorf("resolutions %+v, want two acked and one lost with %v", settled, want)
	}
}

// Valid acks must not close the connection. This shows that TestInvalidAcksCloseConnection does not
// pass merely because every ack is rejected.
func TestValidAcksKeepConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		p := newTestPort(t, Config{}, r)
		far, _ := attachSend(t, p, Session{PeerIncarnation: 1, Checksum: true})
		w := &wire{tb: t, c: far, has: fabric.HasCRC}
		o, ok := parsePreface(w.next(fabric.KindCredit).Body)
		if !ok || o.lane[fabric.LaneAppend] != (lanePreface{1, defaultAppendWindow, defaultFrames}) {
			t.Fatalf("preface = %+v, want sequence number 1 and the default limits", o)
		}
		echo := w.next(fabric.KindKeepalive)
		a := ack{lane: [fabric.Lanes]laneAck{{next: 1}, {next: 1}, {next: 1}}}
		for i := range uint64(50) {
			mustSend(t, p, frameTo(remote, fabric.LaneAppend, i+1, []byte("body")))
			f := w.next(fabric.KindData)
			a.lane[fabric.LaneAppend].next = f.Link + 1
			a.lane[fabric.LaneAppend].bytes += uint64(fabric.FrameSize(&f.Header, f.Prefix, f.Body))
			time.Sleep(time.Millisecond) // Give the round trip a duration.
			w.write(fabric.KindAck, 0, 0, a.append(nil))
		}
		w.write(fabric.KindKeepalive, 0, 0, echoOf(echo.Body, time.Now()))
		r.until(t, "all are acked", func() bool { return len(r.resolutions) == 50 && r.lost() == 0 })
		if got := r.snapshot().ended; len(got) != 0 {
			t.Errorf("connections closed unexpectedly: %v", got)
		}
		poll.Until(t, "round trips are measured", func() bool {
			s := p.Stats(nil)[0]
			return s.RTT > 0 && s.Lane[fabric.LaneAppend].RTT > 0
		})
	})
}
