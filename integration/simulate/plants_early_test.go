package simulate

import (
	"bytes"
	"math"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// earlyPlants are injected bugs in early commit and quorum reads.
var earlyPlants = []plant{
	{
		check:   checkC1,
		name:    "a member overstates its durable index",
		members: 3,
		put: onEarly(alterEarlySection(func(_ *node, s *wire.EarlyCommitSection) {
			if s.Disk.Term != 0 {
				s.Disk.Index++
			}
			if s.Committable != 0 {
				s.Committable = s.Disk.Index
			}
		})),
	},
	{check: checkC1, name: "entries count before they are written", members: 3, put: onEarly(func(cfg *Config) {
		cfg.hooks.persist = func(m *member, w *write) { m.node.eng.Stored(m.node.instant(), w.snapshot, w.entries) }
	})},
	{check: checkC1, name: "an ack from another term counts", members: 5, put: onEarly(func(cfg *Config) {
		onEngine(func(_ *node, e memberEngine) memberEngine { return &mismatchedAck{memberEngine: e} })(cfg)
		cfg.hooks.schedule = minorities
		cfg.hooks.mute = map[string]bool{"R1": true}
	})},
	{
		check:   checkC2,
		name:    "the applied index of the configuration is overstated",
		members: 3,
		put: onEarly(func(cfg *Config) {
			cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return overstatedApplied{memberEngine: e} }
			cfg.hooks.schedule = replaceMember
		}),
	},
	{check: checkC3, name: "a silent leader is considered alive", members: 3, put: onEarly(func(cfg *Config) {
		cfg.hooks.member = func(c *engine.Config) { c.RaftTimeout *= 1000 }
		cfg.hooks.network = func(c *sim.Config) { c.Faults.Delay = 20 * time.Millisecond }
		cfg.hooks.schedule = crashDuringStall
	})},
	{
		check:   checkC3,
		name:    "responses to synthetic heartbeats reach the leader",
		members: 3,
		put:     onEarly(onEngine(func(_ *node, e memberEngine) memberEngine { return unmarked{memberEngine: e} })),
	},
	{
		check:   checkC7,
		name:    "early commits are acknowledged at once",
		members: 3,
		put:     onEarly(onEngine(func(_ *node, e memberEngine) memberEngine { return unheld{memberEngine: e} })),
	},
	{
		check:   checkC4,
		name:    "reads at the leader ignore early commits",
		members: 3,
		put: onEarly(onEngine(func(n *node, e memberEngine) memberEngine {
			return prematureReads{memberEngine: e, n: n}
		})),
	},
	{check: checkC4, name: "ReadIndex responses ignore early commits", members: 3, put: onEarly(func(cfg *Config) {
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return prematureReadIndex{memberEngine: e} }

		// A read must overtake the ack of the follower that has committed early.
		cfg.hooks.network = func(c *sim.Config) { c.Faults.Jitter = 5 * time.Millisecond }
	})},
	{
		check:   checkQ1,
		name:    "responses that predate a quorum read count",
		members: 3,
		put: onEarly(alterEarlySection(func(_ *node, s *wire.EarlyCommitSection) {
			for i := range s.PeerReads {
				s.PeerReads[i].Seq++
			}
		})),
	},
	{
		check:   checkLive,
		name:    "a quorum read waits forever without falling back to raft",
		members: 3,
		put: onEarly(onEngine(func(_ *node, e memberEngine) memberEngine {
			return unreachableReadIndex{memberEngine: e}
		})),
	},
}

func onEarly(put func(cfg *Config)) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.EarlyCommit = true
		cfg.QuorumReads = true
		put(cfg)
	}
}

// alterEarlySection injects a bug that modifies the data that members publish so that followers can
// detect commits.
func alterEarlySection(alter func(n *node, s *wire.EarlyCommitSection)) func(cfg *Config) {
	return onEngine(func(n *node, e memberEngine) memberEngine {
		return wrongEarlySection{memberEngine: e, n: n, alter: alter}
	})
}

type wrongEarlySection struct {
	memberEngine
	n     *node
	alter func(n *node, s *wire.EarlyCommitSection)
}

func (l wrongEarlySection) NextRow(now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = l.memberEngine.NextRow(now)
	var s wire.EarlyCommitSection
	if said, err := s.Parse(row.Sections); said && err == nil {
		others := len(row.Sections) - len(s.AppendSection(nil)) // The section to alter is the last one.
		l.alter(l.n, &s)
		row.Sections = s.AppendSection(bytes.Clone(row.Sections[:others]))
	}
	return row, port, to, ok
}

// overstatedApplied is an engine that is given an applied index that is too high.
type overstatedApplied struct{ memberEngine }

func (a overstatedApplied) Configured(now endpoint.Instant, m election.Members) {
	m.Applied += 1000
	a.memberEngine.Configured(now, m)
}

// replaceMember returns a schedule with one membership change.
func replaceMember([]Fault) []Fault {
	return []Fault{{Number: 0, Kind: "membership", At: 4 * time.Second, For: time.Second}}
}

// crashDuringStall returns a schedule that crashes leaders while a disk is stalled. The stalled
// write then completes long after the leader's last message.
func crashDuringStall([]Fault) (faults []Fault) {
	for i := range 6 {
		at := time.Duration(4+4*i) * time.Second
		faults = append(faults,
			Fault{Number: 2 * i, Kind: "storage-stall", At: at, For: time.Second},
			Fault{Number: 2*i + 1, Kind: "crash-leader", At: at + 100*time.Millisecond, For: 3 * time.Second},
		)
	}
	return faults
}

// unmarked is an engine whose synthetic heartbeats are indistinguishable from the leader's own.
type unmarked struct{ memberEngine }

func (u unmarked) Take() engine.Output {
	out := u.memberEngine.Take()
	for _, m := range out.Raft {
		if isEarly(m.Message) {
			m.Context = []byte("otherwise")
		}
	}
	return out
}

// prematureReads is an engine that completes reads at the leader as soon as raft confirms them.
type prematureReads struct {
	memberEngine
	n *node
}

func (i prematureReads) ReadStep(now endpoint.Instant, r *engine.Read, applied uint64) engine.ReadStep {
	if i.n.leads {
		applied = math.MaxUint64
	}
	return i.memberEngine.ReadStep(now, r, applied)
}

// prematureReadIndex is an engine that sends all reads to the leader and forwards its ReadIndex
// responses without delay.
type prematureReadIndex struct{ memberEngine }

func (u prematureReadIndex) BeginRead(now endpoint.Instant, _ bool) engine.Read {
	return u.memberEngine.BeginRead(now, true)
}

func (u prematureReadIndex) Send(now endpoint.Instant, msgs []*raftpb.Message, dst []engine.Frame) []engine.Frame {
	was := map[*raftpb.Message]*uint64{}
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgReadIndexResp {
			was[m] = m.Index
			m.Index = new(uint64(math.MaxUint64))
		}
	}

	dst = u.memberEngine.Send(now, msgs, dst)
	for m, index := range was {
		m.Index = index
	}
	return dst
}

// unreachableReadIndex is an engine whose quorum reads wait for an index that is never reached.
type unreachableReadIndex struct{ memberEngine }

func (d unreachableReadIndex) Take() engine.Output {
	out := d.memberEngine.Take()
	out.Read.Index += 1 << 40
	return out
}

func (d unreachableReadIndex) ReadStep(now endpoint.Instant, r *engine.Read, applied uint64) engine.ReadStep {
	s := d.memberEngine.ReadStep(now, r, applied)
	s.AskRaft = s.AskRaft && r.Question == 0
	return s
}

// unheld holds no answer back.
type unheld struct{ memberEngine }

func (u unheld) Take() engine.Output {
	out := u.memberEngine.Take()
	out.Unannounced = engine.Unannounced{}
	return out
}
