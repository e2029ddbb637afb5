package stream

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
	"github.com/raftdv/dv/internal/base/chans"
)

// A peer holds the state for one remote member that outlives individual connections.
type peer struct {
	p        *Port
	id       fabric.MemberID
	send     atomic.Pointer[sendConn] // writers must hold mu
	lastRead atomic.Int64             // when data last arrived on a receiving connection, or 0
	stats    port.Counters
	// withheld is set while WithholdRow suspends sending the row to the peer.
	withheld atomic.Bool

	// callLock is a semaphore that serializes the calls to Deliver, Gap, Row and Link for this
	// peer. It is acquired by sending to the channel.
	callLock chan struct{}
	rx       rxState // guarded by callLock
	// successor is the peer that was added with the same ID after this peer was removed. To keep
	// handler calls for that ID serialized, the successor's callLock stays held until the last
	// handler call for this peer has returned. The field is guarded by Port.mu.
	successor *peer

	mu          sync.Mutex // guards the fields below
	removed     bool
	stalled     bool   // new sending connections are on trial; see stall.go
	incarnation uint64 // newest incarnation seen
	recv        *recvConn
	epoch       uint64               // generation of the outgoing frame numbering; see preface.epoch
	next        [fabric.Lanes]uint64 // next sequence numbers while no sending connection is attached
	sent        [fabric.Lanes]uint64 // frames accepted on earlier connections
	packets     packetCounts         // as of the last call of Stats
	events      []fabric.LinkState   // link events not yet reported, at most maxEvents
	notifying   bool                 // notifyLoop is running
}

// rxState is the receiver's state of the link from a peer.
type rxState struct {
	incarnation uint64
	epoch       uint64
	expected    [fabric.Lanes]uint64
	row         fabric.Row // the newest row delivered, without its sections
}

func newPeer(p *Port, id fabric.MemberID) *peer {
	q := &peer{p: p, id: id, callLock: make(chan struct{}, 1)}
	q.restartLink()
	return q
}

// restartLink restarts the sequence numbers of outgoing frames at 1. It also picks a new epoch
// number, which announces the restart to the receiver.
func (q *peer) restartLink() {
	q.epoch = q.p.epochs.Add(1)
	for l := range q.next {
		q.next[l] = 1
	}
}

// admit checks the incarnation of a new connection. A newer incarnation closes the connections of
// the previous incarnation. q.mu must be held.
func (q *peer) admit(s *Session) error {
	switch {
	case q.p.closed.Load():
		return fabric.ErrClosed
	case q.removed:
		return fabric.ErrUnknownPeer
	case s.PeerIncarnation == 0:
		return fmt.Errorf("%w: peer %s has invalid incarnation 0", ErrStaleIncarnation, q.id)
	case s.PeerIncarnation < q.incarnation:
		return fmt.Errorf("%w: peer %s is at incarnation %d, but the connection has %d",
			ErrStaleIncarnation, q.id, q.incarnation, s.PeerIncarnation)
	case s.PeerIncarnation == q.incarnation:
		return nil
	}

	// Frames that were queued for the old incarnation must not reach the new one, and the numbering
	// starts again.
	if q.incarnation != 0 {
		q.dropSend(ErrRestarted)
		q.dropReceive(ErrRestarted)
		q.restartLink()
	}
	q.incarnation = s.PeerIncarnation
	return nil
}

// dropSend closes the sending connection, if there is one. q.mu must be held.
func (q *peer) dropSend(why error) {
	if c := q.send.Load(); c != nil {
		c.shutdown(why)
		q.removeSend(c, &ConnError{Peer: q.id, Direction: Sending, Err: why})
	}
}

// dropReceive closes the receiving connection, if there is one. q.mu must be held.
func (q *peer) dropReceive(why error) {
	if q.recv != nil {
		q.recv.shutdown(why)
		q.recv = nil
	}
}

// removeSend forgets the sending connection c and reports the link as down. q.mu must be held.
func (q *peer) removeSend(c *sendConn, why error) {
	q.saveSequences(c)
	q.send.Store(nil)
	if !q.p.closed.Load() {
		q.notify(fabric.LinkState{Incarnation: q.incarnation, Err: why})
	}
}

// saveSequences saves the sequence numbers of a closed connection for the next connection. q.mu
// must be held.
func (q *peer) saveSequences(c *sendConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for l := range c.lanes {
		q.next[l] = c.lanes[l].next
		q.sent[l] += c.lanes[l].next - c.lanes[l].first
	}
}

// detachSend removes the failed connection c and reports the link as down, unless c has already
// been replaced.
func (q *peer) detachSend(c *sendConn) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.send.Load() == c {
		q.noteFailure(c.failed)
		q.removeSend(c, c.failed)
	}
}

func (q *peer) attachSend(s Session, conn net.Conn, buffered []byte) (done <-chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if err := q.admit(&s); err != nil {
		return nil, err
	}

	// Replacing a connection does not take the link down, unless that connection has just stalled.
	if old := q.send.Load(); old != nil {
		old.shutdown(ErrReplaced)
		q.noteFailure(old.failed)
		if q.stalled {
			q.removeSend(old, old.failed)
		} else {
			q.saveSequences(old)
		}
	}

	c := newSendConn(q, s, conn, q.next)
	c.lossRate = newLossMeter(conn, s.Socket)
	c.onTrial.Store(q.stalled)
	q.send.Store(c)
	q.p.wg.Go(c.writeLoop)
	q.p.wg.Go(func() { c.readAcks(buffered) })

	// A new connection has c.writing set. Pass that right to the writer, which sends the preface.
	c.wake <- struct{}{}
	if !q.stalled {
		q.notify(fabric.LinkState{Up: true, Incarnation: q.incarnation})
	}
	chans.Signal(q.p.attached)
	return c.done, nil
}

func (q *peer) attachReceive(s Session, conn net.Conn, buffered []byte) (done <-chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if err := q.admit(&s); err != nil {
		return nil, err
	}
	q.dropReceive(ErrReplaced)

	c := newRecvConn(q, s, conn, buffered)
	c.lossRate = newLossMeter(conn, s.Socket)
	q.recv = c
	q.p.wg.Go(c.readLoop)
	q.p.wg.Go(c.ackLoop)
	chans.Signal(q.p.attached)
	return c.done, nil
}

func (q *peer) detachReceive(c *recvConn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.recv == c {
		q.recv = nil
	}
}

// close closes both connections permanently. It is called by RemovePeer and Close.
func (q *peer) close(why error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.removed = true
	q.dropSend(why)
	q.dropReceive(why)

	if !q.p.closed.Load() {
		// Start notifyLoop even if no events are queued, because it also finishes removing the
		// peer.
		q.startNotifier()
	}
}

// maxEvents is the maximum number of queued link events, which is one down event and one up event.
const maxEvents = 2

// notify queues a link event for the handler. To bound the queue, it merges unreported events, but
// the handler still learns that the link was down in between. q.mu must be held.
func (q *peer) notify(s fabric.LinkState) {
	switch n := len(q.events); {
	case n > 0 && q.events[n-1].Up == s.Up:
		q.events[n-1] = s
	case n == maxEvents:
		copy(q.events, q.events[1:])
		q.events[n-1] = s
	default:
		q.events = append(q.events, s)
	}
	q.startNotifier()
}

// startNotifier starts notifyLoop unless it is running. q.mu must be held.
func (q *peer) startNotifier() {
	if !q.notifying {
		q.notifying = true
		q.p.wg.Go(q.notifyLoop)
	}
}

// notifyLoop calls Handler.Link for each queued event. If the peer was removed, notifyLoop then
// calls finishRemoval. That is safe because the peer's connections are closed and will not deliver
// anything more.
func (q *peer) notifyLoop() {
	for {
		select {
		case q.callLock <- struct{}{}:
		case <-q.p.stop:
			return
		}

		q.mu.Lock()
		if len(q.events) == 0 || q.p.closed.Load() {
			q.notifying = false
			removed := q.removed
			q.mu.Unlock()
			<-q.callLock
			if removed {
				q.p.finishRemoval(q)
			}
			return
		}

		s := q.events[0]
		q.events = q.events[:copy(q.events, q.events[1:])]
		q.mu.Unlock()

		q.p.h.Link(q.id, s)
		<-q.callLock
	}
}
