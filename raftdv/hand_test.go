package raftdv

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
)

// What raft does not take in time is bounded; the newest stays.
func TestHandQueueIsBounded(t *testing.T) {
	var q handQueue
	q.init()
	for i := range maxHandQueue + 10 {
		q.add([]engine.ToRaft{{Message: &raftpb.Message{Term: new(uint64(i))}}}, 0)
	}
	if n := len(q.items); n != maxHandQueue {
		t.Fatalf("%d messages wait", n)
	}
	if first, last := q.items[0].GetTerm(), q.items[maxHandQueue-1].GetTerm(); first != 10 || last != maxHandQueue+9 {
		t.Errorf("terms %d to %d are left", first, last)
	}
	if _, lost := q.next(); lost != 10 {
		t.Errorf("%d are told as lost", lost)
	}
	if _, lost := q.next(); lost != 0 {
		t.Errorf("%d are told as lost once more", lost)
	}
}

// Who waits for the queue goes on when the last one taken from it is handed over,
// and not before.
func TestHandQueueIsDrained(t *testing.T) {
	var q handQueue
	q.init()
	if q.empty() != nil {
		t.Fatal("an empty queue is waited for")
	}
	q.add([]engine.ToRaft{{}, {Campaign: true}}, 0)
	drained := q.empty()
	done := func() bool {
		select {
		case <-drained:
			return true
		default:
			return false
		}
	}
	if items, _ := q.next(); len(items) != 2 || items[0].Campaign || !items[1].Campaign || done() {
		t.Fatalf("%+v, drained: %v", items, done())
	}
	q.add([]engine.ToRaft{{}}, 0)
	if items, _ := q.next(); len(items) != 1 || done() {
		t.Fatalf("%+v, drained: %v", items, done())
	}
	if items, _ := q.next(); len(items) != 0 || !done() || q.empty() != nil {
		t.Errorf("%+v, drained: %v, waited for: %v", items, done(), q.empty() != nil)
	}
}

// Who votes alone waits for nobody: there is no leader whose appends it could accept.
func TestCatchUpAlone(t *testing.T) {
	voters := func(ids ...fabric.MemberID) func() Members {
		return func() Members { return Members{Voters: ids, Learners: []fabric.MemberID{9}} }
	}
	for name, c := range map[string]struct {
		members func() Members
		passes  bool
	}{
		"nobody says who votes": {nil, true}, "the only voter": {voters(1), true},
		"one of two": {voters(1, 2), false}, "a learner": {voters(2), false}, "not known yet": {voters(), false},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: Config{Members: c.members}})[0]
			wait := patience
			if !c.passes {
				wait = 100 * time.Millisecond
			}
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			defer cancel()
			if n.dv.CatchUp(ctx); (ctx.Err() == nil) != c.passes {
				t.Errorf("it passes: %v, want %v", !c.passes, c.passes)
			}
		})
	}
	n := startNodes(t, nodeOptions{config: Config{Members: voters(1, 2)}})[0]
	done := make(chan struct{})
	go func() { defer close(done); n.dv.CatchUp(context.Background()) }()
	n.stop()
	select {
	case <-done:
	case <-time.After(patience):
		t.Error("a transport that has ended holds back a proposal")
	}
}

// TestCatchUpAfterStandstill: proposals wait after this process stood still, and no longer than whoever makes them.
func TestCatchUpAfterStandstill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := bareTransport(t, Config{Members: votersOf(1, 2)}, newIdlePort(), 2)
		g := &tr.driver
		wait := func(ctx context.Context) (lives bool, took time.Duration) {
			begin := time.Now()
			return g.catchUp(ctx), time.Since(begin)
		}
		if lives, took := wait(t.Context()); !lives || took != 0 {
			t.Errorf("who did not stand still waits for %v", took)
		}
		g.refresh()
		time.Sleep(time.Minute) // and nobody lets time pass for the engine
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if lives, took := wait(ctx); lives || took != time.Millisecond {
			t.Errorf("a wait that was given up counts: %v, after %v", lives, took)
		}
		if lives, took := wait(t.Context()); !lives || took == 0 || took > engine.SuspectAfter {
			t.Errorf("a proposal waits for %v", took)
		}
	})
}
