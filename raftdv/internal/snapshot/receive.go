package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"

	humanize "github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// MaxMessage bounds the MsgSnap itself, as rafthttp does.
	MaxMessage = 64 << 20
	// savingEvery is how often a receiver says that it is still saving.
	savingEvery = time.Second
)

var errSilent = errors.New("the sender has gone silent")

// receiver is one snapshot on its way in. The fabric's goroutine puts
// data in, run takes it out and saves it.
type receiver struct {
	transfer
	ts   *Transfers
	peer Peer
	lg   *zap.Logger
	msg  *raftpb.Message
	size uint64

	mu       sync.Mutex // guards the fields below
	cond     sync.Cond
	queue    []chunk // received and not consumed, oldest first, at most a window
	queued   int     // bytes of it
	first    int     // bytes of its first chunk that are consumed
	received uint64  // offset behind the last byte that came in order
	consumed uint64
	told     uint64 // the offset last told to the sender
	rewound  bool   // the sender was asked to go back, and has not yet
	heard    time.Time
	err      error
}

func (ts *Transfers) newReceiver(p Peer, id, size uint64, body []byte) (*receiver, error) {
	if len(body) > MaxMessage {
		return nil, fmt.Errorf("snapshot message of %d bytes, at most %d", len(body), MaxMessage)
	}
	from, self := p.ID(), ts.cfg.Self
	m, err := wire.Unmarshal(body, wire.MaxNested)
	if err != nil {
		return nil, fmt.Errorf("decode the snapshot message: %w", err)
	}
	h := wire.PatchHeader{Type: m.GetType(), From: fabric.MemberID(m.GetFrom()), To: fabric.MemberID(m.GetTo()), Term: m.GetTerm()}
	if err := wire.CheckHeader(&h, from, self); err != nil {
		return nil, err
	}
	switch {
	case h.Type != raftpb.MsgSnap || m.GetSnapshot().GetMetadata() == nil:
		return nil, fmt.Errorf("a transfer holds a %v, not a snapshot", h.Type)
	case size != noDatabase && size > math.MaxInt64:
		return nil, fmt.Errorf("snapshot of %d bytes", size)
	case size != noDatabase && ts.cfg.Snapshotter == nil:
		return nil, fmt.Errorf("member %s has no place for database snapshots", self)
	}
	lg := ts.cfg.Logger.With(zap.Stringer("local-member-id", self), zap.Stringer("remote-snapshot-sender-id", from))
	r := &receiver{transfer: transfer{from, id}, ts: ts, peer: p, lg: lg, msg: m, size: size, heard: time.Now()}
	r.cond.L = &r.mu
	return r, nil
}

// run saves the database, hands the message to raft and tells the sender.
func (r *receiver) run() {
	ended := r.peer.Receiving()
	ctx := r.peer.Context()
	defer context.AfterFunc(ctx, func() { r.fail(context.Cause(ctx)) })()
	err := r.save()
	if err == nil {
		err = r.ts.cfg.Process(ctx, r.msg)
	}
	if err != nil {
		r.lg.Warn("failed to receive database snapshot", zap.Error(err))
	}
	r.end(err)
	ended(err)
}

// end tells the sender how the transfer ended, now and whenever it asks.
func (r *receiver) end(err error) {
	done := finishedTransfer{transfer: r.transfer}
	if err != nil {
		done.failed = err.Error()
	}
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
	if r.size == noDatabase {
		return nil
	}
	index := r.msg.GetSnapshot().GetMetadata().GetIndex()
	lg := r.lg.With(zap.Uint64("incoming-snapshot-index", index), zap.String("incoming-snapshot-size", humanize.Bytes(r.size)))
	lg.Info("receiving database snapshot")
	start := time.Now()
	stop := r.alive()
	n, err := r.ts.cfg.Snapshotter.SaveDBFrom(r, index)
	stop()
	if err != nil {
		return fmt.Errorf("save the snapshot after %d of %d bytes: %w", n, r.size, err)
	}
	lg.Info("received and saved database snapshot", zap.Duration("download-took", time.Since(start)))
	return nil
}

// alive tells the sender again and again how far saving is, and gives up on a
// sender that is silent for too long.
func (r *receiver) alive() (stop func()) {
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
			r.mu.Lock()
			silent := r.received < r.size && time.Since(r.heard) > r.ts.cfg.Stall
			r.mu.Unlock()
			if silent {
				r.fail(errSilent)
			}
			r.tell(kindProgress)
		}
	})
	return func() { close(done) }
}

// Read gives the database to whoever saves it.
func (r *receiver) Read(b []byte) (int, error) {
	c, err := r.head()
	if err != nil {
		return 0, err
	}
	n := copy(b, c)
	r.consume(n)
	return n, nil
}

// WriteTo does the same without a copy: etcd's Snapshotter saves by io.Copy.
func (r *receiver) WriteTo(w io.Writer) (written int64, err error) {
	for {
		c, err := r.head()
		if err == io.EOF {
			return written, nil
		} else if err != nil {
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

// head waits for the oldest bytes that are not consumed. They stay as they are until
// consume; it and head are for one goroutine.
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

// consume lets go of n bytes of the head, and tells the sender now and then.
func (r *receiver) consume(n int) {
	r.mu.Lock()
	c := r.queue[0]
	if r.first += n; r.first == len(c) {
		c.free()
		r.queue[0] = nil
		r.queue, r.first = r.queue[1:], 0
	}
	r.queued -= n
	r.consumed += uint64(n)
	tell := r.progress()-r.told >= uint64(r.ts.cfg.Window)/4 || r.consumed == r.size
	r.mu.Unlock()
	if tell {
		r.tell(kindProgress)
	}
}

// put appends a copy of body to the queue, whose chunks but the last one are full: what
// comes in small pieces takes no more memory. It is called with mu held.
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

// progress is what the sender may forget: whole chunks, or everything.
func (r *receiver) progress() uint64 {
	if r.consumed == r.size {
		return r.size
	}
	return r.consumed - r.consumed%Chunk
}

// tell grants the window behind what was consumed; a rewind names what was
// received.
func (r *receiver) tell(kind kind) {
	r.mu.Lock()
	h := header{kind: kind, transfer: r.id, offset: r.progress(), total: uint64(r.ts.cfg.Window)}
	r.told = h.offset
	if kind == kindRewind {
		h.total -= r.received - h.offset
		h.offset = r.received
		r.rewound = true
	}
	r.mu.Unlock()
	r.ts.reply(r.peer, h, "")
}

// rewind answers a sender that asks where to go on.
func (r *receiver) rewind() {
	r.mu.Lock()
	r.heard = time.Now()
	r.mu.Unlock()
	r.tell(kindRewind)
}

// data takes one piece. Pieces that come twice are dropped; one that is missing
// is asked for, once.
func (r *receiver) data(h header, body []byte) {
	r.mu.Lock()
	r.heard = time.Now()
	end := h.offset + uint64(len(body))
	switch {
	case h.offset < r.received || len(body) == 0 || r.err != nil:
		r.mu.Unlock()
	case h.offset > r.received:
		ask := !r.rewound
		r.mu.Unlock()
		if ask {
			r.tell(kindRewind)
		}
	case end > r.size || r.queued+len(body) > r.ts.cfg.Window+Chunk:
		r.mu.Unlock()
		r.fail(fmt.Errorf("member %s sends byte %d of %d, beyond what it was granted", r.from, end, r.size))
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
