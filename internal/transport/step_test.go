package transport

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network/reach"
)

// When the queue overflows, it drops the oldest messages.
func TestQueueOfDelayedRaftMessagesDropsOldestWhenFull(t *testing.T) {
	var q releaseQueue
	q.init()
	for i := range maxReleaseQueue + 10 {
		q.add([]engine.ToRaft{{Message: &raftpb.Message{Term: new(uint64(i))}}}, 0)
	}
	if n := len(q.items); n != maxReleaseQueue {
		t.Fatalf("queue length = %d, want the limit", n)
	}
	if first, last := q.items[0].GetTerm(), q.items[maxReleaseQueue-1].GetTerm(); first != 10 || last != maxReleaseQueue+9 {
		t.Errorf("the queue holds terms %d to %d, want the newest", first, last)
	}
	if _, lost := q.next(); lost != 10 {
		t.Errorf("lost = %d, want 10", lost)
	}
	if _, lost := q.next(); lost != 0 {
		t.Errorf("lost = %d on the second call, want 0", lost)
	}
}

// The drained channel is closed only after the last dequeued message has been passed to raft.
func TestQueueOfDelayedRaftMessagesSignalsWhenDrained(t *testing.T) {
	var q releaseQueue
	q.init()
	if q.whenDrained() != nil {
		t.Fatal("an empty queue returned a channel to wait on")
	}
	q.add([]engine.ToRaft{{}, {Campaign: true}}, 0)
	drained := q.whenDrained()
	done := func() bool {
		select {
		case <-drained:
			return true
		default:
			return false
		}
	}
	first, _ := q.next()
	if len(first) != 2 {
		t.Fatalf("next() returned %d messages, want 2", len(first))
	}
	if first[0].Campaign || !first[1].Campaign {
		t.Fatalf("the messages have Campaign = %v and %v, want false and true", first[0].Campaign, first[1].Campaign)
	}
	if done() {
		t.Fatal("the queue signaled that it was drained while its messages were still being processed")
	}
	q.add([]engine.ToRaft{{}}, 0)
	if items, _ := q.next(); len(items) != 1 || done() {
		t.Fatalf("unexpected queue state: items = %+v, drained = %v", items, done())
	}
	if items, _ := q.next(); len(items) != 0 || !done() || q.whenDrained() != nil {
		t.Errorf("unexpected queue state: items = %+v, drained = %v, must wait = %v", items, done(), q.whenDrained() != nil)
	}
}

// CatchUp does not wait at a sole voter, because no other leader exists that could replace its log.
func TestCatchUpDoesNotWaitAtSoleVoter(t *testing.T) {
	voters := func(ids ...fabric.MemberID) func() Members {
		return func() Members { return Members{Voters: ids, Learners: []fabric.MemberID{9}} }
	}
	for name, c := range map[string]struct {
		members func() Members
		passes  bool
	}{
		"no Members function": {nil, true}, "sole voter": {voters(1), true},
		"one of two voters": {voters(1, 2), false}, "learner": {voters(2), false}, "membership unknown": {voters(), false},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: Config{Members: c.members}})[0]
			wait := poll.Timeout
			if !c.passes {
				wait = 100 * time.Millisecond
			}
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			defer cancel()
			if n.dv.CatchUp(ctx); (ctx.Err() == nil) != c.passes {
				t.Errorf("CatchUp returned before the deadline = %v, want %v", !c.passes, c.passes)
			}
		})
	}
	peertest.RunVirtual(t, "stopped", func(t *testing.T) {
		n := startNodes(t, nodeOptions{config: Config{Members: voters(1, 2)}})[0]
		done := make(chan struct{})
		go func() { defer close(done); n.dv.CatchUp(context.Background()) }()
		n.stop()
		select {
		case <-done:
		case <-time.After(poll.Timeout):
			t.Error("CatchUp did not return after Stop")
		}
	})
}

// After the process has stalled, proposals wait briefly, but no longer than their context allows.
func TestCatchUpWaitsAfterProcessStall(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := bareTransport(t, Config{Members: votersOf(1, 2)}, newIdlePort(), 2)
		g := &tr.driver
		wait := func(ctx context.Context) (lives bool, took time.Duration) {
			begin := time.Now()
			return g.waitAfterStall(ctx, g.mu.Lock), time.Since(begin)
		}
		if lives, took := wait(t.Context()); !lives || took != 0 {
			t.Errorf("waited %v without a stall, want 0", took)
		}
		tr.membership.refresh()
		// The timer loop is not running, so the engine concludes that the process was stalled for
		// this minute.
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if lives, took := wait(ctx); lives || took != time.Millisecond {
			t.Errorf("wait with an expiring context = %v after %v, want false after 1ms", lives, took)
		}
		if lives, took := wait(t.Context()); !lives || took == 0 || took > reach.SuspectAfter {
			t.Errorf("waited %v after a stall, want up to SuspectAfter", took)
		}
	})
}

// An overloaded member has thousands of writes in the queue for the driver's lock.
func TestOnlyAnAttemptItselfQueuesBehindOtherWrites(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := bareTransport(t, Config{Members: votersOf(1, 2)}, newIdlePort(), 2)
		d := &tr.driver
		d.waitAfterStall(t.Context(), d.lockForWrite)

		d.writers.Lock()
		defer d.writers.Unlock()
		d.waitAfterStall(t.Context(), func() { t.Fatal("each write asks the engine about stalls") })

		// These calls would block if they joined the queue.
		tr.stepper.discardAttempt(new(raftpb.Message))
		tr.CanConfirmLeader()
	})
}

// starvation is long enough to count as a stall of the process.
const starvation = 10 * reach.SuspectAfter

// starvedRaft counts the messages that it receives, and stalls after each.
type starvedRaft struct {
	Raft
	received atomic.Int64
}

func (r *starvedRaft) Process(context.Context, *raftpb.Message) error {
	r.received.Add(1)
	time.Sleep(starvation)
	return nil
}

func TestQueuedProposalsShareOneWaitAfterProcessStall(t *testing.T) {
	const proposals = 20
	peertest.Virtual(t, func(t *testing.T) {
		tr := bareTransport(t, Config{Members: votersOf(1, 2)}, newIdlePort(), 2)
		var raft starvedRaft
		tr.raft = &raft
		tr.membership.refresh()
		time.Sleep(time.Minute)

		p := tr.peers.get(2)
		p.ctx = t.Context()
		for range proposals {
			p.proposals <- &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(2))}
		}
		tr.wg.Go(func() { tr.stepper.runProposals(p) })

		time.Sleep(proposals * starvation)
		if got := raft.received.Load(); got != proposals {
			t.Errorf("raft received %d of %d proposals in the time that it needs for them", got, proposals)
		}
	})
}
