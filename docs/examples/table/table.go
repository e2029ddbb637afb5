package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// A message is either a write or a copy of the whole table for joining members (a state transfer).
// All members deliver messages in the same order.
type message struct {
	// Key and Value are set for a write.
	Key, Value string `json:",omitempty"`
	// View and Table are set for a state transfer to joining members. Table is the content at the
	// start of the view with the number View.
	View  uint64            `json:",omitempty"`
	Table map[string]string `json:",omitempty"`
}

// table is one member's replica.
type table struct {
	group *ordered.Group

	mu            sync.Mutex
	complete      bool // the replica has all data, so it needs no state transfer
	cells         map[string]string
	viewNumber    uint64    // number of the current view
	transferredIn uint64    // members that joined in or before the view with this number have received the table
	buffered      []message // writes delivered in this view while waiting for the state transfer

	latest    fabric.Timestamp   // timestamp of the last applied message
	snapshots []*snapshot        // pending snapshot requests
	interrupt context.CancelFunc // cancels the Receive call in run
}

// A snapshot is a request for the table as of the time at, containing exactly the writes with a
// timestamp up to that time.
type snapshot struct {
	at     fabric.Timestamp
	passed bool                   // Receive has returned all writes that belong in the snapshot
	cells  chan map[string]string // receives the result, or nil if the replica was incomplete; capacity 1
}

func newTable(g *ordered.Group) *table {
	return &table{group: g, cells: map[string]string{}, interrupt: func() {}}
}

// errNotReady is returned while the replica is waiting for a state transfer.
var errNotReady = errors.New("state transfer has not completed; retry or use another member")

// put writes a value. If put succeeds, every member that stays in the group applies the write
// before any later message.
func (t *table) put(ctx context.Context, key, value string) error {
	b, err := json.Marshal(message{Key: key, Value: value})
	if err != nil {
		return err
	}
	for {
		ticket, err := t.group.Send(fabric.ClassAgreed, b)
		switch {
		case err == nil:
			return ticket.Wait(ctx)
		case errors.Is(err, barrier.ErrWedged) || errors.Is(err, barrier.ErrNotMember):
			if err := t.group.WaitReady(ctx); err != nil {
				return err
			}
		default: // for example, too many messages are in flight; the caller may retry
			return err
		}
	}
}

func (t *table) get(key string) (value string, ok bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.complete {
		return "", false, errNotReady
	}
	value, ok = t.cells[key]
	return value, ok, nil
}

// errPast is returned for a snapshot of the past, because the table keeps no history.
var errPast = errors.New("later writes have already been applied; request a time at least one second in the future")

// snapshot waits for a future time and returns the table as of that time. All members return the
// same table for the same time, without exchanging additional messages.
func (t *table) snapshot(ctx context.Context, at time.Time) (map[string]string, error) {
	s := &snapshot{at: fabric.Timestamp{Time: at.UnixNano()}, cells: make(chan map[string]string, 1)}
	t.mu.Lock()
	if s.at.Before(t.latest) {
		t.mu.Unlock()
		return nil, errPast
	}
	t.snapshots = append(t.snapshots, s)
	t.mu.Unlock()

	// Wait until all writes up to the snapshot's time have been delivered. A later write would show
	// that too, but there may never be one.
	err := t.group.WaitDelivered(ctx, s.at)
	t.mu.Lock()
	s.passed = true
	t.interrupt() // run takes the snapshot after it has applied the last received event
	t.mu.Unlock()
	if err != nil {
		return nil, err
	}
	select {
	case cells := <-s.cells:
		if cells == nil {
			return nil, errNotReady
		}
		return cells, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// takeSnapshots answers the pending snapshots for which due returns true. The caller holds mu.
func (t *table) takeSnapshots(due func(*snapshot) bool) {
	t.snapshots = slices.DeleteFunc(t.snapshots, func(s *snapshot) bool {
		switch {
		case !due(s):
			return false
		case t.complete:
			s.cells <- maps.Clone(t.cells)
		default:
			s.cells <- nil
		}
		return true
	})
}

// receive returns the next event, or context.Canceled when a snapshot is due.
func (t *table) receive() (ordered.Event, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	t.mu.Lock()
	t.takeSnapshots(func(s *snapshot) bool { return s.passed })
	t.interrupt = cancel
	t.mu.Unlock()
	return t.group.Receive(ctx)
}

// run applies the group's events until the group is closed.
func (t *table) run() error {
	for {
		e, err := t.receive()
		switch {
		case errors.Is(err, context.Canceled):
			continue
		case err != nil:
		case e.View != nil:
			err = t.applyView(e.View)
		default:
			err = t.applyMessage(e.Timestamp, e.Body)
		}
		if err != nil {
			return err
		}
	}
}

// applyView handles a view change. All members that continue from the previous view have the same
// table. The longest-standing member sends it to the members that have joined.
func (t *table) applyView(in *barrier.Installed) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := in.View
	if !in.Stayed {
		t.complete, t.transferredIn, t.cells = false, 0, map[string]string{}
	}
	t.viewNumber, t.buffered = v.Number, nil
	if !in.Member {
		return nil
	}
	oldest := slices.Min(v.Since)
	if oldest == v.Number { // all members are new, so the table starts empty
		t.complete, t.transferredIn = true, v.Number
		return nil
	}
	donor := v.Members[slices.Index(v.Since, oldest)].Member
	if donor != t.group.Self() || slices.Max(v.Since) <= t.transferredIn {
		return nil
	}
	b, err := json.Marshal(message{View: v.Number, Table: t.cells})
	if err != nil {
		return err
	}
	if _, err := t.group.Send(fabric.ClassAgreed, b); err != nil && !errors.Is(err, barrier.ErrWedged) && !errors.Is(err, barrier.ErrNotMember) {
		return fmt.Errorf("send state transfer: %w", err)
	}
	return nil // If the view changes again, the longest-standing member of the next view sends the table.
}

func (t *table) applyMessage(stamp fabric.Timestamp, body []byte) error {
	var m message
	if err := json.Unmarshal(body, &m); err != nil {
		return fmt.Errorf("decode message: %w", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// Take the snapshots whose time is before this message's timestamp. The field snapshot.passed
	// cannot be used here, because it may be set as soon as Receive returns this message, even if
	// the message belongs in the snapshot.
	t.takeSnapshots(func(s *snapshot) bool { return s.at.Before(stamp) })
	t.latest = stamp
	switch {
	case m.View == 0 && t.complete:
		t.cells[m.Key] = m.Value
	case m.View == 0:
		t.buffered = append(t.buffered, m)
	case m.View != t.viewNumber: // state transfer for an earlier view; a new one will follow
	default:
		t.transferredIn = m.View
		if t.complete {
			return nil
		}
		t.complete = true
		maps.Copy(t.cells, m.Table)
		for _, w := range t.buffered {
			t.cells[w.Key] = w.Value
		}
		t.buffered = nil
	}
	return nil
}
