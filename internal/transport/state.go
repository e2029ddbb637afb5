package transport

import (
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network/reach"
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
	if t.cfg.Space != nil {
		s.Space = t.cfg.Space()
	}
	if t.cfg.Twin != nil {
		s.Twin = t.cfg.Twin()
	}
	if t.cfg.Certificates != nil {
		s.Certificates = t.cfg.Certificates()
	}
	if t.cfg.Downloads != nil {
		s.Downloads = t.cfg.Downloads()
	}

	peers := t.peers.all()
	routes := make([]reach.Status, len(peers))
	var detected election.State
	t.driver.inspect(func(e *engine.Engine) {
		for i, p := range peers {
			routes[i], _ = e.Router().Status(p.member)
		}
		for _, r := range t.rollbacks.states() {
			if r.Count > 0 {
				s.Rollbacks = append(s.Rollbacks, r)
			}
		}

		s.Health = t.health.describe()
		s.Placement = t.placement.describe()
		s.Elections, detected = t.membership.describeElections()
		for _, l := range e.Transfers.Log() {
			transfer := status.Transfer{Term: l.Term, From: l.From, To: l.To, Reason: l.Reason, Cause: causeNames[l.Cause]}
			s.Transfers = append(s.Transfers, transfer)
		}
		t.orderer.describe(&s)
		if t.cfg.QuorumReads || t.cfg.EarlyCommit {
			s.Follower = new(status.Follower(e.ServeCounts()))
		}
	})

	for i, p := range peers {
		s.Peers = append(s.Peers, p.state(routes[i]))
	}
	describeSuspicions(s.Peers, &detected)
	s.DataCheck, _ = t.dataCheck.describe()
	s.Audit, _ = t.audit.Status()
	netstatus.SetNow(&s)
	return s
}

func (p *peer) state(route reach.Status) status.Peer {
	s := netstatus.Peer(p.member, p.links.StateWith(route), p.ports.list)
	s.Route = p.routeName()
	s.Paused = p.links.Paused()
	s.Incarnation = p.incarnation() // It returns to 0 if the peer is replaced by stock etcd.
	s.Features = describeFeatures(p.process().Features)
	p.dials.describe(&s)

	if since := p.respondingSince(); !since.IsZero() {
		s.ActiveSince = &since
	}
	return s
}

// inspect calls read with mu held, on behalf of the status or the metrics. read must only copy state. However
// many callers there are, a heartbeat waits for at most one of them.
//
// A copy that could be read without mu would have to be renewed all the time, or it could claim that a member
// may stop just after another has failed.
func (d *driver) inspect(read func(e *engine.Engine)) {
	d.scrapes.Lock()
	defer d.scrapes.Unlock()

	d.mu.Lock()
	defer d.mu.Unlock()
	read(d.engine)
}
