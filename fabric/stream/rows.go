package stream

import (
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// A rowStore holds the local member's newest row. A connection fetches the row from the store at
// the moment of writing it, so older versions never queue up for a peer.
type rowStore struct {
	p     *Port
	timer *time.Timer // fires when delayed rows must be sent

	mu    sync.Mutex // guards the fields below; last in the lock order
	row   port.OwnRow
	armed bool
}

func (s *rowStore) init(p *Port) {
	s.p = p
	s.timer = time.AfterFunc(time.Hour, s.due)
	s.timer.Stop()
}

func (s *rowStore) published() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.row.Encoded != nil
}

// Publish implements [fabric.Port].
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	if p.closed.Load() {
		return fabric.ErrClosed
	}
	if err := p.rows.put(&row); err != nil {
		return err
	}

	now := p.now()
	peers := *p.peers.Load()
	for _, id := range prompt { // The caller lists the most urgent peer first.
		peers[id].rowChanged(now, true)
	}
	for id, q := range peers {
		if !slices.Contains(prompt, id) {
			q.rowChanged(now, false)
		}
	}
	return nil
}

// WithholdRow implements [fabric.RowWithholder].
func (p *Port) WithholdRow(id fabric.MemberID, on bool) {
	q := (*p.peers.Load())[id]
	if q == nil || !q.withheld.CompareAndSwap(!on, on) {
		return
	}

	c := q.send.Load()
	switch {
	case c == nil:
	case on:
		c.cancelRow()
	case p.rows.published():
		c.rowChanged(p.now(), true)
	}
}

var _ fabric.RowWithholder = (*Port)(nil)

// put validates and stores a new row. It starts the timer that sends the row after RowInterval,
// unless the timer is running.
func (s *rowStore) put(row *fabric.Row) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.row.Replace(s.p.cfg.Self, row); err != nil {
		return err
	}

	if !s.armed {
		s.armed = true
		s.timer.Reset(s.p.cfg.RowInterval)
	}
	return nil
}

// append appends the newest row to dst as a KindRow frame.
func (s *rowStore) append(dst []byte, has fabric.Sections) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fabric.AppendFrame(dst, &fabric.Header{Kind: fabric.KindRow, Has: has}, nil, s.row.Encoded)
}

// due sends the rows that were delayed, once RowInterval has elapsed.
func (s *rowStore) due() {
	s.mu.Lock()
	s.armed = false
	s.mu.Unlock()

	if s.p.closed.Load() {
		return
	}
	now := s.p.now()
	for _, q := range *s.p.peers.Load() {
		if c := q.send.Load(); c != nil {
			c.rowIsDue(now)
		}
	}
}

func (s *rowStore) close() { s.timer.Stop() }

// rowChanged schedules the newly published row for sending to the peer. It does nothing if q is nil
// or WithholdRow has suspended sending rows to the peer.
func (q *peer) rowChanged(now int64, prompt bool) {
	if q == nil || q.withheld.Load() {
		return
	}
	if c := q.send.Load(); c != nil {
		c.rowChanged(now, prompt)
	}
}

// rowChanged schedules the new row for sending on this connection. If prompt is true, it is sent
// immediately.
func (c *sendConn) rowChanged(now int64, prompt bool) {
	c.mu.Lock()
	if prompt {
		c.row = rowDue
	} else if c.row == rowSent {
		c.row = rowLazy
	}
	c.mu.Unlock()

	if prompt {
		c.flush(now)
	}
}

// cancelRow cancels sending the pending row.
func (c *sendConn) cancelRow() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.row = rowSent
}

func (c *sendConn) rowIsDue(now int64) {
	c.mu.Lock()
	if c.row == rowLazy {
		c.row = rowDue
	}
	c.mu.Unlock()
	c.flush(now)
}

// takeRow appends the newest row to k. c.mu must be held.
func (c *sendConn) takeRow(k *chunk) {
	k.b = c.p.rows.append(k.b, c.session.requiredSections())
	c.row = rowSent
	c.rowsSent++
	c.q.stats.RowsSent.Add(1)
}
