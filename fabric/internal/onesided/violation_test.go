package onesided

import (
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
)

// faultyPeer completes a normal handshake and then lets the test write arbitrary data to the port's
// segment.
type faultyPeer struct{ *session }

// newFaultyPeer connects to p, which must be expecting the member dialer.
func newFaultyPeer(tb testing.TB, h *host, p *Port) *faultyPeer {
	tb.Helper()
	m := h.open(dialer.String())
	c, err := m.Dial(p.cfg.Self.String())
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { c.Close() })
	details, err := c.Prepare(p.layout.size())
	if err != nil {
		tb.Fatal(err)
	}
	mine := dialerHello(p, details)
	if err := c.SendHello(mine.encode(testKey)); err != nil {
		tb.Fatal(err)
	}
	b, err := c.Receive()
	if err != nil {
		tb.Fatal(err)
	}
	theirs, err := parseHello(b)
	if err != nil {
		tb.Fatal(err)
	}
	link, err := c.Join(theirs.details, theirs.layout.size())
	if err != nil {
		tb.Fatal(err)
	}
	return &faultyPeer{newSession(c, link, p.layout, &theirs)}
}

// frame writes a frame into the next slot of a lane's ring buffer.
func (l *faultyPeer) frame(lane fabric.Lane, h fabric.Header, prefix, body []byte) {
	if h.Kind == 0 {
		h.Kind = fabric.KindData
	}
	l.lane[lane].ring.putFrame(&h, prefix, body, false)
}

func (l *faultyPeer) ringMemory() []byte { return l.layout.ring(l.Remote, 0) }

// violations lists protocol violations and the error with which each must close the link.
var violations = []struct {
	name   string
	inject func(l *faultyPeer)
	want   error
}{
	{"valid word with the wrong generation", func(l *faultyPeer) {
		word64(l.ringMemory(), 2*l.layout.slot-8).Store(uint64(refAt(1, 1)))
	}, errBadSlot},
	{"length exceeds the slot", func(l *faultyPeer) {
		word64(l.ringMemory(), 2*l.layout.slot-8).Store(uint64(l.layout.slot)<<32 | uint64(refAt(1, l.layout.slots[0])))
	}, errBadSlot},
	{"maximum length", func(l *faultyPeer) {
		word64(l.ringMemory(), 2*l.layout.slot-8).Store(math.MaxUint32<<32 | uint64(refAt(1, l.layout.slots[0])))
	}, errBadSlot},
	{"content is not a frame", func(l *faultyPeer) { l.lane[0].ring.put([]byte("what is this, if not a frame of 32 bytes?")) }, errBadSlot},
	{"nothing", func(l *faultyPeer) { l.lane[0].ring.put(nil) }, errBadSlot},
	{"truncated frame", func(l *faultyPeer) {
		h := fabric.Header{Kind: fabric.KindData, Link: 2}
		b := fabric.AppendFrame(nil, &h, nil, make([]byte, 100))
		l.lane[0].ring.put(b[:len(b)-1])
	}, errBadSlot},
	{"trailing bytes after a frame", func(l *faultyPeer) {
		h := fabric.Header{Kind: fabric.KindData, Link: 2}
		l.lane[0].ring.put(append(fabric.AppendFrame(nil, &h, nil, nil), 0))
	}, errBadSlot},
	{"frame in the wrong lane", func(l *faultyPeer) { l.frame(0, fabric.Header{Lane: 1, Link: 2}, nil, nil) }, errSequence},
	{"repeated sequence number", func(l *faultyPeer) { l.frame(0, fabric.Header{Link: 1}, nil, nil) }, errSequence},
	{"skipped sequence number", func(l *faultyPeer) { l.frame(0, fabric.Header{Link: 3}, nil, nil) }, errSequence},
	{"reserved kind", func(l *faultyPeer) { l.frame(0, fabric.Header{Link: 2, Kind: fabric.KindAck}, nil, nil) }, errUnexpected},
	{"unsupported section", func(l *faultyPeer) { l.frame(0, fabric.Header{Link: 2, Has: fabric.HasCRC}, nil, nil) }, errUnexpected},
	{"void with count 2", func(l *faultyPeer) {
		l.frame(0, fabric.Header{Link: 2, Kind: fabric.KindVoid}, nil, []byte{2, 0, 0, 0, 0, 0, 0, 0})
	}, errUnexpected},
	{"void without a count", func(l *faultyPeer) { l.frame(0, fabric.Header{Link: 2, Kind: fabric.KindVoid}, nil, nil) }, errUnexpected},
	{"second fragment first", func(l *faultyPeer) {
		l.frame(0, fabric.Header{Link: 2, Has: fabric.HasFragment, Fragment: fabric.Fragment{Index: 1, Count: 2, Total: 2}}, nil, []byte{1})
	}, errBadFragment},
	{"fragment count of 1", func(l *faultyPeer) {
		l.frame(0, fabric.Header{Link: 2, Has: fabric.HasFragment, Fragment: fabric.Fragment{Count: 1, Total: 1}}, nil, []byte{1})
	}, errBadFragment},
	{"fragments of an oversized frame", func(l *faultyPeer) {
		l.frame(0, fabric.Header{Link: 2, Has: fabric.HasFragment, Fragment: fabric.Fragment{Count: 2, Total: 1 << 40}}, nil, []byte{1})
	}, errBadFragment},
	{"fragments with maximum total size", func(l *faultyPeer) {
		l.frame(0,
			fabric.Header{Link: 2, Has: fabric.HasFragment, Fragment: fabric.Fragment{Count: 2, Total: math.MaxUint64}},
			[]byte{1}, []byte{1})
	}, errBadFragment},
	{"fragments longer than the total", func(l *faultyPeer) {
		l.fragments(3, []byte{1, 2}, []byte{3, 4})
	}, errBadFragment},
	{"fragments shorter than the total", func(l *faultyPeer) {
		l.fragments(5, []byte{1, 2}, []byte{3, 4})
	}, errBadFragment},
	{"frame between fragments", func(l *faultyPeer) {
		l.fragments(5, []byte{1, 2})
		l.frame(0, fabric.Header{Link: 2}, nil, nil)
	}, errBadFragment},
	{"fragmented void", func(l *faultyPeer) {
		for i := range uint32(2) {
			l.frame(0, fabric.Header{
				Link:     2,
				Kind:     fabric.KindVoid,
				Has:      fabric.HasFragment,
				Fragment: fabric.Fragment{Index: i, Count: 2, Total: 8},
			}, nil, make([]byte, 4))
		}
	}, errUnexpected},
	{"credit for unsent slots", func(l *faultyPeer) { word64(l.Remote, 0).Store(1) }, errForgedCredit},
	{"maximum credit", func(l *faultyPeer) { word64(l.Remote, 2*cacheLine).Store(math.MaxUint64) }, errForgedCredit},
	{"malformed row", func(l *faultyPeer) { l.row.put([]byte("not a row")) }, errBadRow},
	{"another member's row", func(l *faultyPeer) {
		l.row.put(fabric.AppendRow(nil, &fabric.Row{Owner: 77, Incarnation: 1, Version: 1}))
	}, errBadRow},
	{"a row of another incarnation", func(l *faultyPeer) {
		l.row.put(fabric.AppendRow(nil, &fabric.Row{Owner: dialer, Incarnation: math.MaxUint64, Version: 1}))
	}, errBadRow},
	{"a message after the hello", func(l *faultyPeer) {
		if _, err := l.conn.(*conn).Write([]byte{1}); err != nil {
			panic(err)
		}
	}, ErrBadHello},
}

// fragments writes one fragment per part, for a frame that declares the given total size and at
// least two fragments.
func (l *faultyPeer) fragments(total uint64, parts ...[]byte) {
	for i, b := range parts {
		l.frame(0, fabric.Header{
			Link:     2,
			Has:      fabric.HasFragment,
			Fragment: fabric.Fragment{Index: uint32(i), Count: max(2, uint32(len(parts))), Total: total},
		}, nil, b)
	}
}

// A protocol violation closes the link with an error that identifies the violation and the peer.
// Earlier valid frames are still delivered.
func TestProtocolViolationClosesLink(t *testing.T) {
	for _, tc := range violations {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRecorder()
				h := newHost()
				p := openPort(t, h, Config{Options: Options{Self: self, Incarnation: 1, MaxFrame: 64 << 10}}, r)
				if err := p.connectLocal(dialer, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
					t.Fatal(err)
				}
				l := newFaultyPeer(t, h, p)
				l.frame(0, fabric.Header{Link: 1}, nil, []byte("a valid frame"))
				l.WakePeer()
				r.await(t, "the valid frame", func() bool { return len(r.frames) == 1 })
				tc.inject(l)
				l.WakePeer()
				r.await(t, "the link goes down", func() bool { return len(r.links) == 2 })
				s := p.Stats(nil)
				r.mu.Lock()
				defer r.mu.Unlock()
				down := r.link()
				if down.Up {
					t.Error("the link is up, want it down")
				}
				for _, want := range []error{tc.want, ErrProtocol, fabric.ErrLinkDown} {
					if !errors.Is(down.Err, want) {
						t.Errorf("the link has the error %v, want one that wraps %q", down.Err, want)
					}
				}
				if !strings.Contains(down.Err.Error(), dialer.String()) {
					t.Errorf("the error does not name the peer: %v", down.Err)
				}
				if len(r.frames) != 1 || len(r.gaps) != 0 || len(r.rows) != 0 {
					t.Errorf("handler events = %q, want one frame and no gaps or rows", r.log)
				}
				if len(s) != 1 || s[0].Refused != 1 || s[0].Up {
					t.Errorf("Stats() = %+v, want one link that is down with Refused = 1", s)
				}
			})
		})
	}
}

// Send enforces the receiver's MaxFrame when it is lower than the sender's.
func TestSendRespectsPeerMaxFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost()
		ra, rb := newRecorder(), newRecorder()
		a := openPort(t, h, Config{Options: Options{Self: dialer, Incarnation: 1}}, ra)
		b := openPort(t, h, Config{
			Options:  Options{Self: self, Incarnation: 1, MaxFrame: 8000, Slots: [fabric.Lanes]int{6, 7, 8}},
			SlotSize: minSlot,
		}, rb)
		for _, err := range []error{
			a.connectLocal(self, Session{PeerIncarnation: 1, Key: testKey}),
			b.connectLocal(dialer, Session{PeerIncarnation: 1, Key: testKey}),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		ra.await(t, "link up", func() bool { return ra.link().Up })
		sendOne(t, a, self, 0, 1, make([]byte, 8000))
		err := a.Send([]fabric.Outgoing{{To: []fabric.MemberID{self}, Ticket: 2, Body: make([]byte, 8001)}})
		if !errors.Is(err, fabric.ErrTooLarge) {
			t.Errorf("Send(8001 bytes) = %v, want ErrTooLarge", err)
		}
		rb.await(t, "the frame", func() bool { return len(rb.frames) == 1 && len(rb.frames[0].Body) == 8000 })
	})
}
