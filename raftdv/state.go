package raftdv

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

// State is what a transport knows of itself and its peers: no keys and no
// contents of messages. Ids are in hexadecimal.
type State struct {
	Member        string    `json:"member"`
	Cluster       string    `json:"cluster"`
	Incarnation   uint64    `json:"incarnation"`
	Started       time.Time `json:"started"`
	WireMin       int       `json:"wire_min"`
	WireMax       int       `json:"wire_max"`
	RequireFabric bool      `json:"require_fabric"`
	Liveness      string    `json:"liveness"`
	// Features that every member of the cluster has.
	ClusterFeatures []string      `json:"cluster_features"`
	Fabrics         []FabricState `json:"fabrics"`
	// Elections is absent where nobody tells the transport who the members are.
	Elections *ElectionState `json:"elections,omitempty"`
	Order     *OrderState    `json:"order,omitempty"`
	// Relays is absent where they are switched off.
	Relays *RelayState `json:"relays,omitempty"`
	// Follower is absent if both quorum reads and early commit are disabled.
	Follower *FollowerState `json:"follower,omitempty"`
	// Rollbacks are those of members that came back with less than they had while this process ran.
	Rollbacks []RollbackState `json:"rollbacks,omitempty"`
	// Audit is absent where they are switched off.
	Audit *AuditState `json:"audit,omitempty"`
	Peers []PeerState `json:"peers"`
}

// RelayState is what a member relays for others.
type RelayState struct {
	// Open counts the connections that it keeps now, Made those since its start, Bytes
	// what those that have ended passed on.
	Open  int    `json:"open"`
	Made  uint64 `json:"made"`
	Bytes uint64 `json:"bytes"`
}

// FollowerState counts how a member served its clients since its start, while it was no leader.
type FollowerState struct {
	// EarlyCommits: it found out by itself what is committed. CommitsLate: the leader said so first.
	EarlyCommits  uint64 `json:"early_commits"`
	LeaderCommits uint64 `json:"leader_commits"`
	// QuorumReads were answered by a majority, ReadsLate by the leader.
	QuorumReads uint64 `json:"quorum_reads"`
	LeaderReads uint64 `json:"leader_reads"`
}

// FabricState is one fabric of a member.
type FabricState struct {
	Name     string `json:"name"`
	Address  string `json:"address,omitempty"`
	MaxFrame int    `json:"max_frame,omitempty"`
	// Error says why it cannot be used.
	Error string `json:"error,omitempty"`
}

// PeerState is one peer as a member sees it.
type PeerState struct {
	Member string   `json:"member"`
	URLs   []string `json:"urls"`
	// Route is the fabric that messages to this peer take.
	Route       string     `json:"route"`
	ActiveSince *time.Time `json:"active_since,omitempty"`
	Paused      bool       `json:"paused,omitempty"`
	Incarnation uint64     `json:"incarnation,omitempty"`
	WireVersion int        `json:"wire_version,omitempty"`
	Features    []string   `json:"features,omitempty"`
	// Authenticated: the one that receives our frames showed that it owns the peer URL.
	Authenticated bool `json:"authenticated"`
	// TLS reports whether the connections to the peer URLs use TLS. udp and verbs are encrypted either way.
	TLS bool `json:"tls"`
	// DialError is why there is no control stream to the peer's URL.
	DialError string `json:"dial_error,omitempty"`
	// SessionError is why neither udp nor shm has a session with this peer.
	SessionError string `json:"session_error,omitempty"`
	// Suspected: it was not heard for SuspectAfter (in milliseconds, adapted to
	// the pauses that were observed), or its connection was closed.
	Suspected    bool    `json:"suspected"`
	SuspectAfter float64 `json:"suspect_after_ms"`
	// Linked: this member and the peer hear each other without a relay.
	Linked bool `json:"linked"`
	// Relay is the member by which the peer is reached, or was asked for, "" if none is.
	Relay string `json:"relay,omitempty"`
	// RelayError is why the last relay could not be had.
	RelayError string `json:"relay_error,omitempty"`
	// ElectionMode is what the peer says of its arbiter.
	ElectionMode string      `json:"election_mode,omitempty"`
	Links        []LinkState `json:"links"`
}

// LinkState is a peer's link on one fabric.
type LinkState struct {
	Fabric string `json:"fabric"`
	Up     bool   `json:"up"`
	// DownReason says why.
	DownReason      string      `json:"down_reason,omitempty"`
	RTT             float64     `json:"rtt_us"`
	BytesSent       uint64      `json:"bytes_sent"`
	BytesReceived   uint64      `json:"bytes_received"`
	Retransmissions uint64      `json:"retransmissions"`
	Refused         uint64      `json:"refused"`
	Lanes           []LaneState `json:"lanes"`
}

// LaneState is one lane of a link.
type LaneState struct {
	Lane        string `json:"lane"`
	Sent        uint64 `json:"sent"`
	Delivered   uint64 `json:"delivered"`
	Lost        uint64 `json:"lost"`
	NoCredit    uint64 `json:"no_credit"`
	Queued      int    `json:"queued"`
	QueuedBytes int    `json:"queued_bytes"`
	CreditBytes int    `json:"credit_bytes"`
}

// clusterFeatures are the features that this member and all its peers have:
// what needs all members is used only if its bit is in here.
func (t *Transport) clusterFeatures() bootstrap.Feature {
	all := t.features()
	for _, p := range t.peers.all() {
		all &= p.process().Features
	}
	return all
}

// State describes the transport now.
func (t *Transport) State() State {
	s := State{
		Member:          t.ID.String(),
		Cluster:         t.ClusterID.String(),
		Incarnation:     t.incarnation,
		Started:         t.started,
		WireMin:         bootstrap.WireMin,
		WireMax:         bootstrap.WireMax,
		RequireFabric:   t.cfg.RequireFabric,
		Liveness:        "peer-url",
		ClusterFeatures: t.clusterFeatures().Names(),
		Fabrics:         []FabricState{},
		Peers:           []PeerState{},
	}
	if t.cfg.TrustFabric {
		s.Liveness = "fabric"
	}
	links := make([]map[fabric.MemberID]fabric.LinkStats, len(t.ports.list))
	for i, r := range t.ports.list {
		s.Fabrics = append(s.Fabrics, FabricState{Name: r.name, Address: r.addr, MaxFrame: r.caps.MaxFrame, Error: errorText(r.err)})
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
	s.Audit = auditState(t.audit)
	t.membership.describeElections(&s)
	t.orderer.describe(&s)
	if !t.cfg.NoRelays {
		s.Relays = new(RelayState(t.local.Tunnels()))
	}
	if t.cfg.QuorumReads || t.cfg.EarlyCommit {
		r := t.driver.roundTrips()
		s.Follower = &FollowerState{
			EarlyCommits:  r.CommitsEarly,
			LeaderCommits: r.CommitsLate,
			QuorumReads:   r.ReadsEarly,
			LeaderReads:   r.ReadsLate,
		}
	}
	return s
}

func (p *peer) state(links []map[fabric.MemberID]fabric.LinkStats, reach engine.Reach) PeerState {
	s := PeerState{
		Member:      p.id.String(),
		URLs:        p.control.URLs(),
		Route:       p.routeName(),
		Paused:      p.paused.Load(),
		Incarnation: p.incarnation(),
		Features:    p.process().Features.Names(),
		Links:       []LinkState{},
	}
	if since := p.activeSince(); !since.IsZero() {
		s.ActiveSince = &since
	}
	c := p.control.State()
	s.WireVersion = c.Wire
	s.Authenticated = c.Proven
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
		ls := LinkState{
			Fabric:          r.name,
			Up:              reach.Up[r.index],
			DownReason:      errorText(p.downReason[r.index]),
			RTT:             float64(l.RTT) / float64(time.Microsecond),
			BytesSent:       l.BytesSent,
			BytesReceived:   l.BytesReceived,
			Retransmissions: l.Retransmissions,
			Refused:         l.Refused,
		}
		if ls.Up { // why it was down may be noted late
			ls.DownReason = ""
		}
		for i, lane := range l.Lane {
			ls.Lanes = append(ls.Lanes, LaneState{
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

func (d *driver) roundTrips() engine.RoundTrips {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.engine.RoundTrips()
}
