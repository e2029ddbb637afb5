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

// rollbackVotePlants are injected bugs in the withholding of votes.
var rollbackVotePlants = []plant{
	votePlant(checkNotTooEarly, "a rolled-back member votes as usual", func(_ *node, e memberEngine) memberEngine {
		return uncheckedVotes{memberEngine: e}
	}),
	votePlant(checkNotWithheld, "members vote for nobody after a rollback", func(n *node, e memberEngine) memberEngine {
		return withheldVotes{memberEngine: e, c: n.c}
	}),
	votePlant(checkNotWithheld, "an intact member believes that it was rolled back", func(n *node, e memberEngine) memberEngine {
		n.c.cfg.hooks.mute = map[string]bool{checkBlameless: true, checkH4: true, checkE6: true}
		if n.m.rollback != nil {
			return e
		}
		return understatedStart{memberEngine: e}
	}),
}

func votePlant(check, name string, wrap func(*node, memberEngine) memberEngine) plant {
	return plant{check: check, name: name, members: 3, put: func(cfg *Config) {
		onRollbacks(wrap)(cfg)
		onlyForgottenWrites(cfg)
	}}
}

// uncheckedVotes is an engine that passes every request for a vote or pre-vote to raft.
type uncheckedVotes struct{ memberEngine }

func (u uncheckedVotes) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	isRequest := m.GetType() == raftpb.MsgPreVote || m.GetType() == raftpb.MsgVote
	return isRequest || u.memberEngine.Receive(now, from, m)
}

// withheldVotes is an engine that turns every request for a vote into one that raft rejects, once a member has
// been rolled back.
type withheldVotes struct {
	memberEngine
	c *cluster
}

func (w withheldVotes) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	if m.GetType() == raftpb.MsgVote && w.c.report.Rollbacks > 0 {
		m.LogTerm = nil
	}
	return w.memberEngine.Receive(now, from, m)
}

func TestRollbackExcusesOnlyWhatAnAckForADeposedLeaderBreaks(t *testing.T) {
	const lostTerm = 4
	for name, tc := range map[string]struct {
		sent    *raftpb.Message
		check   string
		excused bool
	}{
		"a lost entry after an ack in an earlier term": {
			sent: message(raftpb.MsgAppResp, 1, 2, lostTerm-1), check: checkComplete, excused: true,
		},
		"a lost entry after an ack in the lost term": {sent: message(raftpb.MsgAppResp, 1, 2, lostTerm), check: checkComplete},
		"a lost entry after a vote in the lost term": {sent: message(raftpb.MsgVoteResp, 1, 2, lostTerm), check: checkComplete},
		"blame after an ack in an earlier term":      {sent: message(raftpb.MsgAppResp, 1, 2, lostTerm-1), check: checkBlameless},
	} {
		c, err := newCluster(Config{Members: 3})
		if err != nil {
			t.Fatal(err)
		}
		m := c.member(1)
		m.lost = []disk{{hard: hard(lostTerm, 1)}}

		c.checks.disks.sent(m.node, tc.sent)
		c.fail(tc.check, "planted")
		if c.report.Failed() == tc.excused {
			t.Errorf("%s: got the failures %v, want excused = %v", name, c.report.Failures, tc.excused)
		}
	}
}
