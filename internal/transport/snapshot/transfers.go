package snapshot

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// maxIncoming limits the number of concurrent incoming snapshots, each of which buffers at most
	// Config.Window bytes.
	maxIncoming = 4
	// maxFinished is the number of finished transfers whose result is kept, so that it can be
	// repeated to a sender that missed it.
	maxFinished = 64
)

// DefaultWindow and DefaultStall suit Config.Window and Config.Stall on most networks.
const (
	DefaultWindow = 8 << 20
	DefaultStall  = 15 * time.Second
)

// Config configures a member's snapshot transfers. No field has a default.
type Config struct {
	Self   fabric.MemberID
	Logger *slog.Logger
	// Snapshotter saves incoming databases. If it is nil, only snapshots without a database are
	// accepted.
	Snapshotter Store
	// Process passes a received snapshot message to Raft.
	Process func(ctx context.Context, m *raftpb.Message) error
	// Consume, if not nil, replaces Snapshotter and Process. It saves a snapshot with [Incoming.Save] and
	// passes it to Raft. It is called on a goroutine of its own for each transfer.
	Consume func(ctx context.Context, in *Incoming) error
	// Window limits the bytes in flight per transfer. It must be at least 4*Chunk.
	Window int
	// Stall is how long a transfer may make no progress before it fails.
	Stall time.Duration
}

// Store saves received databases. etcd's Snapshotter implements it.
type Store interface {
	// SaveDBFrom durably saves the database of the snapshot with the given index, and returns the
	// number of bytes that it has read from r.
	SaveDBFrom(r io.Reader, index uint64) (int64, error)
}

// Peer is the member at the other end of a transfer. Its methods may be called
// concurrently.
type Peer interface {
	ID() fabric.MemberID
	// Incarnation returns the peer's newest known incarnation, or 0 if there has been no handshake.
	Incarnation() uint64
	// Context returns a context whose cancellation aborts all transfers with the peer.
	Context() context.Context
	// CanReply reports whether a fabric can currently carry responses to the peer.
	CanReply() bool
	// Send fills in the frame's destination and timestamp and sends it without blocking. Frames
	// from the snapshot's sender use the bulk lane and carry the transfer's ID as their ticket, which
	// is in wire.SnapshotTickets. Frames from the receiver use the control lane.
	Send(fabric.Outgoing) error
	// Receiving is called when a snapshot from the peer starts to arrive. The returned function is
	// called with the result.
	Receiving() (ended func(error))
}

// Transfers manages a member's incoming and outgoing snapshots. It is safe for concurrent use.
type Transfers struct {
	cfg Config
	wg  sync.WaitGroup

	mu       sync.Mutex // guards the fields below
	next     uint64
	outgoing map[uint64]*sender
	incoming map[transfer]*receiver
	finished []finishedTransfer
	closed   bool
}

// transfer identifies an incoming transfer.
type transfer struct {
	from fabric.MemberID
	id   uint64
}

type finishedTransfer struct {
	transfer
	failed string // the error message, or empty on success
}

// New returns a Transfers with the given configuration.
func New(c Config) *Transfers {
	return &Transfers{
		cfg: c,
		// Responses identify a transfer only by its ID, and may still refer to a transfer of this
		// member's previous process. A random first ID avoids collisions.
		next:     wire.SnapshotTickets.Ticket(rand.Uint64N(wire.MaxTicketNumber / 2)),
		outgoing: map[uint64]*sender{},
		incoming: map[transfer]*receiver{},
	}
}

// Stop rejects new transfers and waits for the running ones. The caller aborts those by canceling
// the peers' contexts.
func (ts *Transfers) Stop() {
	ts.mu.Lock()
	ts.closed = true
	ts.mu.Unlock()

	ts.wg.Wait()
}

// Receive handles a frame of a snapshot transfer, as identified by IsFrame. It does not block, and
// returns an error if the frame is rejected.
func (ts *Transfers) Receive(from Peer, f *fabric.Frame) error {
	h, err := parsePrefix(f.Prefix, f.Body)
	if err != nil {
		return err
	}

	switch h.kind {
	case kindOpen:
		return ts.open(from, h, f.Body)
	case kindData, kindAbort:
		ts.mu.Lock()
		r := ts.incoming[transfer{from: from.ID(), id: h.transfer}]
		ts.mu.Unlock()

		switch {
		case r == nil: // the transfer has already finished
		case h.kind == kindAbort:
			r.fail(fmt.Errorf("sender aborted the transfer: %s", f.Body))
		default:
			r.data(h, f.Body)
		}
	default:
		// Only the receiver of a transfer may respond to it.
		if s := ts.sender(h.transfer); s != nil && s.to.ID() == from.ID() {
			s.answer(h, string(f.Body))
		}
	}
	return nil
}

func (ts *Transfers) sender(id uint64) *sender {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.outgoing[id]
}

// Settled reports that a frame passed to Peer.Send was acknowledged or lost. An acknowledgment
// frees credit for the next frame, and a loss makes the sender ask where to resume.
func (ts *Transfers) Settled(ticket uint64, lost bool) {
	if s := ts.sender(ticket); s != nil {
		if lost {
			s.resync.Store(true)
		}
		chans.Signal(s.wake)
	}
}

// CancelSends fails the transfers to a peer with the error why. The caller uses it when the peer's
// process has exited, does not know this member, or lacks this transport. Failing promptly matters,
// because Raft sends nothing else to the peer until it learns that the snapshot failed.
//
// If current is not 0, it is the incarnation that has just responded. Transfers to that
// incarnation, or to an unknown one, then continue.
func (ts *Transfers) CancelSends(peer fabric.MemberID, current uint64, why error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	for _, s := range ts.outgoing {
		superseded := s.incarnation != 0 && s.incarnation != current
		if s.to.ID() == peer && (current == 0 || superseded) {
			s.cancel(why)
		}
	}
}

// CancelReceives fails the transfers from a peer whose process has exited. They would otherwise count
// toward the limit on incoming transfers until they stall.
func (ts *Transfers) CancelReceives(peer fabric.MemberID, why error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	for _, r := range ts.incoming {
		if r.from == peer {
			r.fail(why)
		}
	}
}

// open handles a sender's request to begin or resume a transfer. It starts a new transfer, or
// reports the state of a known one.
func (ts *Transfers) open(from Peer, h header, body []byte) error {
	key := transfer{from: from.ID(), id: h.transfer}

	ts.mu.Lock()
	for _, f := range ts.finished {
		if f.transfer == key {
			// The sender has missed the result. Raft must not get the snapshot twice.
			ts.mu.Unlock()
			ts.reply(from, header{kind: kindDone, transfer: h.transfer}, f.failed)
			return nil
		}
	}

	if r := ts.incoming[key]; r != nil {
		ts.mu.Unlock()
		r.rewind(h.total)
		return nil
	}

	err := ts.begin(from, h, body)
	ts.mu.Unlock()
	if err != nil {
		ts.reply(from, header{kind: kindDone, transfer: h.transfer}, err.Error())
		return err
	}

	// Tell the sender to send from byte 0, even if it believes that the transfer has already
	// started.
	ts.reply(from, header{kind: kindRewind, transfer: h.transfer, total: uint64(ts.cfg.Window)}, "")
	return nil
}

// begin starts receiving a new transfer. ts.mu must be held.
func (ts *Transfers) begin(from Peer, h header, body []byte) error {
	switch {
	case ts.closed:
		return fmt.Errorf("member %s is stopping", ts.cfg.Self)
	case !from.CanReply():
		return fmt.Errorf(
			"member %s cannot accept a snapshot because it has no connection for responses to member %s yet",
			ts.cfg.Self, from.ID())
	case h.offset != 0:
		// The sender has discarded the beginning of the database.
		return fmt.Errorf("member %s does not know this snapshot transfer, probably because it restarted", ts.cfg.Self)
	case len(ts.incoming) >= maxIncoming:
		return fmt.Errorf("member %s is already receiving the maximum of %d snapshots: retry later",
			ts.cfg.Self, maxIncoming)
	}

	r, err := ts.newReceiver(from, h.transfer, h.total, body)
	if err != nil {
		return err
	}

	r.group = h.group
	r.lg = withGroup(r.lg, h.group)
	ts.incoming[r.transfer] = r
	ts.wg.Go(r.run)
	return nil
}

// reply sends a response to a sender. If the response is lost, the sender asks again.
func (ts *Transfers) reply(to Peer, h header, text string) {
	if err := to.Send(frame(h, []byte(text), fabric.LaneControl)); err != nil {
		ts.cfg.Logger.Debug("failed to send a snapshot response; the sender will ask again",
			slog.String("remote-peer-id", to.ID().String()), slog.Any("error", err))
	}
}
