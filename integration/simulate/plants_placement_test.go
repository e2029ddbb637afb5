//go:build e2e

package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/order/endpoint"
)

var placementPlants = []plant{
	{check: checkE7, name: "transfers do not reach raft", members: 3, put: func(cfg *Config) {
		*cfg = lightlyLoaded(cfg.Seed, cfg.Members)
		cfg.Duration = placedWithin + 2*calm
		cfg.priority = priorities(1)
		cfg.hooks.schedule = periodic("crash-leader", 1, 0)
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return noTransfers{memberEngine: e} }
	}},
	{check: checkE7, name: "near members publish a long distance", members: 3, put: func(cfg *Config) {
		*cfg = lightlyLoaded(cfg.Seed, cfg.Members)
		cfg.Duration = placedWithin + 2*calm
		cfg.priority = priorities()
		cfg.hooks.delay = thirdIsAway(60 * time.Millisecond)
		cfg.Only = []int{}
		cfg.hooks.engine = func(n *node, e memberEngine) memberEngine {
			if n.m.id == 3 {
				n.sim.After(faultFree, func() { n.c.leader().node.requestTransfer(n.m, false) })
			}
			return forgedReports{memberEngine: e, forge: func(report []byte) { setDistance(report, 60*time.Millisecond) }}
		}
	}},
	{check: checkE7, name: "a successor does not learn that it was chosen", members: 3, put: func(cfg *Config) {
		*cfg = lightlyLoaded(cfg.Seed, cfg.Members)
		cfg.priority = priorities(1)
		cfg.hooks.schedule = periodic("transfer", 1, 0)
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return neverChosen{memberEngine: e} }
	}},
	{check: checkE8, name: "members forget the recent transfers", members: 3, put: func(cfg *Config) {
		const period = 8 * time.Second
		*cfg = lightlyLoaded(cfg.Seed, cfg.Members)
		cfg.Duration = maxSimulated
		cfg.priority = priorities(1)
		cfg.hooks.schedule = periodic("crash-leader", int((cfg.Duration-calm)/period)-1, period)
		cfg.hooks.engine = func(n *node, e memberEngine) memberEngine {
			silent := forgedReports{memberEngine: e, forge: denyTransfers}
			return forgetfulPlanner{memberEngine: silent, n: n}
		}
	}},
}

// periodic returns a schedule with a number of faults of one kind, each of which lasts for a second.
func periodic(kind string, count int, period time.Duration) func([]Fault) []Fault {
	return func([]Fault) (faults []Fault) {
		for i := range count {
			at := 2*faultFree + time.Duration(i)*period
			faults = append(faults, Fault{Number: i, Kind: kind, At: at, For: time.Second})
		}
		return faults
	}
}

// noTransfers is an engine whose requests for a transfer are lost.
type noTransfers struct{ memberEngine }

func (e noTransfers) Take() engine.Output {
	out := e.memberEngine.Take()
	out.Raft = slices.DeleteFunc(out.Raft, func(m engine.ToRaft) bool {
		return m.Message.GetType() == raftpb.MsgTransferLeader
	})
	return out
}

// neverChosen is an engine that ignores the context of an order to campaign.
type neverChosen struct{ memberEngine }

func (e neverChosen) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	if m.GetType() == raftpb.MsgTimeoutNow {
		m.Context = nil
	}
	return e.memberEngine.Receive(now, from, m)
}

// forgetfulPlanner is an engine that resets its planner whenever that has begun a transfer.
type forgetfulPlanner struct {
	memberEngine
	n *node
}

func (e forgetfulPlanner) Take() engine.Output {
	out := e.memberEngine.Take()
	if out.Move != nil {
		*e.n.features.Placement.Planner() = *placement.New(*e.n.engineConfig().Placement, e.n.m.clock())
	}
	return out
}
