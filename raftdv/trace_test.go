package raftdv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

// startOrderedCluster returns when all three members belong to a view.
func startOrderedCluster(t *testing.T) *testCluster {
	c := startCluster(t, 3, Config{OrderedDelivery: true})
	for _, m := range c.members {
		poll.Until(t, "the view has all members", func() bool { return len(m.State().Order.Members) == 3 })
	}
	return c
}

// lastView returns the entries of a node's last view, without the fields that are local to the node.
func lastView(t *testing.T, n *Node, opts status.TraceOptions) (entries []status.TraceEntry) {
	t.Helper()
	for e, err := range n.Trace(t.Context(), opts) {
		must(t, err)
		if e.Kind == status.TraceView {
			entries = nil
		}

		e.Number = 0
		e.Time = time.Time{}
		entries = append(entries, e)
	}
	return entries
}

// traceError reads a trace to its end, and returns its error.
func traceError(trace iter.Seq2[status.TraceEntry, error]) (err error) {
	for _, err = range trace {
	}
	return err
}

func TestTraceShowsTheSameLeadershipTransferAtAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startOrderedCluster(t)
		c.write(1, "before")
		c.waitApplied("before")

		old := c.members[1].Status().Lead
		successor := old%3 + 1
		c.members[old].TransferLeadership(t.Context(), old, successor)
		poll.Until(t, "the successor leads", func() bool { return c.members[old].Status().Lead == successor })
		c.write(successor, "after")
		time.Sleep(time.Second) // Followers learn from a heartbeat that everyone has the last frame.

		all := lastView(t, c.members[1].Node, status.TraceOptions{})
		for id, m := range c.members {
			if got := lastView(t, m.Node, status.TraceOptions{}); !reflect.DeepEqual(got, all) {
				t.Errorf("member %d has the trace %+v, but member 1 has %+v", id, got, all)
			}
		}

		var got []string
		for _, e := range lastView(t, c.members[1].Node, status.TraceOptions{Elections: true}) {
			got = append(got, fmt.Sprintf("%s from %d", e.Type, e.From))
		}
		want := []string{
			fmt.Sprint("MsgApp from ", old),
			fmt.Sprint("MsgTimeoutNow from ", old),
			fmt.Sprint("MsgVote from ", successor),
			fmt.Sprint("MsgVote from ", successor),
			fmt.Sprint("MsgApp from ", successor),
		}
		if !slices.Equal(got[max(0, len(got)-len(want)):], want) {
			t.Errorf("the elections are %q, want them to end with %q", got, want)
		}
	})
}

func TestBlockedReaderDelaysNoWriteAndThenGetsTheNewEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startOrderedCluster(t)
		m := c.members[1]
		ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
		defer cancel()

		var number uint64
		for e, err := range m.Trace(ctx, status.TraceOptions{Follow: true}) {
			must(t, err)
			number++
			if e.Number != number {
				t.Fatalf("got entry %d, want %d", e.Number, number)
			}

			if number == 1 {
				c.write(1, "while the reader is blocked")
			}
			if e.Type == "MsgApp" && e.Index+e.Count >= m.appliedIndex() {
				return
			}
		}
		t.Error("the trace has ended without the write")
	})
}

func TestTraceWithoutFollowEndsAlthoughWritesContinue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startOrderedCluster(t)
		c.write(1, "first")
		time.Sleep(time.Second)
		kept := c.members[1].appliedIndex()

		for e, err := range c.members[1].Trace(t.Context(), status.TraceOptions{}) {
			must(t, err)
			if e.Type == "MsgApp" && e.Index+e.Count > kept {
				t.Fatalf("got %+v, which is newer than the call", e)
			}
			c.write(1, fmt.Sprint("after entry ", e.Number))
		}
	})
}

func TestTraceEndsWithItsContextOrTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startOrderedCluster(t).members[1]
		n := m.Node
		follow := status.TraceOptions{Follow: true}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := traceError(n.Trace(ctx, follow)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the trace ended with %v, want the error of its context", err)
		}

		ended := make(chan error)
		go func() { ended <- traceError(n.Trace(t.Context(), follow)) }()
		synctest.Wait()
		m.stop()
		if err := <-ended; !errors.Is(err, raft.ErrStopped) {
			t.Errorf("the trace ended with %v, want ErrStopped", err)
		}
		if err := traceError(n.Trace(t.Context(), status.TraceOptions{})); !errors.Is(err, raft.ErrStopped) {
			t.Errorf("the trace of a stopped node ended with %v, want ErrStopped", err)
		}
	})
}

func TestTraceFailsWithoutOrderedDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startCluster(t, 1, Config{}).members[1]
		if err := traceError(m.Trace(t.Context(), status.TraceOptions{})); !errors.Is(err, ErrNotOrdered) {
			t.Errorf("the trace ended with %v, want ErrNotOrdered", err)
		}
	})
}
