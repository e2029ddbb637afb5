package transport

import (
	"maps"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/raftdv/status"
)

// newMetrics registers the transport's metrics in the default Prometheus registry, which etcd also
// uses.
func (t *Transport) newMetrics() *metrics.Transport {
	m, err := metrics.New(metrics.Config{
		Registry:    prometheus.DefaultRegisterer,
		WithoutEtcd: !t.hasFallback,
		Local:       t.self(),
		Fabrics:     knownFabrics,
		Links:       t.ports.visitStats,
		Elections:   t.electionMetrics,
		Order:       t.orderMetrics,
		Disks:       t.rollbacks.stats,
		Audit:       t.audit.Status,
	})
	if err != nil {
		t.lg.Warn("failed to register some metrics", zap.Error(err))
	}
	return m
}

func (t *Transport) electionMetrics() (f metrics.Elections, ok bool) {
	if t.cfg.Members == nil {
		return f, false
	}
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return metrics.Elections{State: t.driver.engine.Arbiter().State(), Configured: t.membership.wanted, Events: t.elections.record.countedEvents(), Nominees: maps.Clone(t.elections.record.nominees)}, true
}

func (t *Transport) orderMetrics() metrics.Order {
	var s status.Member
	t.orderer.describe(&s)
	o := s.Order
	relays := t.local.RelayStats()
	f := metrics.Order{
		View:             o.View,
		Origin:           o.Origin,
		Members:          len(o.Members),
		Member:           o.Member,
		Changing:         o.Changing,
		Views:            o.Views,
		Exclusions:       o.Exclusions,
		Sent:             o.Sent,
		Delivered:        o.Delivered,
		Faults:           o.Faults,
		SkewedTimestamps: o.SkewedTimestamps,
		NotSent:          o.NotSent,
		RoundTrips:       metrics.RoundTrips(t.driver.roundTrips()),
		RelaysOpen:       relays.Open,
		RelaysMade:       relays.Made,
		RelayBytes:       relays.Bytes,
		Confirmations:    t.confirmer.stats(),
		Retries:          t.proposer.stats(),
	}
	for _, p := range t.peers.all() {
		f.Peers = append(f.Peers, metrics.OrderPeer{
			Peer:    p.id.String(),
			Direct:  t.driver.reach(p).Direct,
			Relayed: p.routeName() == FabricRelay,
		})
	}
	return f
}
