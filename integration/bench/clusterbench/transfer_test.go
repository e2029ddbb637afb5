//go:build long

package clusterbench

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// transferLeadership stands in for a fault. A transfer is about the fastest possible leader change.
func (s *system) transferLeadership(ctx context.Context, _ timeline.Timeline) (*nemesis.Injection, error) {
	st := s.statuses(ctx, s.followers())[0]
	if st == nil {
		return nil, errors.New("the follower did not report its status")
	}
	_, err := s.client(s.leader).MoveLeader(ctx, st.Header.MemberId)
	return nil, err
}

// This test logs the shortest failover time that the benchmark can report, by measuring a voluntary
// leadership transfer. The time includes the 2 ms interval between probe writes.
func TestLeadershipTransferMeasuresLowerBoundOfFailoverTime(t *testing.T) {
	p := programs(t)
	s, err := openSystem(t.Context(), Stock, p, clusterSpec{members: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	s.inject = s.transferLeadership
	cfg := failoverCase{FailoverConfig: DefaultFailover(), writers: 1}
	cfg.Deadline = shortDeadline
	cfg.warmUps = []time.Duration{warmUp}
	for range 3 {
		before := s.leadership
		all, err := cfg.trial(t.Context(), []*system{s}, 0)
		if err != nil {
			t.Fatal(err)
		}
		one := all[0]
		t.Log("time from the transfer request to the first write:", one["ms"], "ms")
		if one["not_within"] != 0 {
			t.Errorf("not_within = %v, want 0", one["not_within"])
		}
		if one["terms"] != 1 || one["changes"] != 1 {
			t.Errorf("terms = %v and changes = %v, want 1 of each", one["terms"], one["changes"])
		}
		if s.leader == before.leader || s.term != before.term+1 {
			t.Errorf("the leadership went from %+v to %+v, want another leader in the next term", before, s.leadership)
		}
	}
	if err := s.verify(t.Context()); err != nil {
		t.Error(err)
	}
}
