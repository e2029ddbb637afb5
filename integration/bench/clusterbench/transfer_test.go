//go:build long

package clusterbench

import (
	"context"
	"errors"
	"testing"

	"github.com/raftdv/dv/integration/rig/nemesis"
)

// transferLeadership stands in for a fault. A transfer is about the fastest possible leader change.
func (s *system) transferLeadership(ctx context.Context, _ *nemesis.Scene) (*nemesis.Injection, error) {
	st := s.statuses(ctx, s.others(s.view.leader))[0]
	if st == nil {
		return nil, errors.New("the follower did not report its status")
	}
	_, err := s.clients[s.view.leader].MoveLeader(ctx, st.Header.MemberId)
	return new(nemesis.Injection), err
}

// This test logs the shortest failover time that the benchmark can report, by measuring a voluntary
// leadership transfer. The time includes the 2 ms interval between probe writes.
func TestLeadershipTransferMeasuresLowerBoundOfFailoverTime(t *testing.T) {
	p := programs(t)
	s, err := openSystem(t.Context(), Stock, p, 3, loopback{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	s.failLeader = s.transferLeadership
	cfg := DefaultFailover()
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
