package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// librarySeed returns the i-th seed whose members run as Nodes.
func librarySeed(i uint64) uint64 { return libraryShare*i + libraryShare - 1 }

// libraryPlants are injected bugs in a Node's order of proposals, and in its group commit.
var libraryPlants = []plant{
	{
		check:   checkX4,
		name:    "the queue returns the last call first",
		members: 3,
		put:     onNodes(func(_ *node, e memberEngine) memberEngine { return &lastCallFirst{memberEngine: e} }),
	},
	{
		check:   checkX4,
		name:    "a retry loses its place",
		members: 3,
		put:     onNodes(func(n *node, e memberEngine) memberEngine { return losesPlace{memberEngine: e, n: n} }),
	},
	{
		check:   checkX4,
		name:    "the leader takes forwarded proposals as they arrive",
		members: 3,
		put:     onNodes(func(n *node, e memberEngine) memberEngine { return unsequenced{memberEngine: e, n: n} }),
	},
	{
		check:   checkX4,
		name:    "held attempts enter raft in reverse",
		members: 3,
		put: func(cfg *Config) {
			onNodes(nil)(cfg)
			cfg.hooks.release = func(_ *node, held []*raftpb.Message) { slices.Reverse(held) }
		},
	},
	{
		check:   checkX1,
		name:    "a held attempt counts as taken by raft",
		members: 3,
		put:     onNodes(func(n *node, e memberEngine) memberEngine { return steppedEarly{memberEngine: e, n: n} }),
	},
	{
		check:   checkX1,
		name:    "a Node overlooks committed attempts",
		members: 3,
		put:     onNodes(func(_ *node, e memberEngine) memberEngine { return ignoresCommitted{memberEngine: e} }),
	},
}

func onNodes(wrap func(*node, memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.library = true
		cfg.Retries = true
		cfg.Elections = election.On
		cfg.hooks.engine = wrap
		cfg.hooks.schedule = repeated(time.Second, "pause-leader", "transfer", "split")
	}
}

// lastCallFirst is an engine that reverses the calls that are due together.
type lastCallFirst struct {
	memberEngine
	due []*engine.Call
}

func (l *lastCallFirst) NextCall(now endpoint.Instant) *engine.Call {
	for c := l.memberEngine.NextCall(now); c != nil; c = l.memberEngine.NextCall(now) {
		l.due = append(l.due, c)
	}
	if len(l.due) == 0 {
		return nil
	}

	c := l.due[len(l.due)-1]
	l.due = l.due[:len(l.due)-1]
	return c
}

// losesPlace is an engine that retries a put like a configuration change, behind the calls that wait.
type losesPlace struct {
	memberEngine
	n *node
}

func (l losesPlace) NextCall(now endpoint.Instant) *engine.Call {
	c := l.memberEngine.NextCall(now)
	if c != nil {
		c.Tag = &proposal{call: l.n.c.clients.calls[proposalID(c.Entry)-1], entry: c.Entry}
	}
	return c
}

// unsequenced is an engine that does not restore the order of forwarded proposals.
type unsequenced struct {
	memberEngine
	n *node
}

func (u unsequenced) Sequence(_ endpoint.Instant, from fabric.MemberID, m *raftpb.Message, _ wire.ProposalHeader) {
	u.n.forwarded(engine.ForwardedProposal{From: from, Message: m})
}

// steppedEarly is an engine that expects a forwarded attempt in the next Readys, although it may be held.
type steppedEarly struct {
	memberEngine
	n *node
}

func (s steppedEarly) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	pass := s.memberEngine.Receive(now, from, m)
	s.n.features.Retries.Stepped(m)
	return pass
}
