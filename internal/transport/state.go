package transport

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/transport/bootstrap"
)

// State describes a transport and its peers. It contains no keys and no message contents. Member
// and cluster IDs are in hexadecimal.
type State struct {
	Member        string    `json:"member"`
	Cluster       string    `json:"cluster"`
	Incarnation   uint64    `json:"incarnation"`
	Started       time.Time `json:"started"`
	WireMin       int       `json:"wire_min"`
	WireMax       int       `json:"wire_max"`
	RequireFabric bool      `json:"require_fabric"`
	Liveness      string    `json:"liveness"`
	// ClusterFeatures lists the features that this member and all its peers support.
	ClusterFeatures []string      `json:"cluster_features"`
	Fabrics         []FabricState `json:"fabrics"`
	// Elections is nil if Config.Members is nil.
	Elections *ElectionState `json:"elections,omitempty"`
	Order     *OrderState    `json:"order,omitempty"`
	// Relays is nil if relays are disabled.
	Relays *RelayState `json:"relays,omitempty"`
	// Follower is nil if both quorum reads and early commit are disabled.
	Follower *FollowerState `json:"follower,omitempty"`
	// Rollbacks lists the members for which a disk rollback was detected while this process was
	// running.
	Rollbacks []RollbackState `json:"rollbacks,omitempty"`
	// DatabaseDifference describes how an etcd member's database differs from those of its peers. It
	// is empty if no difference is known.
	DatabaseDifference string `json:"database_difference,omitempty"`
	// Audit is nil unless Config.Audit is set.
	Audit *AuditState `json:"audit,omitempty"`
	Peers []PeerState `json:"peers"`
}

// RelayState describes the connections that a member relays for other members.
type RelayState struct {
	// Open is the number of open connections, and Made is the total since the start. Bytes counts
	// the data forwarded by connections that have closed.
	Open  int    `json:"open"`
	Made  uint64 `json:"made"`
	Bytes uint64 `json:"bytes"`
}

// FollowerState counts how a member has learned of commits and served reads while it was a
// follower.
type FollowerState struct {
	// EarlyCommits counts the commits that the member determined on its own, and LeaderCommits
	// those that it learned from the leader first.
	EarlyCommits  uint64 `json:"early_commits"`
	LeaderCommits uint64 `json:"leader_commits"`
	// QuorumReads counts the linearizable reads that a quorum answered, and LeaderReads those that
	// the leader answered.
	QuorumReads uint64 `json:"quorum_reads"`
	LeaderReads uint64 `json:"leader_reads"`
}

// FabricState describes one of a member's fabrics.
type FabricState struct {
	Name     string `json:"name"`
	Address  string `json:"address,omitempty"`
	MaxFrame int    `json:"max_frame,omitempty"`
	// Error explains why the fabric could not be opened. It is empty if the fabric is usable.
	Error string `json:"error,omitempty"`
}

// PeerState describes a peer from one member's point of view.
type PeerState struct {
	Member string   `json:"member"`
	URLs   []string `json:"urls"`
	// Route is the fabric that messages to the peer use, or "rafthttp" or "none".
	Route       string     `json:"route"`
	ActiveSince *time.Time `json:"active_since,omitempty"`
	Paused      bool       `json:"paused,omitempty"`
	Incarnation uint64     `json:"incarnation,omitempty"`
	WireVersion int        `json:"wire_version,omitempty"`
	Features    []string   `json:"features,omitempty"`
	// Authenticated reports whether the receiver of this member's frames has proved that it owns
	// the peer URL.
	Authenticated bool `json:"authenticated"`
	// TLS reports whether the connections to the peer URLs use TLS. udp and verbs are encrypted either way.
	TLS bool `json:"tls"`
	// DialError explains why there is no control stream to the peer's URL.
	DialError string `json:"dial_error,omitempty"`
	// SessionError explains why udp, shm or verbs has no session with the peer.
	SessionError string `json:"session_error,omitempty"`
	// Suspected reports whether the peer has been silent for SuspectAfter or has closed its
	// connection. SuspectAfter is in milliseconds, and adapts to the delays observed.
	Suspected    bool    `json:"suspected"`
	SuspectAfter float64 `json:"suspect_after_ms"`
	// Direct reports whether this member and the peer reach each other without a relay.
	Direct bool `json:"direct"`
	// Relay is the member that relays to the peer, or has been asked to. It is empty if there is
	// none.
	Relay string `json:"relay,omitempty"`
	// RelayError explains why the last attempt to use a relay failed.
	RelayError string `json:"relay_error,omitempty"`
	// ElectionMode is the election mode that the peer announces.
	ElectionMode string      `json:"election_mode,omitempty"`
	Links        []LinkState `json:"links"`
}

// LinkState describes the link to a peer on one fabric (network back end). RTT is in microseconds.
type LinkState struct {
	Fabric string `json:"fabric"`
	Up     bool   `json:"up"`
	// DownReason explains why the link is down.
	DownReason      string      `json:"down_reason,omitempty"`
	RTT             float64     `json:"rtt_us"`
	BytesSent       uint64      `json:"bytes_sent"`
	BytesReceived   uint64      `json:"bytes_received"`
	Retransmissions uint64      `json:"retransmissions"`
	Refused         uint64      `json:"refused"`
	Lanes           []LaneState `json:"lanes"`
}

// LaneState holds the frame counters and the queue length of one lane (traffic class) of a link.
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

// clusterFeatures returns the features that this member and all its peers support.
func (t *Transport) clusterFeatures() bootstrap.Feature {
	all := t.features()
	for _, p := range t.peers.all() {
		all &= p.process().Features
	}
	return all
}

// State returns the current state of the transport.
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
	s.DatabaseDifference = t.rollbacks.databaseDifference()
	s.Audit = auditState(t.audit)
	t.membership.describeElections(&s)
	t.orderer.describe(&s)
	if !t.cfg.DisableRelays {
		s.Relays = new(RelayState(t.local.RelayStats()))
	}
	if t.cfg.QuorumReads || t.cfg.EarlyCommit {
		r := t.driver.roundTrips()
		s.Follower = &FollowerState{
			EarlyCommits:  r.EarlyCommits,
			LeaderCommits: r.LeaderCommits,
			QuorumReads:   r.QuorumReads,
			LeaderReads:   r.LeaderReads,
		}
	}
	return s
}

func (p *peer) state(links []map[fabric.MemberID]fabric.LinkStats, reached reach.Status) PeerState {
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
		ls := LinkState{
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

func (d *driver) roundTrips() engine.ServeCounts {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.engine.ServeCounts()
}
