package snapshot

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

const (
	// maxIncoming bounds the snapshots that a member receives at a time, and
	// with it the memory: each holds at most a window.
	maxIncoming = 4
	// maxFinished bounds the ended transfers that are remembered, so that a
	// sender which missed the end is told again.
	maxFinished = 64
)

// Config says how a member transfers snapshots. Nothing has a default.
type Config struct {
	Self   fabric.MemberID
	Logger *zap.Logger
	// Snapshotter saves the databases that arrive. Nil: only snapshots that are whole in
	// their message are taken.
	Snapshotter *snap.Snapshotter
	// Process gives a snapshot that has arrived to raft.
	Process func(context.Context, *raftpb.Message) error
	// Window bounds the bytes in flight to one receiver, at least four times Chunk.
	Window int
	// Stall is how long a transfer may make no progress before it fails.
	Stall time.Duration
}

// Peer is the member at the other end of a transfer. Its methods may be called
// concurrently.
type Peer interface {
	ID() fabric.MemberID
	// Incarnation is the newest one that the peer told; 0: it was never met.
	Incarnation() uint64
	// Context ends all transfers with the peer when it ends.
	Context() context.Context
	// Answerable reports whether a fabric carries answers to the peer now.
	Answerable() bool
	// Send sends one frame to the peer and sets its To and Stamp. It never blocks. What a
	// sender says is on the bulk lane and has a ticket below 1<<61, what a receiver says is
	// on the control lane.
	Send(fabric.Outgoing) error
	// Receiving is told that a snapshot of the peer begins to arrive; ended, how it ended.
	Receiving() (ended func(error))
}

// Transfers are the snapshots under way, in both directions. All methods may be called
// concurrently.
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

// transfer names one that comes in.
type transfer struct {
	from fabric.MemberID
	id   uint64
}

type finishedTransfer struct {
	transfer
	failed string // empty: it succeeded
}

// New returns a member's transfers: none yet.
func New(c Config) *Transfers {
	return &Transfers{
		cfg: c,
		// A receiver may still speak of what this member's former process sent: its answers
		// name the transfer alone. So each process begins elsewhere.
		next:     rand.Uint64() >> 4,
		outgoing: map[uint64]*sender{}, incoming: map[transfer]*receiver{},
	}
}

// Stop refuses new transfers and waits for those under way, which end with their peers'
// contexts.
func (ts *Transfers) Stop() {
	ts.mu.Lock()
	ts.closed = true
	ts.mu.Unlock()
	ts.wg.Wait()
}

// Receive takes a frame for which IsFrame holds. It never blocks. An error says why the
// frame was refused.
func (ts *Transfers) Receive(from Peer, f *fabric.Frame) error {
	h, err := parsePatch(f.Patch, f.Body)
	if err != nil {
		return err
	}
	switch h.kind {
	case kindOpen:
		return ts.open(from, h, f.Body)
	case kindData, kindAbort:
		ts.mu.Lock()
		r := ts.incoming[transfer{from.ID(), h.transfer}]
		ts.mu.Unlock()
		switch {
		case r == nil: // it ended here, and the sender was told
		case h.kind == kindAbort:
			r.fail(fmt.Errorf("sender gave up: %s", f.Body))
		default:
			r.data(h, f.Body)
		}
	default:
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

// Settled is told of a frame with a ticket of Peer.Send that arrived, which leaves room for
// another one, or was lost.
func (ts *Transfers) Settled(ticket uint64, lost bool) {
	if s := ts.sender(ticket); s != nil {
		if lost {
			s.ask.Store(true)
		}
		s.wakeUp()
	}
}

// Forgotten is told that a member's process is over, that it does not know this member, or that
// it has no transport like this one. What was being sent went to a former process: raft sends
// another snapshot when it hears that this one has failed, and nothing else until then. What
// goes to the process that has just answered, now, goes on; 0: none did.
func (ts *Transfers) Forgotten(by fabric.MemberID, now uint64, why error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, s := range ts.outgoing {
		if s.to.ID() == by && (now == 0 || s.incarnation != 0 && s.incarnation != now) {
			s.cancel(why)
		}
	}
}

// open starts to receive a transfer, or says how far it is.
func (ts *Transfers) open(from Peer, h header, body []byte) error {
	key := transfer{from.ID(), h.transfer}
	ts.mu.Lock()
	r := ts.incoming[key]
	for _, f := range ts.finished {
		if f.transfer == key {
			ts.mu.Unlock()
			ts.reply(from, header{kind: kindDone, transfer: h.transfer}, f.failed)
			return nil
		}
	}
	if r != nil {
		ts.mu.Unlock()
		r.rewind()
		return nil
	}
	err := ts.begin(from, h, body)
	ts.mu.Unlock()
	if err != nil {
		ts.reply(from, header{kind: kindDone, transfer: h.transfer}, err.Error())
		return err
	}
	// A sender that thinks it has begun already is to begin again.
	ts.reply(from, header{kind: kindRewind, transfer: h.transfer, total: uint64(ts.cfg.Window)}, "")
	return nil
}

// begin is called with mu held.
func (ts *Transfers) begin(from Peer, h header, body []byte) error {
	switch {
	case ts.closed:
		return fmt.Errorf("member %s is stopping", ts.cfg.Self)
	case !from.Answerable():
		return fmt.Errorf("member %s has no port to %s by which to answer: it waits until it has one", ts.cfg.Self, from.ID())
	case h.offset != 0:
		return fmt.Errorf("member %s does not know this transfer any more: it was restarted", ts.cfg.Self)
	case len(ts.incoming) >= maxIncoming:
		return fmt.Errorf("member %s receives %d snapshots already, its limit: send again later", ts.cfg.Self, maxIncoming)
	}
	r, err := ts.newReceiver(from, h.transfer, h.total, body)
	if err != nil {
		return err
	}
	ts.incoming[r.transfer] = r
	ts.wg.Go(r.run)
	return nil
}

// reply sends what a receiver has to say; if it is lost, the sender asks.
func (ts *Transfers) reply(to Peer, h header, text string) {
	if err := to.Send(frame(h, []byte(text), fabric.LaneControl)); err != nil {
		ts.cfg.Logger.Debug("snapshot: answer was not sent; the sender will ask", zap.Stringer("remote-peer-id", to.ID()), zap.Error(err))
	}
}
