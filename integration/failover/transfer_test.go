//go:build long

package failover

import (
	"context"
	"errors"
	"testing"

	"github.com/raftdv/dv/integration/cluster"
)

// leaderTransfer is an environment whose fault is a leadership transfer, which is about the fastest
// possible leader change.
type leaderTransfer struct {
	signals
	system *system
}

func (l *leaderTransfer) inject(i int, m *cluster.Member) error {
	st := l.system.statuses(context.Background(), l.system.others(m))[0]
	if st == nil {
		return errors.New("the follower did not report its status")
	}
	_, err := l.system.clients[m].MoveLeader(context.Background(), st.Header.MemberId)
	return err
}

func (l *leaderTransfer) repair(context.Context, int, *cluster.Member) error { return nil }

// This test logs the shortest failover time that the benchmark can report, by measuring a voluntary
// leadership transfer. The time includes the 2 ms interval between probe writes.
func TestLeadershipTransferMeasuresLowerBoundOfFailoverTime(t *testing.T) {
	p := programs(t)
	l := &leaderTransfer{}
	s, err := openSystem(t.Context(), Stock, p, 3, l)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	l.system = s
	cfg := DefaultConfig()
	cfg.Deadline = shortDeadline
	for range 3 {
		before := s.view
		all, err := trial(t.Context(), cfg, []*system{s}, 1, warmUp)
		if err != nil {
			t.Fatal(err)
		}
		one := all[0]
		t.Log("time from the transfer request to the first write:", one["ms"], "ms")
		if one["not_within"] != 0 || one["terms"] != 1 || one["changes"] != 1 || s.view.leader == before.leader || s.view.term != before.term+1 {
			t.Errorf("want exactly one leader change, got %+v; the leader and term went from %+v to %+v", one, before, s.view)
		}
	}
	if err := s.verify(t.Context()); err != nil {
		t.Error(err)
	}
}
