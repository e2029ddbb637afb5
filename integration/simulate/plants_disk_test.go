package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// diskPlants are injected bugs in the detection of disk rollbacks and the recovery from them.
var diskPlants = []plant{
	{checkH1, "a member overstates its log position", 3, alterRollbackSection(func(s *wire.RollbackSection) { s.Position.LastIndex += 1000 })},
	{checkH1, "a rolled-back member does not announce it", 3, alterRollbackSection(func(s *wire.RollbackSection) { s.RolledBack, s.Previous, s.FenceTerm = false, wire.LogPosition{}, 0 })},
	{checkH2, "peers deny the rollback", 3, alterRollbackSection(func(s *wire.RollbackSection) {
		for i := range s.Answers {
			s.Answers[i].FenceTerm = 0
		}
	}, checkH1)},
	{checkH2, "a rolled-back member responds to leaders of lost terms", 3, alterRollbackSection(func(s *wire.RollbackSection) {
		s.Position.Term = 1
		for i := range s.Answers {
			if s.Answers[i].Previous.Term = 1; s.Answers[i].FenceTerm != 0 {
				s.Answers[i].FenceTerm = 1
			}
		}
	}, checkH1)},
	{checkH2, "a rolled-back member votes immediately", 3, onRollbacks(func(_ *node, e memberEngine) memberEngine { return alwaysVotes{e} })},
	{checkH4, "heartbeats reach raft with an unchecked commit index", 3, onRollbacks(func(_ *node, e memberEngine) memberEngine { return uncheckedHeartbeats{e} })},
	{checkH7, "leadership is transferred to the rolled-back member", 3, onRollbacks(func(_ *node, e memberEngine) memberEngine { return wrongTransfer{e, true} })},
	{checkH7, "leadership is transferred repeatedly", 3, onRollbacks(func(_ *node, e memberEngine) memberEngine { return wrongTransfer{e, false} })},
}

func onRollbacks(wrap func(n *node, e memberEngine) memberEngine, mute ...string) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.RollbackDetection = true
		cfg.Rollbacks, cfg.Elections, cfg.hooks.engine, cfg.hooks.mute = 4, election.On, wrap, map[string]bool{}
		for _, check := range mute {
			cfg.hooks.mute[check] = true
		}
		cfg.hooks.schedule = func(faults []Fault) []Fault { // add crashes that leave the disk intact
			for i := range 6 {
				faults = append(faults, Fault{i, "crash", time.Duration(4+4*i) * time.Second, 100 * time.Millisecond})
			}
			return slices.DeleteFunc(faults, func(f Fault) bool { return f.Number < maxScheduledFaults && f.Kind != "crash" })
		}
	}
}

// alterRollbackSection injects a bug that modifies the data that members publish to their peers to
// detect disk rollbacks.
func alterRollbackSection(alter func(s *wire.RollbackSection), mute ...string) func(cfg *Config) {
	return onRollbacks(func(_ *node, e memberEngine) memberEngine { return wrongRollbackSection{e, alter} }, mute...)
}

// wrongRollbackSection is an engine that modifies the data that it publishes to its peers to detect
// disk rollbacks.
type wrongRollbackSection struct {
	memberEngine
	alter func(s *wire.RollbackSection)
}

func (l wrongRollbackSection) NextRow(now ordered.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = altered(l.memberEngine, now)
	var s wire.RollbackSection
	if said, err := s.Parse(row.Sections); said && err == nil {
		others := len(row.Sections) - len(s.AppendSection(nil, fabric.MaxRowSections, 0)) // the data to alter is at the end
		l.alter(&s)
		row.Sections = s.AppendSection(row.Sections[:others], fabric.MaxRowSections, 0)
	}
	return row, port, to, ok
}

// alwaysVotes is an engine that takes part in all votes, even after its disk was rolled back.
type alwaysVotes struct{ memberEngine }

func isVoting(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		return true
	}
	return false
}

func (v alwaysVotes) Receive(now ordered.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	return isVoting(m) || v.memberEngine.Receive(now, from, m)
}

func (v alwaysVotes) Send(now ordered.Instant, msgs []*raftpb.Message, dst []engine.Frame) []engine.Frame {
	votes := slices.DeleteFunc(slices.Clone(msgs), func(m *raftpb.Message) bool { return !isVoting(m) })
	dst = slices.DeleteFunc(v.memberEngine.Send(now, msgs, dst), func(f engine.Frame) bool { return isVoting(f.M) })
	for _, m := range votes {
		f := engine.Frame{To: fabric.MemberID(m.GetTo()), By: directRoute, M: m}
		f.Class, f.Lane = wire.Classify(m)
		dst = append(dst, f)
	}
	return dst
}

// uncheckedHeartbeats is an engine that leaves the commit index of received heartbeats unchanged.
type uncheckedHeartbeats struct{ memberEngine }

func (t uncheckedHeartbeats) Receive(now ordered.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	said := m.Commit
	defer func() { m.Commit = said }()
	return t.memberEngine.Receive(now, from, m)
}

// wrongTransfer is an engine that transfers leadership either to the rolled-back member or twice.
type wrongTransfer struct {
	memberEngine
	toRolledBack bool
}

func (k wrongTransfer) Take() engine.Output {
	out := k.memberEngine.Take()
	for i, e := range out.Rollbacks {
		if e.Kind == engine.RollbackHandover && k.toRolledBack {
			out.Rollbacks[i].Other = e.Member
		} else if e.Kind == engine.RollbackHandover {
			out.Rollbacks = append(out.Rollbacks, e)
		}
	}
	return out
}
