package transport

import (
	"log/slog"
	"maps"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// startMetrics creates the transport's metrics and registers them with Config.Registerer.
func (t *Transport) startMetrics() error {
	m, err := metrics.New(metrics.Config{
		Registry:    t.cfg.Registerer,
		WithoutEtcd: !t.hasFallback,
		Local:       t.self(),
		Fabrics:     mesh.KnownFabrics(),
		Links:       netstatus.LinkSource(t.ports.list),
		Health:      t.health.describe,
		Elections:   t.electionMetrics,
		Order:       t.orderMetrics,
		Disks:       t.rollbacks.stats,
		DataCheck:   t.dataCheck.describe,
		Audit:       t.audit.Status,
	})
	t.metrics = m

	// All etcd servers of a process must use the default registry, even those of different clusters
	// that have the same member ID. That must not keep one from starting.
	if err != nil && t.hasFallback {
		t.lg.Warn("failed to register some metrics", slog.Any("error", err))
		return nil
	}
	return err
}

func (t *Transport) electionMetrics() (f metrics.Elections, ok bool) {
	if t.cfg.Members == nil {
		return f, false
	}

	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return metrics.Elections{
		State:      t.driver.engine.Arbiter().State(),
		Configured: t.membership.wanted,
		Events:     t.elections.record.countedEvents(),
		Nominees:   maps.Clone(t.elections.record.nominees),
	}, true
}

func (t *Transport) orderMetrics() metrics.Order {
	var s status.Member
	t.orderer.describe(&s)

	f := metrics.Order{
		Delivery:      *s.Order,
		Relays:        status.Relays(t.links.RelayStats()),
		Follower:      status.Follower(t.driver.roundTrips()),
		Confirmations: t.confirmer.stats(),
		Retries:       t.proposer.stats(),
	}
	for _, p := range t.peers.all() {
		f.Peers = append(f.Peers, metrics.OrderPeer{
			Peer:    p.id.String(),
			Direct:  t.driver.reach(p).Direct,
			Relayed: p.routeName() == mesh.FabricRelay,
		})
	}
	return f
}
