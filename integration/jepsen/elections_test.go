package jepsen

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

func TestElectionIsReportedWithTheOutageBeforeIt(t *testing.T) {
	const ms = time.Millisecond
	write := func(end time.Duration, term uint64) *history.Op {
		return &history.Op{Type: history.OK, End: end, Value: history.Value{Wrote: true, Term: term}}
	}
	ops := []*history.Op{
		write(0, 2),
		write(3000*ms, 2), // An earlier outage has nothing to do with the election.
		write(3020*ms, 0), // Transactions record no term.
		write(4220*ms, 2), // The old term's last write is answered after the outage.
		write(4221*ms, 3),
		write(4230*ms, 2),
		{Type: history.Info, End: 4240 * ms, Value: history.Value{Term: 9}},
		write(4290*ms, 5),
	}

	want := []Election{
		{Term: 3, At: 4221 * ms, Gap: 1200 * ms},
		{Term: 5, At: 4290 * ms, Gap: 60 * ms},
	}
	if got := findElections(ops); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
