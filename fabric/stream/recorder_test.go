package stream

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// recorder is a handler that records all events.
type recorder struct {
	mu          sync.Mutex
	frames      []fabric.Frame
	events      []event // delivered frames and gaps, in the order reported
	rows        []fabric.Row
	resolutions []fabric.Resolution
	links       []fabric.LinkState
	ended       []*ConnError
	entered     int           // calls of Deliver
	gate        chan struct{} // if not nil, Deliver waits for it
	deliver     func(from fabric.MemberID, frames []fabric.Frame)
	resolved    func([]fabric.Resolution)
}

// event is a frame that arrived, or a gap.
type event struct {
	lane  fabric.Lane
	first uint64
	gap   uint64 // number of missing frames, or 0 if the event is a delivered frame
}

func (r *recorder) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	r.mu.Lock()
	r.entered++
	for _, f := range frames {
		f.Body = bytes.Clone(f.Body)
		f.Prefix = bytes.Clone(f.Prefix)
		r.frames = append(r.frames, f)
		r.events = append(r.events, event{lane: f.Lane, first: f.Link})
	}
	gate := r.gate
	deliver := r.deliver
	r.mu.Unlock()

	if deliver != nil {
		deliver(from, frames)
	}
	if gate != nil {
		<-gate
	}
}

func (r *recorder) Gap(_ fabric.MemberID, g fabric.Gap) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, event{lane: g.Lane, first: g.First, gap: g.Count})
}

func (r *recorder) Row(_ fabric.MemberID, row fabric.Row) {
	r.mu.Lock()
	defer r.mu.Unlock()
	row.Sections = bytes.Clone(row.Sections)
	r.rows = append(r.rows, row)
}

func (r *recorder) Resolve(settled []fabric.Resolution) {
	r.mu.Lock()
	r.resolutions = append(r.resolutions, settled...)
	resolved := r.resolved
	r.mu.Unlock()

	if resolved != nil {
		resolved(settled)
	}
}

func (r *recorder) Link(_ fabric.MemberID, s fabric.LinkState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.links = append(r.links, s)
}

func (r *recorder) detached(peer fabric.MemberID, d Direction, why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var e *ConnError
	if !errors.As(why, &e) || e.Peer != peer || e.Direction != d {
		e = &ConnError{Err: errors.New("not a ConnError for this connection: " + why.Error())}
	}
	r.ended = append(r.ended, e)
}

func (r *recorder) with(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// until waits for a condition on what was recorded.
func (r *recorder) until(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	poll.Until(tb, what, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return cond()
	})
}

// recorded is a snapshot of a recorder.
type recorded struct {
	frames      []fabric.Frame
	events      []event
	rows        []fabric.Row
	resolutions []fabric.Resolution
	links       []fabric.LinkState
	ended       []*ConnError
}

func (r *recorder) snapshot() recorded {
	r.mu.Lock()
	defer r.mu.Unlock()
	return recorded{
		frames:      slices.Clone(r.frames),
		events:      slices.Clone(r.events),
		rows:        slices.Clone(r.rows),
		resolutions: slices.Clone(r.resolutions),
		links:       slices.Clone(r.links),
		ended:       slices.Clone(r.ended),
	}
}

func (s recorded) lost() int { return (&recorder{resolutions: s.resolutions}).lost() }

// lost returns the number of frames that were reported as lost. r.mu must be held.
func (r *recorder) lost() (n int) {
	for _, s := range r.resolutions {
		if !s.Acked() {
			n++
		}
	}
	return n
}

const (
	self   = fabric.MemberID(1)
	remote = fabric.MemberID(2)
)

// newTestPort returns a port for member self, with remote as its peer.
func newTestPort(tb testing.TB, cfg Config, r *recorder) *Port {
	tb.Helper()
	cfg.Self = self
	cfg.Incarnation = 1
	cfg.Detached = r.detached
	p, err := New(cfg, r)
	if err != nil {
		tb.Fatal(err)
	}

	tb.Cleanup(func() { p.Close() })
	p.AddPeer(remote)
	return p
}

// attachSend attaches a sending connection for remote and returns its other end.
func attachSend(tb testing.TB, p *Port, s Session) (far net.Conn, done <-chan struct{}) {
	tb.Helper()
	near, far := net.Pipe()
	tb.Cleanup(func() { far.Close() })
	done, err := p.AttachSend(remote, s, near, nil)
	if err != nil {
		tb.Fatal(err)
	}
	return far, done
}

// attachReceive attaches a receiving connection for remote and returns its other end.
func attachReceive(tb testing.TB, p *Port, s Session, buffered []byte) (far net.Conn, done <-chan struct{}) {
	tb.Helper()
	near, far := net.Pipe()
	tb.Cleanup(func() { far.Close() })
	done, err := p.AttachReceive(remote, s, near, buffered)
	if err != nil {
		tb.Fatal(err)
	}
	return far, done
}

// connect connects two ports in one direction.
func connect(tb testing.TB, from, to *Port) (done <-chan struct{}) {
	tb.Helper()
	near, far := bufferedPipe()
	done, err := from.AttachSend(to.cfg.Self, Session{PeerIncarnation: to.cfg.Incarnation, Checksum: true}, near, nil)
	if err != nil {
		tb.Fatal(err)
	}

	session := Session{PeerIncarnation: from.cfg.Incarnation, Checksum: true}
	if _, err := to.AttachReceive(from.cfg.Self, session, far, nil); err != nil {
		tb.Fatal(err)
	}
	return done
}

// framesOf returns a batch of frames for remote.
func framesOf(lane fabric.Lane, count uint64, size int) (batch []fabric.Outgoing) {
	for i := range count {
		batch = append(batch, frameTo(remote, lane, i+1, make([]byte, size)))
	}
	return batch
}

func frameTo(to fabric.MemberID, lane fabric.Lane, ticket uint64, body []byte) fabric.Outgoing {
	return fabric.Outgoing{To: []fabric.MemberID{to}, Lane: lane, Body: body, Ticket: ticket, Stream: ticket}
}

func mustSend(tb testing.TB, p *Port, batch ...fabric.Outgoing) {
	tb.Helper()
	if err := p.Send(batch); err != nil {
		tb.Fatal(err)
	}
}

// wire reads and writes raw frames, so that a test can act as the peer.
type wire struct {
	tb  testing.TB
	c   net.Conn
	has fabric.Sections
	buf []byte
}

func (w *wire) encode(kind fabric.Kind, lane fabric.Lane, link uint64, body []byte) []byte {
	return fabric.AppendFrame(nil, &fabric.Header{Kind: kind, Lane: lane, Link: link, Has: w.has}, nil, body)
}

func (w *wire) write(kind fabric.Kind, lane fabric.Lane, link uint64, body []byte) {
	w.tb.Helper()
	if _, err := w.c.Write(w.encode(kind, lane, link, body)); err != nil {
		w.tb.Fatal(err)
	}
}

// read returns a copy of the next frame.
func (w *wire) read() (f fabric.Frame, err error) {
	for {
		rest, err := fabric.ParseFrame(w.buf, fragmentLen, &f)
		if err == nil {
			f.Body = bytes.Clone(f.Body)
			f.Prefix = bytes.Clone(f.Prefix)
			w.buf = append(w.buf[:0], rest...)
			return f, nil
		}
		if !errors.Is(err, fabric.ErrShort) {
			return f, err
		}

		b := make([]byte, 64<<10)
		n, err := w.c.Read(b)
		if err != nil {
			return f, err
		}
		w.buf = append(w.buf, b[:n]...)
	}
}

// next returns the next frame of one of the kinds, skipping others.
func (w *wire) next(kinds ...fabric.Kind) fabric.Frame {
	w.tb.Helper()
	for {
		f, err := w.read()
		if err != nil {
			w.tb.Fatalf("waiting for kinds %v: %v", kinds, err)
		}
		if slices.Contains(kinds, f.Kind) {
			return f
		}
	}
}

// drain discards all data until the connection closes.
func drain(c net.Conn) {
	b := make([]byte, 64<<10)
	for {
		if _, err := c.Read(b); err != nil {
			return
		}
	}
}

// prefaceBody returns an encoded preface with the given epoch and starting sequence numbers.
func prefaceBody(epoch uint64, next ...uint64) []byte {
	o := preface{epoch: epoch}
	for l := range o.lane {
		o.lane[l] = lanePreface{next: 1, window: 1 << 20, frames: 4096}
		if l < len(next) {
			o.lane[l].next = next[l]
		}
	}
	return o.append(nil)
}
