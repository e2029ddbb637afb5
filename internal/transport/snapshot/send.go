package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	humanize "github.com/dustin/go-humanize"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

// resyncEvery is the retry interval when a frame could not be sent, for example for lack of credit.
const resyncEvery = 20 * time.Millisecond

// A sender is one outgoing transfer.
type sender struct {
	ts          *Transfers
	to          Peer
	ctx         context.Context // canceled when the peer is removed or its process exits
	cancel      context.CancelCauseFunc
	incarnation uint64 // the receiver's incarnation, or 0 if unknown
	id          uint64
	group       uint64
	open        []byte // the MsgSnap, encoded as protobuf
	source      io.ReadCloser

	// Only the goroutine that executes run accesses these fields.
	size      uint64  // of the database, or noDatabase or unknownSize
	chunks    []chunk // read from source but not yet consumed by the receiver, oldest first
	base      uint64  // offset of chunks[0]
	read      uint64  // offset of the next byte of source
	next      uint64  // offset of the next byte to send
	granted   uint64  // the receiver accepts bytes below this offset
	responded bool    // the receiver has responded at least once

	resync atomic.Bool   // set when the sender must ask the receiver where to resume
	wake   chan struct{} // capacity 1

	mu      sync.Mutex // guards answers
	answers []answer
}

type answer struct {
	header
	text string
}

// maxAnswers limits the queue of unprocessed responses. The oldest is dropped first, because newer
// responses supersede it.
const maxAnswers = 64

// A Message is a snapshot to send.
type Message struct {
	*raftpb.Message
	// Group identifies the raft group among those of a host.
	Group uint64
	// ReadCloser reads the database. It is nil if the message contains the whole snapshot.
	ReadCloser io.ReadCloser
	// TotalSize is the size of the encoded message plus that of the database, in bytes. If it is
	// UnknownSize, the database ends where ReadCloser does, and a successful transfer sets TotalSize.
	TotalSize int64
}

// UnknownSize is the Message.TotalSize of a database whose size is not known in advance. Only a receiver
// with Config.Consume accepts such a database.
const UnknownSize = -1

// logger returns lg with attributes that describe the snapshot.
func (m *Message) logger(lg *slog.Logger, to fabric.MemberID) *slog.Logger {
	lg = withGroup(lg, m.Group).With(
		slog.Uint64("snapshot-index", m.GetSnapshot().GetMetadata().GetIndex()),
		slog.String("remote-peer-id", to.String()))
	if m.TotalSize == UnknownSize {
		return lg
	}
	return lg.With(slog.Int64("bytes", m.TotalSize), slog.String("size", humanize.Bytes(uint64(m.TotalSize))))
}

// withGroup returns lg with an attribute for the raft group, unless that is 0.
func withGroup(lg *slog.Logger, group uint64) *slog.Logger {
	if group == 0 {
		return lg
	}
	return lg.With(slog.Uint64("group", group))
}

// Send starts sending a snapshot.
//
// The callback ended is called exactly once, from any goroutine. Its err is nil if the peer's Raft
// accepted the snapshot, and responded reports whether the peer responded at all. After that, m is
// no longer read, and the caller must close it.
func (ts *Transfers) Send(to Peer, m *Message, ended func(responded bool, err error)) {
	open, err := proto.Marshal(m.Message)
	if err != nil {
		ended(false, fmt.Errorf("encode the snapshot message: %w", err))
		return
	}

	s := &sender{
		ts:          ts,
		to:          to,
		incarnation: to.Incarnation(),
		group:       m.Group,
		open:        open,
		source:      m.ReadCloser,
		size:        noDatabase,
		wake:        make(chan struct{}, 1),
	}
	switch {
	case s.source == nil:
	case m.TotalSize == UnknownSize:
		s.size = unknownSize
	default:
		s.size = uint64(m.TotalSize) - uint64(len(open))
	}

	ts.mu.Lock()
	if ts.closed {
		ts.mu.Unlock()
		ended(false, errors.New("transport stopped"))
		return
	}
	s.ctx, s.cancel = context.WithCancelCause(to.Context())
	ts.next++
	s.id = ts.next
	ts.outgoing[s.id] = s
	ts.wg.Add(1) // under the lock, so that Stop cannot miss it
	ts.mu.Unlock()

	go func() {
		defer ts.wg.Done()
		lg := m.logger(ts.cfg.Logger, to.ID())
		lg.Info("sending database snapshot")

		if err := s.send(); err != nil {
			lg.Warn("failed to send database snapshot", slog.Any("error", err))
			ended(s.responded, err)
			return
		}

		if m.TotalSize == UnknownSize {
			m.TotalSize = int64(len(open)) + int64(s.read)
		}
		lg.Info("sent database snapshot")
		ended(true, nil)
	}()
}

// send runs the transfer, and notifies the receiver if it fails.
func (s *sender) send() error {
	err := s.run()

	s.ts.mu.Lock()
	delete(s.ts.outgoing, s.id)
	s.ts.mu.Unlock()
	s.cancel(nil)

	if err != nil {
		// If this frame is lost, the receiver gives up after Config.Stall.
		s.sendFrame(header{kind: kindAbort}, []byte(err.Error()))
	}
	return err
}

// run sends until the receiver reports that Raft has accepted the snapshot. After a lost frame, a
// lost connection or a route change, run asks the receiver where to resume. It fails if the
// receiver's process exits, if there is no progress for Config.Stall, or if there is no first
// response within a third of that.
func (s *sender) run() error {
	s.resync.Store(true) // The same frame opens a transfer and asks where to resume it.
	stall := s.ts.cfg.Stall
	retry := time.NewTicker(resyncEvery)
	defer retry.Stop()

	progressed := time.Now()
	var asked time.Time
	for {
		done, progress, err := s.handleAnswers()
		if done || err != nil {
			return err
		}
		if progress {
			progressed = time.Now()
		}

		switch silent := time.Since(progressed); {
		case silent > stall/3 && !s.responded:
			return fmt.Errorf("no response for %v: member %s cannot reach this member", stall/3, s.to.ID())
		case silent > stall:
			return fmt.Errorf("no progress for %v at %s: member %s is stuck or cannot be reached",
				stall, position(s.base, s.size), s.to.ID())
		case silent > stall/8 && time.Since(asked) > stall/8:
			s.resync.Store(true) // Ask the receiver where to resume, because its response may have been lost.
		}

		if s.resync.Swap(false) {
			asked = time.Now()
			if !s.sendFrame(header{kind: kindOpen, group: s.group, offset: s.base, total: s.size}, s.open) {
				s.resync.Store(true)
			}
		} else if err := s.pump(); err != nil {
			return err
		}

		select {
		case <-s.wake:
		case <-retry.C:
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		}
	}
}

// pump sends data frames until the receiver's window or the fabric's credit is exhausted.
func (s *sender) pump() error {
	for s.size != noDatabase && s.next < s.granted {
		if s.next == s.read {
			if s.read == s.size {
				return nil
			}
			if err := s.readChunk(); err != nil {
				return fmt.Errorf("read the snapshot at %s: %w", position(s.read, s.size), err)
			}
			continue // The database may have ended without another byte.
		}

		// After a rewind, this is a chunk that has been sent before.
		c := s.chunks[(s.next-s.base+Chunk-1)/Chunk]
		if s.next+uint64(len(c)) > s.granted {
			return nil
		}
		if !s.sendFrame(header{kind: kindData, offset: s.next, total: s.size}, c) {
			return nil // retry after resyncEvery
		}
		s.next += uint64(len(c))
	}
	return nil
}

// position describes an offset in a database of the given size.
func position(offset, size uint64) string {
	if size == unknownSize {
		return fmt.Sprintf("byte %d", offset)
	}
	return fmt.Sprintf("byte %d of %d", offset, size)
}

var errSourceStuck = errors.New("timed out waiting for data from the database")

// readChunk reads the next chunk from the source. If the read blocks for Config.Stall or the
// transfer is canceled, readChunk closes the source, because nothing else interrupts Read. etcd's
// byte-counting wrapper around the source does not expect that, so the result of Close is ignored.
func (s *sender) readChunk() error {
	var why atomic.Pointer[error]
	end := func(err error) {
		why.CompareAndSwap(nil, &err)
		s.source.Close()
	}
	timer := time.AfterFunc(s.ts.cfg.Stall, func() { end(errSourceStuck) })
	defer timer.Stop()
	defer context.AfterFunc(s.ctx, func() { end(context.Cause(s.ctx)) })()

	c := newChunk(int(min(Chunk, s.size-s.read)))
	n, err := fill(s.source, c)
	if cause := why.Load(); err != nil && cause != nil {
		return *cause // Even io.EOF may be the effect of Close.
	}

	switch {
	case err == io.EOF && s.size == unknownSize:
		// The next open frame tells the receiver the size.
		s.size = s.read + uint64(n)
		s.resync.Store(true)
		chans.Signal(s.wake)
	case err == io.EOF && n > 0:
		return io.ErrUnexpectedEOF
	case err != nil:
		return err
	}

	if n > 0 {
		s.chunks = append(s.chunks, c[:n])
		s.read += uint64(n)
	}
	return nil
}

// fill is like io.ReadFull, but returns the reader's own error if it cannot fill b. The end of the
// data is then distinct from a reader that fails with io.ErrUnexpectedEOF.
func fill(r io.Reader, b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		var k int
		k, err = r.Read(b[n:])
		n += k
	}

	if n == len(b) && err == io.EOF {
		return n, nil // The next call returns io.EOF again.
	}
	return n, err
}

// sendFrame sends a frame and reports whether a fabric accepted it.
func (s *sender) sendFrame(h header, body []byte) bool {
	h.transfer = s.id
	f := frame(h, body, fabric.LaneBulk)
	f.Ticket = s.id
	return s.to.Send(f) == nil
}

// handleAnswers processes the queued responses. It reports whether the transfer has ended, and
// whether the receiver has advanced.
func (s *sender) handleAnswers() (done, progress bool, err error) {
	s.mu.Lock()
	answers := s.answers
	s.answers = nil
	s.mu.Unlock()

	for _, a := range answers {
		s.responded = true
		switch {
		case a.kind == kindDone && a.text != "":
			return true, true, fmt.Errorf("member %s: %s", s.to.ID(), a.text)
		case a.kind == kindDone:
			return true, true, nil
		case a.offset < s.base:
			// Ignore a stale response. A receiver that has really lost its state reports that when the
			// transfer is opened again.
			if a.kind == kindRewind {
				s.resync.Store(true)
			}
			continue
		case !s.canResumeAt(a.offset):
			return true, false, fmt.Errorf("member %s asked to resume the snapshot at byte %d, "+
				"but only bytes %d to %d are buffered: it restarted or is faulty", s.to.ID(), a.offset, s.base, s.read)
		}

		// While the receiver finishes saving, the offset stays at the end. That counts as progress.
		if a.offset > s.base || a.offset == s.size {
			progress = true
		}
		s.drop(a.offset)

		// This member's own window bounds its memory, whatever the receiver grants.
		s.granted = max(s.granted, a.offset+min(a.total, uint64(s.ts.cfg.Window)))
		if a.kind == kindRewind {
			s.next = a.offset
		}
		s.next = max(s.next, s.base)
	}
	return false, progress, nil
}

// canResumeAt reports whether offset, which is not below base, is the start of a buffered chunk or
// the end of the last one.
func (s *sender) canResumeAt(offset uint64) bool {
	return offset == s.read || (offset < s.read && (offset-s.base)%Chunk == 0)
}

// drop frees the chunks before offset, which the receiver has consumed.
func (s *sender) drop(offset uint64) {
	for len(s.chunks) > 0 && s.base+uint64(len(s.chunks[0])) <= offset {
		s.base += uint64(len(s.chunks[0]))
		s.chunks[0].free()
		s.chunks[0] = nil
		s.chunks = s.chunks[1:]
	}
}

// answer queues a response from the receiver for run. It is called on the fabric's goroutine.
func (s *sender) answer(h header, text string) {
	s.mu.Lock()
	if len(s.answers) == maxAnswers {
		s.answers = s.answers[1:]
	}
	s.answers = append(s.answers, answer{header: h, text: text})
	s.mu.Unlock()

	chans.Signal(s.wake)
}
