package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
)

// damagedLeader returns member 1, which leads term 5 and must hand over, and the status of its raft. Member 3
// has a shorter election timeout than member 2.
func damagedLeader(t *testing.T) (*testEngine, *raft.Status) {
	start := func(self fabric.MemberID, timeout time.Duration, peers ...fabric.MemberID) *testEngine {
		e := newTestEngine(t, self, func(cfg *Config) {
			arbitrated(cfg)
			Timers{ElectionTimeout: timeout}.applyToElections(cfg.Elections)
			cfg.RaftTimeout = timeout
			cfg.Health = &health.Config{Self: self, ElectionTimeout: timeout, Transfers: true}
		}, peers...)
		e.Configured(e.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}})
		e.elect(1, 2, 3)
		e.Health.Update(e.now(), &health.Local{Damaged: self == 1})
		return e
	}
	leader := start(1, time.Second, 2, 3)
	leader.send(message(raftpb.MsgHeartbeat, 1, 2, 0))

	for _, follower := range []*testEngine{start(2, 5*time.Second, 1, 3), start(3, time.Second, 1, 2)} {
		rows, _ := follower.published()
		if _, err := leader.Row(leader.now(), &rows[len(rows)-1], udp, nil); err != nil {
			t.Fatal(err)
		}
	}

	status := new(raft.Status)
	status.RaftState = raft.StateLeader
	status.HardState = &raftpb.HardState{Term: new(uint64(5)), Commit: new(uint64(5000))}
	caughtUp := tracker.Progress{State: tracker.StateReplicate, Match: 5000}
	status.Progress = map[uint64]tracker.Progress{2: caughtUp, 3: caughtUp}
	return leader, status
}

func TestImpairedLeaderHandsOverToTheBestPeerThatHasCaughtUp(t *testing.T) {
	behind := tracker.Progress{State: tracker.StateReplicate, Match: 5000 - maxSuccessorLag - 1}
	for name, tc := range map[string]struct {
		change func(*raft.Status)
		want   fabric.MemberID
	}{
		"shorter election timeout": {func(*raft.Status) {}, 3},
		"that peer lags":           {func(s *raft.Status) { s.Progress[3] = behind }, 2},
		"raft is transferring":     {func(s *raft.Status) { s.LeadTransferee = 2 }, 0},
		"raft has stepped down":    {func(s *raft.Status) { s.RaftState = raft.StateFollower }, 0},
		"all peers are behind": {func(s *raft.Status) {
			s.Progress[2] = tracker.Progress{State: tracker.StateSnapshot, Match: 5000}
			s.Progress[3] = behind
		}, 0},
	} {
		leader, status := damagedLeader(t)
		tc.change(status)
		if got, _ := leader.Health.BeginTransfer(leader.now(), status); got.To != tc.want {
			t.Errorf("%s: got %+v, want the successor %d", name, got, tc.want)
		}
	}
}
