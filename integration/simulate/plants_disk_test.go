package simulate

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// diskPlants are injected bugs in the detection of disk rollbacks.
var diskPlants = []plant{
	diskPlant(checkBlameless, "a member understates its log at the start",
		func(_ *node, e memberEngine) memberEngine { return understatedStart{memberEngine: e} }),
	diskPlant(checkDetected, "a rolled-back member claims the position that it has lost",
		func(n *node, e memberEngine) memberEngine { return concealedRollback{memberEngine: e, m: n.m} }),
	diskPlant(checkH4, "heartbeats reach raft with an unchecked commit index",
		func(_ *node, e memberEngine) memberEngine { return uncheckedHeartbeats{memberEngine: e} }),
}

func diskPlant(check, name string, wrap func(*node, memberEngine) memberEngine) plant {
	return plant{check: check, name: name, members: 3, put: onRollbacks(wrap)}
}

func onRollbacks(wrap func(n *node, e memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.RollbackDetection = true
		cfg.Rollbacks = 4
		cfg.Elections = election.On
		cfg.hooks.engine = wrap

		// Crashes that leave the disk intact give the peers a chance to blame the wrong member.
		cfg.hooks.schedule = func(faults []Fault) []Fault {
			for i := range 6 {
				faults = append(faults, Fault{
					Number: i,
					Kind:   "crash",
					At:     time.Duration(4+4*i) * time.Second,
					For:    100 * time.Millisecond,
				})
			}
			return slices.DeleteFunc(faults, func(f Fault) bool {
				return f.Number < maxScheduledFaults && f.Kind != "crash"
			})
		}
	}
}

// understatedStart is an engine that takes its log for shorter than it is when it starts.
type understatedStart struct{ memberEngine }

func (u understatedStart) Position(term, lastTerm, lastIndex uint64) {
	u.memberEngine.Position(term, lastTerm, (lastIndex+1)/2)
}

// concealedRollback is an engine that starts at the position from before its disk was rolled back.
type concealedRollback struct {
	memberEngine
	m *member
}

func (c concealedRollback) Position(term, lastTerm, lastIndex uint64) {
	start := wire.LogPosition{Term: term, LastTerm: lastTerm, LastIndex: lastIndex}
	if lost := c.m.lost; len(lost) > 0 {
		start = lost[len(lost)-1].position()
	}
	c.memberEngine.Position(start.Term, start.LastTerm, start.LastIndex)
}

// uncheckedHeartbeats is an engine that passes every heartbeat to raft as it was received.
type uncheckedHeartbeats struct{ memberEngine }

func (u uncheckedHeartbeats) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgHeartbeat || u.memberEngine.Receive(now, from, m)
}

func TestRollbackExcusesOnlyWhatAForgottenVoteBreaks(t *testing.T) {
	const lostTerm = 4
	for name, tc := range map[string]struct {
		voteTerm uint64
		check    string
		excused  bool
	}{
		"two leaders after a vote in a lost term": {voteTerm: lostTerm, check: checkLeader, excused: true},
		"two leaders after a vote in a new term":  {voteTerm: lostTerm + 1, check: checkLeader},
		"blame after a vote in a lost term":       {voteTerm: lostTerm, check: checkBlameless},
	} {
		c, err := newCluster(Config{Members: 3})
		if err != nil {
			t.Fatal(err)
		}
		m := c.member(1)
		m.lost = []disk{{hard: hard(lostTerm, 1)}}

		c.checks.disks.sent(m.node, message(raftpb.MsgVoteResp, 1, 2, tc.voteTerm))
		c.fail(tc.check, "planted")
		if c.report.Failed() == tc.excused {
			t.Errorf("%s: got the failures %v, want excused = %v", name, c.report.Failures, tc.excused)
		}
	}
}
