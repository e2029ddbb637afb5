package transport

import (
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// clusterFeatures returns the features that this member and all its peers support.
func (t *Transport) clusterFeatures() uint64 {
	all := t.features()
	for _, p := range t.peers.all() {
		all &= p.process().Features
	}
	return all
}

// State returns the current state of the transport.
func (t *Transport) State() status.Member {
	self := mesh.Identity{ID: t.self(), Incarnation: t.incarnation}
	s := netstatus.Member(self, &t.cfg.Network, t.ports.list, t.links.RelayStats())
	s.Started = t.started
	s.RequireFabric = t.cfg.RequireFabric
	s.ClusterFeatures = describeFeatures(t.clusterFeatures())

	for _, p := range t.peers.all() {
		s.Peers = append(s.Peers, p.state())
	}

	for _, r := range t.rollbacks.states() {
		if r.Count > 0 {
			s.Rollbacks = append(s.Rollbacks, r)
		}
	}
	s.Health = t.health.describe()
	s.DataCheck, _ = t.dataCheck.describe()

	s.Audit, _ = t.audit.Status()
	t.membership.describeElections(&s)
	t.orderer.describe(&s)
	if t.cfg.QuorumReads || t.cfg.EarlyCommit {
		s.Follower = new(status.Follower(t.driver.roundTrips()))
	}
	return s
}

func (p *peer) state() status.Peer {
	s := netstatus.Peer(p.member, p.links.State(), p.ports.list)
	s.Route = p.routeName()
	s.Paused = p.links.Paused()
	s.Incarnation = p.incarnation() // It returns to 0 if the peer is replaced by stock etcd.
	s.Features = describeFeatures(p.process().Features)

	if since := p.activeSince(); !since.IsZero() {
		s.ActiveSince = &since
	}
	return s
}

func (d *driver) roundTrips() engine.ServeCounts {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.engine.ServeCounts()
}
