package jepsen

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/raftdv/status"
)

// memberReports holds what one process reports about the order.
type memberReports struct {
	trace []status.TraceEntry
	order status.Order
}

// correctReports returns reports whose local fields depend on local.
func correctReports(local uint64) *memberReports {
	r := &memberReports{
		trace: []status.TraceEntry{
			{Kind: status.TraceView, View: 2, Members: []fabric.MemberID{1, 2}},
			{Kind: status.TraceMessage, View: 2, Position: 1, From: 1, To: 2, Type: "MsgVote", Term: 3},
			{Kind: status.TraceMessage, View: 2, Position: 2, From: 1, To: 2, Type: "MsgApp", Term: 3},
			{Kind: status.TraceMissed, Count: local},
			{Kind: status.TraceLeft, View: 2},
			{Kind: status.TraceMessage, Origin: local, View: 2, Position: 1, Term: 4},
		},
		order: status.Order{Comparisons: 5, BypassEpisodes: local, LongestHold: 100 / float64(local)},
	}
	for i := range r.trace {
		r.trace[i].Number = local + uint64(i)
		r.trace[i].Time = time.Unix(int64(local), 0)
		r.trace[i].Withheld = local == 1
	}
	return r
}

// checkReports runs the checker on two members. Each reports everything twice, as after a reconnection.
func checkReports(a, b *memberReports) workload.Result {
	o := newOrderObserver()
	for range 2 {
		for member, r := range map[string]*memberReports{"a": a, "b": b} {
			o.addState(member, &status.Member{Order: &r.order})
			for _, e := range r.trace {
				o.addEntry(member, e)
			}
		}
	}
	return o.record.check()
}

func TestOrderCheckerAcceptsEqualTracesAndReportsBypassing(t *testing.T) {
	const want = "2 positions and 10 digests compared, 3 episodes of bypassing, longest hold 100 ms"
	if c := checkReports(correctReports(1), correctReports(2)); c.Verdict != workload.Valid || c.Note != want {
		t.Errorf("the result is %+v, want it to be valid with the note %q", c, want)
	}
}

func TestOrderCheckerCatchesPlantedBugs(t *testing.T) {
	for name, c := range map[string]struct {
		plant func(a, b *memberReports)
		want  string
	}{
		"two messages are swapped": {want: "traces-differ", plant: func(_, b *memberReports) {
			b.trace[1].Position = 2
			b.trace[2].Position = 1
		}},
		"a view has other members": {want: "traces-differ", plant: func(_, b *memberReports) {
			b.trace[0].Members = []fabric.MemberID{2, 3}
		}},
		"a member reports a mismatch": {want: "digests-differ", plant: func(_, b *memberReports) {
			b.order.Mismatches = []status.DigestMismatch{{Peer: 1, View: 2}}
		}},
		"a trace holds only views": {want: "traces-not-compared", plant: func(_, b *memberReports) {
			b.trace = b.trace[:1]
		}},
		"no digest is compared": {want: "digests-not-compared", plant: func(a, b *memberReports) {
			a.order.Comparisons = 0
			b.order.Comparisons = 0
		}},
	} {
		a := correctReports(1)
		b := correctReports(2)
		c.plant(a, b)

		result := checkReports(a, b)
		kinds := slices.Collect(maps.Keys(result.Counts))
		if result.Verdict != workload.Invalid || !slices.Equal(kinds, []string{c.want}) {
			t.Errorf("%s: the verdict is %s with the anomalies %v, want %s", name, result.Verdict, kinds, c.want)
		}
	}
}

func TestOrderCheckerRemembersMismatchAcrossRemovalAndRestart(t *testing.T) {
	mismatches := []status.DigestMismatch{{Peer: 1, View: 2}}

	o := newOrderObserver()
	o.addState("a", &status.Member{Incarnation: 1, Order: &status.Order{Mismatches: mismatches}})
	o.addState("a", &status.Member{Incarnation: 1, Order: &status.Order{}})
	o.addState("a", &status.Member{Incarnation: 2, Order: &status.Order{}})
	if c := o.record.check(); c.Counts["digests-differ"] != 1 {
		t.Errorf("the anomalies are %v, want one mismatch", c.Counts)
	}
}

func TestOrderIsUnknownWithoutRecord(t *testing.T) {
	if c := checkOrder(t.TempDir()); c.Verdict != workload.Unknown {
		t.Errorf("the verdict is %s, want unknown", c.Verdict)
	}
}
