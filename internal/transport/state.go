package transport

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/transport/bootstrap"
	"github.com/raftdv/dv/raftdv/status"
)

// clusterFeatures returns the features that this member and all its peers support.
func (t *Transport) clusterFeatures() bootstrap.Feature {
	all := t.features()
	for _, p := range t.peers.all() {
		all &= p.process().Features
	}
	return all
}

// State returns the current state of the transport.
func (t *Transport) State() status.Member {
	s := status.Member{
		Member:          t.ID.String(),
		Cluster:         t.ClusterID.String(),
		Incarnation:     t.incarnation,
		Started:         t.started,
		WireMin:         bootstrap.WireMin,
		WireMax:         bootstrap.WireMax,
		RequireFabric:   t.cfg.RequireFabric,
		Liveness:        "peer-url",
		ClusterFeatures: t.clusterFeatures().Names(),
		Fabrics:         []status.Fabric{},
		Peers:           []status.Peer{},
	}
	if t.cfg.TrustFabric {
		s.Liveness = "fabric"
	}
	links := make([]map[fabric.MemberID]fabric.LinkStats, len(t.ports.list))
	for i, r := range t.ports.list {
		s.Fabrics = append(s.Fabrics, status.Fabric{Name: r.name, Address: r.addr, MaxFrame: r.caps.MaxFrame, Error: errorText(r.err)})
		links[i] = map[fabric.MemberID]fabric.LinkStats{}
		if reporter, ok := r.port.(fabric.StatsReporter); ok {
			for _, l := range reporter.Stats(nil) {
				links[i][l.Peer] = l
			}
		}
	}
	for _, p := range t.peers.all() {
		s.Peers = append(s.Peers, p.state(links, t.driver.reach(p)))
	}
	for _, r := range t.rollbacks.states() {
		if r.Count > 0 {
			s.Rollbacks = append(s.Rollbacks, r)
		}
	}
	s.DatabaseDifference = t.rollbacks.databaseDifference()
	s.Audit, _ = t.audit.Status()
	t.membership.describeElections(&s)
	t.orderer.describe(&s)
	if !t.cfg.DisableRelays {
		s.Relays = new(status.Relays(t.local.RelayStats()))
	}
	if t.cfg.QuorumReads || t.cfg.EarlyCommit {
		s.Follower = new(status.Follower(t.driver.roundTrips()))
	}
	return s
}

func (p *peer) state(links []map[fabric.MemberID]fabric.LinkStats, reached reach.Status) status.Peer {
	s := status.Peer{
		Member:      p.id.String(),
		URLs:        p.control.URLs(),
		Route:       p.routeName(),
		Paused:      p.paused.Load(),
		Incarnation: p.incarnation(),
		Features:    p.process().Features.Names(),
		Links:       []status.Link{},
	}
	if since := p.activeSince(); !since.IsZero() {
		s.ActiveSince = &since
	}
	c := p.control.State()
	s.WireVersion = c.Wire
	s.Authenticated = c.Authenticated
	s.TLS = c.TLS
	s.DialError = c.DialError
	s.RelayError = errorText(c.RelayError)
	if c.Relay != 0 {
		s.Relay = c.Relay.String()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.SessionError = p.sessions.reason()
	for _, r := range p.ports.list {
		if r.port == nil {
			continue
		}
		l := links[r.index][p.member]
		ls := status.Link{
			Fabric:          r.name,
			Up:              reached.Up[r.index],
			DownReason:      errorText(p.downReason[r.index]),
			RTT:             float64(l.RTT) / float64(time.Microsecond),
			BytesSent:       l.BytesSent,
			BytesReceived:   l.BytesReceived,
			Retransmissions: l.Retransmissions,
			Refused:         l.Refused,
		}
		// Clear the reason for a link that is up, because a stale one may have been recorded after
		// it came up.
		if ls.Up {
			ls.DownReason = ""
		}
		for i, lane := range l.Lane {
			ls.Lanes = append(ls.Lanes, status.Lane{
				Lane:        fabric.Lane(i).String(),
				Sent:        lane.Sent,
				Delivered:   lane.Delivered,
				Lost:        lane.Lost,
				NoCredit:    lane.NoCredit,
				Queued:      lane.Queued,
				QueuedBytes: lane.QueuedBytes,
				CreditBytes: lane.CreditBytes,
			})
		}
		s.Links = append(s.Links, ls)
	}
	return s
}

func (d *driver) roundTrips() engine.ServeCounts {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.engine.ServeCounts()
}
