package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync"
	"time"

	humanize "github.com/dustin/go-humanize"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// MaxMessage is the maximum size in bytes of the MsgSnap itself, as in rafthttp.
	MaxMessage = 64 << 20
	// savingEvery is the interval at which a receiver reports progress while it saves the database.
	savingEvery = time.Second
)

var errSilent = errors.New("timed out waiting for data from the sender")

// A receiver is one incoming transfer. The fabric's goroutine enqueues data, and run dequeues and
// saves it.
type receiver struct {
	transfer
	ts    *Transfers
	peer  Peer
	lg    *slog.Logger
	msg   *raftpb.Message
	group uint64
	// announced is the size of the database in the first open frame.
	announced uint64

	mu        sync.Mutex // guards the fields below
	cond      sync.Cond
	size      uint64  // equals announced, except that unknownSize is replaced once the size is known
	queue     []chunk // received but not consumed, oldest first; limited by the window
	queued    int     // unconsumed bytes in queue
	first     int     // consumed bytes in queue[0]
	received  uint64  // number of bytes received in order
	consumed  uint64
	reported  uint64 // the offset last reported to the sender
	rewound   bool   // the sender was asked to resend missing data, which has not arrived yet
	lastFrame time.Time
	err       error
}

// newReceiver validates the body of an open frame, and returns a receiver that is not running yet.
func (ts *Transfers) newReceiver(p Peer, id, size uint64, body []byte) (*receiver, error) {
	if len(body) > MaxMessage {
		return nil, fmt.Errorf("snapshot message has %d bytes, the limit is %d", len(body), MaxMessage)
	}
	m, err := wire.Unmarshal(body, wire.MaxNested)
	if err != nil {
		return nil, fmt.Errorf("decode the snapshot message: %w", err)
	}

	from := p.ID()
	h := wire.MessageHeader{
		Type: m.GetType(),
		From: fabric.MemberID(m.GetFrom()),
		To:   fabric.MemberID(m.GetTo()),
		Term: m.GetTerm(),
	}
	if err := wire.CheckHeader(&h, from, ts.cfg.Self); err != nil {
		return nil, err
	}
	if h.Type != raftpb.MsgSnap || m.GetSnapshot().GetMetadata() == nil {
		return nil, fmt.Errorf("snapshot transfer contains a %v instead of a valid MsgSnap", h.Type)
	}
	if err := ts.cfg.checkSize(size); err != nil {
		return nil, err
	}

	lg := ts.cfg.Logger.With(
		slog.String("local-member-id", ts.cfg.Self.String()),
		slog.String("remote-snapshot-sender-id", from.String()))
	r := &receiver{
		transfer:  transfer{from: from, id: id},
		ts:        ts,
		peer:      p,
		lg:        lg,
		msg:       m,
		announced: size,
		size:      size,
		lastFrame: time.Now(),
	}
	r.cond.L = &r.mu
	return r, nil
}

// checkSize returns an error unless this member can store a database of the given size.
func (c *Config) checkSize(size uint64) error {
	switch {
	case size == noDatabase && c.Consume != nil:
		return fmt.Errorf("member %s expects the snapshot's data after its message: "+
			"run the same program on all members", c.Self)
	case size == noDatabase:
	case size == unknownSize && c.Consume != nil:
	case size > math.MaxInt64:
		return fmt.Errorf("invalid snapshot size %d", size)
	case c.Consume == nil && c.Snapshotter == nil:
		return fmt.Errorf("member %s cannot store database snapshots: no Snapshotter is configured", c.Self)
	}
	return nil
}

// run saves the database, passes the message to Raft, and reports the result to the sender.
func (r *receiver) run() {
	ended := r.peer.Receiving()
	ctx := r.peer.Context()
	defer context.AfterFunc(ctx, func() { r.fail(context.Cause(ctx)) })()

	err := r.receive(ctx)
	if err != nil {
		r.lg.Warn("failed to receive database snapshot", slog.Any("error", err))
	}

	r.end(err)
	ended(err)
}

func (r *receiver) receive(ctx context.Context) error {
	if consume := r.ts.cfg.Consume; consume != nil {
		r.lg.Info("receiving snapshot", slog.Uint64("incoming-snapshot-index", r.msg.Snapshot.Metadata.GetIndex()))
		stop := r.startKeepAlive()
		defer stop()
		return consume(ctx, &Incoming{Message: r.msg, Group: r.group, receiver: r, size: r.announced})
	}

	// Raft expects the database to be in place when it gets the message.
	if err := r.save(); err != nil {
		return err
	}
	return r.ts.cfg.Process(ctx, r.msg)
}

// end reports the result to the sender, and remembers the result in case the sender asks again.
func (r *receiver) end(err error) {
	done := finishedTransfer{transfer: r.transfer}
	if err != nil {
		done.failed = err.Error()
	}

	// The transfer moves in one step, or a repeated open frame could start it again.
	r.ts.mu.Lock()
	delete(r.ts.incoming, r.transfer)
	if len(r.ts.finished) == maxFinished {
		r.ts.finished = r.ts.finished[1:]
	}
	r.ts.finished = append(r.ts.finished, done)
	r.ts.mu.Unlock()

	r.ts.reply(r.peer, header{kind: kindDone, transfer: r.id}, done.failed)
}

func (r *receiver) save() error {
	if r.announced == noDatabase {
		return nil
	}

	index := r.msg.GetSnapshot().GetMetadata().GetIndex()
	lg := r.lg.With(
		slog.Uint64("incoming-snapshot-index", index),
		slog.String("incoming-snapshot-size", humanize.Bytes(r.announced)))
	lg.Info("receiving database snapshot")

	start := time.Now()
	stop := r.startKeepAlive()
	n, err := r.ts.cfg.Snapshotter.SaveDBFrom(r, index)
	stop()
	if err != nil {
		return fmt.Errorf("save the snapshot after %d of %d bytes: %w", n, r.announced, err)
	}

	lg.Info("received and saved database snapshot", slog.Duration("download-took", time.Since(start)))
	return nil
}

// startKeepAlive periodically reports progress to the sender until stop is called. It fails the
// transfer if the sender is silent for Config.Stall.
func (r *receiver) startKeepAlive() (stop func()) {
	done := make(chan struct{})
	ticker := time.NewTicker(savingEvery)
	r.ts.wg.Go(func() {
		defer ticker.Stop()
		for {
			select {
			case <-done:
				return
			case <-ticker.C:
			}

			// The sender has nothing more to say once all data has arrived, however long saving takes.
			r.mu.Lock()
			silent := r.received < r.size && time.Since(r.lastFrame) > r.ts.cfg.Stall
			r.mu.Unlock()
			if silent {
				r.fail(errSilent)
			}

			r.report(kindProgress)
		}
	})
	return func() { close(done) }
}

// Read implements io.Reader for the incoming database.
func (r *receiver) Read(b []byte) (int, error) {
	c, err := r.head()
	if err != nil {
		return 0, err
	}

	n := copy(b, c)
	r.consume(n)
	return n, nil
}

// WriteTo implements io.WriterTo. etcd's Snapshotter uses io.Copy, so this avoids an extra copy of
// the data.
func (r *receiver) WriteTo(w io.Writer) (written int64, err error) {
	for {
		c, err := r.head()
		if err == io.EOF {
			return written, nil
		}
		if err != nil {
			return written, err
		}

		n, err := w.Write(c)
		written += int64(n)
		r.consume(n)
		if err != nil {
			return written, err
		}
	}
}

// head waits for and returns the oldest unconsumed bytes, which remain valid until consume is
// called. Only one goroutine may call head and consume.
func (r *receiver) head() (chunk, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for len(r.queue) == 0 && r.consumed < r.size && r.err == nil {
		r.cond.Wait()
	}

	switch {
	case r.err != nil:
		return nil, r.err
	case len(r.queue) == 0:
		return nil, io.EOF
	}
	return r.queue[0][r.first:], nil
}

// consume releases the first n bytes returned by head. It reports progress after every quarter
// window and at the end.
func (r *receiver) consume(n int) {
	r.mu.Lock()
	c := r.queue[0]
	r.first += n
	if r.first == len(c) {
		c.free()
		r.queue[0] = nil
		r.queue = r.queue[1:]
		r.first = 0
	}
	r.queued -= n
	r.consumed += uint64(n)
	tell := r.progress()-r.reported >= uint64(r.ts.cfg.Window)/4 || r.consumed == r.size
	r.mu.Unlock()

	if tell {
		r.report(kindProgress)
	}
}

// put appends a copy of body to the queue. It fills each chunk before starting the next, so that
// small frames do not waste memory. r.mu must be held.
func (r *receiver) put(body []byte) {
	r.queued += len(body)
	r.received += uint64(len(body))
	for len(body) > 0 {
		last := len(r.queue) - 1
		if last < 0 || len(r.queue[last]) == Chunk {
			r.queue = append(r.queue, newChunk(0))
			last++
		}

		c := r.queue[last]
		n := min(len(body), Chunk-len(c))
		r.queue[last] = append(c, body[:n]...)
		body = body[n:]
	}
}

// progress returns the offset below which the sender may discard its data. The offset is a multiple
// of Chunk or the end of the database.
func (r *receiver) progress() uint64 {
	if r.consumed == r.size {
		return r.size
	}
	return r.consumed - r.consumed%Chunk
}

// report tells the sender how much has been consumed and how much more it may send. If kind is
// kindRewind, it also asks the sender to resend everything after the bytes received so far.
func (r *receiver) report(kind kind) {
	r.mu.Lock()
	h := header{kind: kind, transfer: r.id, offset: r.progress(), total: uint64(r.ts.cfg.Window)}
	r.reported = h.offset
	if kind == kindRewind {
		// The window still ends at the same byte, because the queued data occupies a part of it.
		h.total -= r.received - h.offset
		h.offset = r.received
		r.rewound = true
	}
	r.mu.Unlock()

	r.ts.reply(r.peer, h, "")
}

// rewind responds to a sender that asks where to resume. size is the size of the database, which the
// sender may have learned since it opened the transfer.
func (r *receiver) rewind(size uint64) {
	r.mu.Lock()
	r.lastFrame = time.Now()
	if r.size == unknownSize && size >= r.received && size <= math.MaxInt64 {
		r.size = size
		r.cond.Signal()
	}
	r.mu.Unlock()

	r.report(kindRewind)
}

// data handles a data frame. It drops duplicates. If earlier data is missing, it asks the sender
// once to resend from there.
func (r *receiver) data(h header, body []byte) {
	r.mu.Lock()
	r.lastFrame = time.Now()
	end := h.offset + uint64(len(body))
	switch {
	case h.offset < r.received || len(body) == 0 || r.err != nil:
		r.mu.Unlock()
	case h.offset > r.received:
		// All frames that were sent after the lost one arrive here. One request covers them.
		ask := !r.rewound
		r.mu.Unlock()
		if ask {
			r.report(kindRewind)
		}
	case end > r.size || r.queued+len(body) > r.ts.cfg.Window+Chunk:
		at := position(end, r.size)
		r.mu.Unlock()
		r.fail(fmt.Errorf("member %s sent data up to %s, which exceeds the size or the granted window", r.from, at))
	default:
		r.put(body)
		r.rewound = false
		r.cond.Signal()
		r.mu.Unlock()
	}
}

func (r *receiver) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.err == nil {
		r.err = err
		r.cond.Broadcast()
	}
}
