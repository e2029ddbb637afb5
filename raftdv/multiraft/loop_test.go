package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
)

// startGroup starts three hosts with one group, which host 1 leads and which has applied the value a.
func startGroup(t *testing.T) map[uint64]*member {
	c := newCluster(t, 3, nil)
	addEverywhere(c, 1)
	c[1].lead(0)
	c[1].proposeAll(1, "a")
	for _, m := range c {
		m.awaitAll(1, "a")
	}
	return c
}

func TestEntryIsAcknowledgedOnlyAfterAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startGroup(t)
		before, err := c[1].Status(0)
		must(t, err)
		defer c[2].holdDisk()()
		defer c[3].holdDisk()()

		c[1].proposeAll(1, "b")
		time.Sleep(100 * time.Millisecond)

		after, err := c[1].Status(0)
		must(t, err)
		if after.GetCommit() != before.GetCommit() {
			t.Errorf("index %d was committed although no follower has stored it", after.GetCommit())
		}
	})
}

// The read stays pending until the program's disk is free.
func TestReadIndexDoesNotKeepTheCallersBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startGroup(t)
		release := c[2].holdDisk()
		buffer := []byte("read")
		must(t, c[2].ReadIndex(t.Context(), 0, buffer))
		copy(buffer, "next")
		release()

		var got string
		poll.Until(t, "the read is answered", func() bool {
			return c[2].inspect(0, func(r *replica) bool {
				for _, s := range r.reads {
					got = string(s.RequestCtx)
				}
				return len(r.reads) > 0
			})
		})
		if got != "read" {
			t.Errorf("RequestCtx = %q, want what the buffer held during the call", got)
		}
	})
}

// Without the report of a loss, raft would wait for acknowledgments of entries that never arrived.
func TestLoopLearnsWhetherAFrameWasAcknowledgedOrLost(t *testing.T) {
	var in inbox
	in.init()
	n := hostNetwork{inbox: &in}
	n.Resolve([]fabric.Resolution{
		{To: 2, Ticket: wire.MultiraftTickets.Ticket(1)},
		{To: 2, Ticket: wire.MultiraftTickets.Ticket(2), Err: fabric.ErrLinkDown},
	})

	var r round
	in.take(&r)
	acked := event{kind: eventAcked, peer: 2, ticket: 1}
	lost := event{kind: eventLost, peer: 2, ticket: 2}
	if len(r.events) != 2 || r.events[0] != acked || r.events[1] != lost {
		t.Errorf("events = %+v, want %+v and %+v", r.events, acked, lost)
	}
}
