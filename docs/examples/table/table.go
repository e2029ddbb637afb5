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

// message is what members send each other, in the order of all.
type message struct {
	// A write.
	Key, Value string `json:",omitempty"`
	// The table as it was when the view with this number began, for the members
	// that are new in it.
	View  uint64            `json:",omitempty"`
	Table map[string]string `json:",omitempty"`
}

// table is one member's copy.
type table struct {
	group *ordered.Group

	mu            sync.Mutex
	complete      bool // the copy has all that was written
	cells         map[string]string
	viewNumber    uint64    // of the view
	transferredIn uint64    // lives that are members since that view have the table
	buffered      []message // what was written in the view, while the copy is not whole

	latest    fabric.Timestamp   // of what was applied
	snapshots []*snapshot        // that wait for their instant
	interrupt context.CancelFunc // ends run's Receive
}

// snapshot is the table at an instant: with all writes that are stamped up to it, and no others.
type snapshot struct {
	at     fabric.Timestamp
	passed bool                   // Receive has returned all of those writes
	cells  chan map[string]string // holds one; nil: the copy was not whole
}

func newTable(g *ordered.Group) *table {
	return &table{group: g, cells: map[string]string{}, interrupt: func() {}}
}

// errNotReady: the copy is not whole yet.
var errNotReady = errors.New("this member has not got the table yet: ask another one, or again")

// put writes; when it returns without an error, every member that stays in the
// group has the write, or will have it before what follows.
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
		default: // the window is full, say: the caller may try again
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

// errPast: the table keeps no history.
var errPast = errors.New("later writes are in the table already: name an instant that is a second or more away")

// snapshot returns the table at an instant that is to come. All members that are asked for the same one return the same table,
// and send no message for it.
func (t *table) snapshot(ctx context.Context, at time.Time) (map[string]string, error) {
	s := &snapshot{at: fabric.Timestamp{Time: at.UnixNano()}, cells: make(chan map[string]string, 1)}
	t.mu.Lock()
	if s.at.Before(t.latest) {
		t.mu.Unlock()
		return nil, errPast
	}
	t.snapshots = append(t.snapshots, s)
	t.mu.Unlock()

	// A later write has it taken, too. But there may be none.
	err := t.group.WaitDelivered(ctx, s.at)
	t.mu.Lock()
	s.passed = true
	t.interrupt() // run takes it, when it has applied what it received last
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

// receive returns the next event, or context.Canceled when a snapshot is to be taken.
func (t *table) receive() (ordered.Event, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	t.mu.Lock()
	t.takeSnapshots(func(s *snapshot) bool { return s.passed })
	t.interrupt = cancel
	t.mu.Unlock()
	return t.group.Receive(ctx)
}

// run applies what the group delivers, until it is closed.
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

// applyView begins a view. Whoever stays has the same table as all others that stay; who
// is new gets it from the member that has been there for longest.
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
	if oldest == v.Number { // all are new: there is no table yet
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
		return fmt.Errorf("send the table to those that are new: %w", err)
	}
	return nil // if the view changes again, the next one's donor does it
}

func (t *table) applyMessage(stamp fabric.Timestamp, body []byte) error {
	var m message
	if err := json.Unmarshal(body, &m); err != nil {
		return fmt.Errorf("a message that this program did not write: %w", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// A snapshot may be marked as passed as soon as Receive returns this message, which can still
	// belong in it. Only the timestamp decides here.
	t.takeSnapshots(func(s *snapshot) bool { return s.at.Before(stamp) })
	t.latest = stamp
	switch {
	case m.View == 0 && t.complete:
		t.cells[m.Key] = m.Value
	case m.View == 0:
		t.buffered = append(t.buffered, m)
	case m.View != t.viewNumber: // of an older view's beginning: it is sent again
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
