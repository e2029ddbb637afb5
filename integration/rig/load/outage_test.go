package load

import (
	"context"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/task"
)

func at(ms int) time.Time { return time.Unix(100, 0).Add(time.Duration(ms) * time.Millisecond) }

func TestFailoverEndsAtEarliestWriteAcknowledgedInNewTerm(t *testing.T) {
	f := NewFirstWrite(at(0), 7)
	for _, r := range []Result{
		{Begun: at(-1), Done: at(5), Term: 8}, // begun before the fault
		{Begun: at(1), Done: at(2), Term: 7},  // acknowledged by the old leader
		{Begun: at(1), Done: at(2), Term: 8, Err: context.DeadlineExceeded},
	} {
		f.Observe(r)
		if _, ok := f.Took(); ok {
			t.Fatalf("write %+v was wrongly counted as the first write after the failover", r)
		}
	}

	f.Observe(Result{Begun: at(1), Done: at(9), Term: 8})
	f.Observe(Result{Begun: at(2), Done: at(8), Term: 8}) // reported later, acknowledged earlier
	f.Observe(Result{Begun: at(3), Done: at(20), Term: 9})
	if took, ok := f.Took(); !ok || took != 8*time.Millisecond {
		t.Errorf("Took() = %v, %v, want 8ms", took, ok)
	}
	select {
	case <-f.found:
	default:
		t.Error("the found channel was not closed")
	}
}

func TestLongestGapBetweenWritesIsTracked(t *testing.T) {
	g := NewGaps(at(0))
	for _, ms := range []int{-500, 10, 50, 40, 60} { // the write at 40 ms is reported out of order
		g.Observe(Result{Done: at(ms)})
	}
	if got := g.Longest(at(70)); got != 40*time.Millisecond {
		t.Errorf("longest gap = %v, want 40ms", got)
	}

	g.Observe(Result{Done: at(100), Err: context.DeadlineExceeded})
	if got := g.Longest(at(200)); got != 140*time.Millisecond {
		t.Errorf("longest gap including the end = %v, want 140ms", got)
	}
}

func TestWaitsEndOnCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	task.Sleep(ctx, time.Hour)
	NewFirstWrite(at(0), 1).Await(ctx, time.Hour)
}
