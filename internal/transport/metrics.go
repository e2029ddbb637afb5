package transport

import (
	"log/slog"
	"maps"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// startMetrics creates the transport's metrics and registers them with Config.Registerer.
func (t *Transport) startMetrics() error {
	m, err := metrics.New(metrics.Config{
		Registry:     t.cfg.Registerer,
		WithoutEtcd:  !t.inEtcd(),
		Local:        t.self(),
		Fabrics:      network.KnownFabrics(),
		Links:        netstatus.LinkSource(t.ports.list),
		Health:       t.healthMetrics,
		Elections:    t.electionMetrics,
		Placement:    t.placementMetrics,
		Order:        t.orderMetrics,
		Disks:        t.rollbacks.stats,
		DataCheck:    t.dataCheck.describe,
		Audit:        t.audit.Status,
		Space:        t.cfg.Space,
		Twin:         t.cfg.Twin,
		Certificates: t.cfg.Certificates,
		Downloads:    t.cfg.Downloads,
	})
	t.metrics = m

	// All etcd servers of a process must use the default registry, even those of different clusters
	// that have the same member ID. That must not keep one from starting.
	if err != nil && t.inEtcd() {
		t.lg.Warn("failed to register some metrics", slog.Any("error", err))
		return nil
	}
	return err
}

func (t *Transport) electionMetrics() (f metrics.Elections, ok bool) {
	if t.cfg.Members == nil {
		return f, false
	}

	t.driver.inspect(func(e *engine.Engine) {
		f = metrics.Elections{
			State:      e.Arbiter().State(),
			Configured: t.membership.wanted,
			Events:     t.elections.record.countedEvents(),
			Nominees:   maps.Clone(t.elections.record.nominees),
		}
	})
	return f, true
}

func (t *Transport) healthMetrics() (h *status.Health) {
	t.driver.inspect(func(*engine.Engine) { h = t.health.describe() })
	return h
}

func (t *Transport) placementMetrics() (p *status.Placement) {
	t.driver.inspect(func(*engine.Engine) { p = t.placement.describe() })
	return p
}

func (t *Transport) orderMetrics() metrics.Order {
	f := metrics.Order{Relays: status.Relays(t.links.RelayStats())}
	peers := t.peers.all()
	for _, p := range peers {
		f.Peers = append(f.Peers, metrics.OrderPeer{Peer: p.member.String(), Relayed: p.routeName() == mesh.FabricRelay})
	}

	t.driver.inspect(func(e *engine.Engine) {
		var s status.Member
		t.orderer.describe(&s)
		f.Delivery = *s.Order
		f.Follower = status.Follower(e.ServeCounts())
		f.Confirmations = t.confirmer.counts
		f.Retries = t.proposer.counts

		for i, p := range peers {
			route, _ := e.Router().Status(p.member)
			f.Peers[i].Direct = route.Direct
		}
	})
	return f
}
