package transport

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/orderlog"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/order/viewchange"
	"github.com/raftdv/dv/raftdv/status"
)

// traceFrom returns a member's trace from the beginning of the given view, without the fields in which
// members may differ.
func traceFrom(t *testing.T, r *raftNode, view uint64) (trace []status.TraceEntry) {
	t.Helper()
	for number := uint64(0); ; {
		entries, _, err := r.dv.TraceAfter(number)
		if err != nil {
			t.Fatal(err)
		}
		if len(entries) == 0 {
			return trace
		}
		number = entries[len(entries)-1].Number

		for _, e := range entries {
			e.Number = 0
			e.Time = time.Time{}
			e.Withheld = false
			if e.View >= view {
				trace = append(trace, e)
			}
		}
	}
}

// commonTrace waits until the members have the same trace from the given view on, and returns it.
func commonTrace(t *testing.T, rafts []*raftNode, view uint64) (trace []status.TraceEntry) {
	t.Helper()

	// A follower confirms a position only after the next idle heartbeat.
	time.Sleep(2 * engine.OrderIdleBeat)
	poll.NoError(t, "all members have the same trace", func() error {
		trace = traceFrom(t, rafts[0], view)
		for _, r := range rafts[1:] {
			if other := traceFrom(t, r, view); !reflect.DeepEqual(other, trace) {
				return fmt.Errorf("member %s has %+v, but member %s has %+v", r.id, other, rafts[0].id, trace)
			}
		}
		return nil
	})
	return trace
}

// replicate proposes one entry at the leader, and waits until the given members have applied it. It
// returns the entry's index.
func replicate(t *testing.T, leader *raftNode, rafts []*raftNode) (index uint64) {
	t.Helper()
	poll.Until(t, "the leader has applied its log", func() bool {
		index, _ = leader.storage.LastIndex()
		return leader.applied.Load() == index
	})
	index++

	if err := leader.raft.Propose(t.Context(), []byte("x")); err != nil {
		t.Fatal(err)
	}
	for _, r := range rafts {
		poll.Until(t, fmt.Sprintf("member %s has applied the entry", r.id), func() bool {
			return r.applied.Load() >= index
		})
	}
	return index
}

func TestEveryAppendIsInEveryTrace(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startOrdered(t, 3, nil)
		leader := leaderOf(t, rafts)
		view := inOneView(t, rafts)

		// The trace must be longer than one batch of TraceAfter.
		var indexes []uint64
		for range maxTraceBatch / 2 {
			indexes = append(indexes, replicate(t, leader, rafts))
		}

		trace := commonTrace(t, rafts, view)
		for _, follower := range others(rafts, leader) {
			for _, index := range indexes {
				carries := func(e status.TraceEntry) bool {
					return e.Type == "MsgApp" && e.To == follower.member() && e.Index < index && index <= e.Index+e.Count
				}
				if !slices.ContainsFunc(trace, carries) {
					t.Errorf("the trace has no append of entry %d to member %s", index, follower.id)
				}
			}
		}
		for _, r := range rafts {
			if s := r.dv.State().Order; s.Comparisons == 0 || len(s.Mismatches) > 0 || s.Faults > 0 {
				t.Errorf("member %s: got %+v, want comparisons without a mismatch or fault", r.id, s)
			}
		}
	})
}

func TestSurvivorsTraceSameElection(t *testing.T) {
	for _, n := range []int{3, 5} {
		peertest.RunVirtual(t, fmt.Sprintf("n=%d", n), func(t *testing.T) {
			rafts := startOrdered(t, n, nil)
			old := leaderOf(t, rafts)
			waitArbitrated(t, rafts)
			view := inOneView(t, rafts)
			replicate(t, old, rafts)
			before := markEvents(rafts)

			old.kill()
			rest := others(rafts, old)
			leader := leaderOf(t, rest)
			inOneView(t, rest)
			replicate(t, leader, rest)

			trace := commonTrace(t, rest, view)
			term := leader.status().GetTerm()
			for _, voter := range others(rest, leader) {
				position := func(kind string) int {
					return slices.IndexFunc(trace, func(e status.TraceEntry) bool {
						return e.Type == kind && e.Term == term && e.From == leader.member() && e.To == voter.member()
					})
				}
				if vote := position("MsgVote"); vote < 0 || position("MsgApp") < vote {
					t.Errorf("the trace lacks a vote request and then an append to member %s: %+v", voter.id, trace)
				}
			}

			for _, e := range before.since() {
				if e.Bypass != nil || e.Mismatch != nil {
					t.Errorf("member %s reports: %s", e.Member, &e)
				}
			}
		})
	}
}

// View numbers and positions are used again when views restart.
func TestTraceEntryNamesOriginOfItsView(t *testing.T) {
	view := &viewchange.View{Origin: 7, Number: 1}
	e := traceEntry(time.Now(), &orderlog.Entry{Kind: orderlog.Message, View: view, Position: 2})
	if e.Origin != 7 || e.View != 1 || e.Position != 2 {
		t.Errorf("got %+v, want position 2 of view 1 with the origin 7", e)
	}
}

func TestMemberWithDirectDeliveryHasNoTrace(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startNodes(t, nodeOptions{})[0]
		if _, _, err := n.dv.TraceAfter(0); !errors.Is(err, ErrNotOrdered) {
			t.Errorf("TraceAfter returned %v, want ErrNotOrdered", err)
		}
	})
}
