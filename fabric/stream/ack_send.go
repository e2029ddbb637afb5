package stream

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

// An acker writes the acks and keep-alive echoes of one receiving connection.
type acker struct {
	c          *recvConn
	timer      *time.Timer
	writeStart atomic.Int64 // when the write in progress began, or 0

	mu         sync.Mutex // guards the fields below
	ready      ack        // newest state that may be acknowledged
	sent       ack        // state in the last ack
	threshold  [fabric.Lanes]lanePreface
	armed      bool   // the timer will fire within ackDelay
	last       int64  // when the last write began
	updatedAt  int64  // when ready last changed
	due        bool   // an ack needs to be written
	echoNumber uint64 // number of the keep-alive to echo, or 0
	writing    bool   // a goroutine is writing and continues while due is set
	failed     bool

	frame fabric.Header // frame, body and out belong to the goroutine that set writing.
	body  []byte
	out   []byte
}

func (a *acker) init(c *recvConn) {
	a.c = c
	a.timer = time.NewTimer(c.p.cfg.KeepAlive)
	a.frame.Has = c.session.requiredSections()
}

// open sets the amounts of unacknowledged data that trigger an immediate ack. It derives them from
// the limits that the sender announced in its preface, so that the sender never has to wait for a
// delayed ack.
func (a *acker) open(o *preface) {
	a.mu.Lock()
	defer a.mu.Unlock()

	every := uint64(ackEvery)
	if a.c.p.cfg.Bulk {
		every = bulkAckEvery
	}
	for l := range o.lane {
		a.threshold[l] = lanePreface{
			window: min(every, max(1, o.lane[l].window/4)),
			frames: max(1, o.lane[l].frames/8),
		}
		a.sent.lane[l].next = o.lane[l].next
	}
}

// update records the state to acknowledge. It writes an ack immediately if the sender may be close
// to its limits, or if the connection has been quiet, and otherwise after ackDelay.
func (a *acker) update(ready *ack) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.ready == *ready {
		return
	}
	a.ready = *ready

	// A lone frame would gain nothing from a delay, whose end wakes both members once more.
	now := a.c.p.now()
	lone := now-a.updatedAt > int64(quietAfter)
	a.updatedAt = now

	urgent := lone || ready.rows-a.sent.rows >= rowAckEvery
	for l := range a.threshold {
		got := &ready.lane[l]
		sent := &a.sent.lane[l]
		every := &a.threshold[l]
		if got.bytes-sent.bytes >= every.window || got.next-sent.next >= every.frames {
			urgent = true
		}
	}

	switch {
	case urgent:
		a.write()
	case !a.armed:
		a.armed = true
		a.timer.Reset(ackDelay)
	}
}

// echo sends a keep-alive back to the sender.
func (a *acker) echo(number uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.echoNumber = number
	a.write()
}

// write writes acks until none is due, or leaves that to a goroutine that is already writing. a.mu
// must be held, and is released during each write.
func (a *acker) write() {
	a.due = true
	if a.writing {
		return
	}

	a.writing = true
	for a.due && !a.failed {
		a.encode()
		a.mu.Unlock()

		a.writeStart.Store(a.c.p.now())
		n, err := a.c.conn.Write(a.out)
		a.writeStart.Store(0)
		a.c.q.stats.BytesSent.Add(uint64(n))
		if err != nil {
			a.c.fail(err)
		}

		a.mu.Lock()
		a.failed = err != nil
	}
	a.writing = false
}

// encode encodes the pending ack and keep-alive echo into a.out. a.mu must be held.
func (a *acker) encode() {
	a.due = false
	a.sent = a.ready
	a.last = a.c.p.now()

	a.frame.Kind = fabric.KindAck
	a.body = a.ready.append(a.body[:0])
	a.out = fabric.AppendFrame(a.out[:0], &a.frame, nil, a.body)

	if a.echoNumber != 0 {
		a.frame.Kind = fabric.KindKeepalive
		a.body = binary.LittleEndian.AppendUint64(a.body[:0], a.echoNumber)
		a.body = binary.LittleEndian.AppendUint64(a.body, uint64(time.Now().UnixMicro()))
		a.out = fabric.AppendFrame(a.out, &a.frame, nil, a.body)
		a.echoNumber = 0
	}
}

// ackLoop writes delayed acks. It also writes periodic acks while the reader is blocked in the
// handler.
func (c *recvConn) ackLoop() {
	defer close(c.ackDone)
	defer c.acks.timer.Stop()
	for chans.AwaitUnless(c.stop, c.acks.timer.C) {
		c.acks.onTimer()
	}
}

func (a *acker) onTimer() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.armed = false
	if a.sent != a.ready || a.keepAliveDue(a.c.p.now()) {
		a.write()
	}
}

// keepAliveDue reports whether an ack must be written to keep the sender from reaching IdleTimeout.
// Such an ack is needed only while the reader goroutine is blocked and cannot echo keep-alives.
// a.mu must be held.
func (a *acker) keepAliveDue(now int64) bool {
	return now-a.last > int64(a.c.p.cfg.IdleTimeout)/2
}

// tick triggers an ack if the connection has been silent for too long, which happens when the
// reader is blocked in the handler.
func (a *acker) tick(now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.armed && !a.writing && a.keepAliveDue(now) {
		a.armed = true
		a.timer.Reset(0)
	}
}
