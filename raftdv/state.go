package raftdv

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// DebugPath is where a server shows the state of its transports.
const DebugPath = "/debug/dv"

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

// ElectionState is what a member knows of elections.
type ElectionState struct {
	// Mode is the one in force, Wanted the one that was set, and Why says what
	// stands between the two.
	Mode           string `json:"mode"`
	ConfiguredMode string `json:"configured_mode"`
	ModeReason     string `json:"mode_reason,omitempty"`
	// Term is the highest that is known, Claimant who leads in it, if Leads, or
	// campaigns; "" if nobody.
	Term              uint64 `json:"term"`
	LeaderOrCandidate string `json:"leader_or_candidate,omitempty"`
	HasLeader         bool   `json:"has_leader"`
	// Suspected: this member suspects the claimant. Electing: an election is on.
	Suspected  bool `json:"suspected"`
	InProgress bool `json:"in_progress"`
	// AbstainReason is why this member would endorse nobody now, "" if it would.
	AbstainReason string `json:"abstain_reason,omitempty"`
	// LeaderSuspectAfter is the silence, in milliseconds, after which this member would suspect
	// its leader, if that leader has work to do. It is 0 unless another member leads.
	LeaderSuspectAfter float64 `json:"leader_suspect_after_ms,omitempty"`
	// HeldMessages counts the messages that are kept from raft now.
	HeldMessages int `json:"held_messages"`
	// Elections counts those that this member saw from their start to a leader,
	// FalseSuspicions the members that it suspected and that lived.
	Elections       uint64        `json:"elections"`
	FalseSuspicions uint64        `json:"false_suspicions"`
	Last            *LastElection `json:"last,omitempty"`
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

// features are those of this member.
func (t *Transport) features() bootstrap.Feature {
	f := bootstrap.AllFeatures
	if !t.cfg.QuorumReads {
		f &^= bootstrap.FeatureQuorumReads
	}
	if !t.cfg.EarlyCommit {
		f &^= bootstrap.FeatureEarlyCommit
	}
	if !t.cfg.ConfirmLeader {
		f &^= bootstrap.FeatureConfirmations
	}
	if t.cfg.ProposalID == nil {
		f &^= bootstrap.FeatureAttempts
	}
	if t.cfg.LogPosition == nil {
		f &^= bootstrap.FeatureMemory
	}
	if !t.cfg.Audit {
		f &^= bootstrap.FeatureClaims
	}
	if t.cfg.Delivery != DeliveryOrdered {
		f &^= bootstrap.FeatureOrdered
	}
	return f
}

// clusterFeatures are the features that this member and all its peers have:
// what needs all members is used only if its bit is in here.
func (t *Transport) clusterFeatures() bootstrap.Feature {
	all := t.features()
	for _, p := range t.peers.all() {
		all &= p.said().Features
	}
	return all
}

// State describes the transport now.
func (t *Transport) State() State {
	s := State{
		Member: t.ID.String(), Cluster: t.ClusterID.String(), Incarnation: t.incarnation, Started: t.started,
		WireMin: bootstrap.WireMin, WireMax: bootstrap.WireMax, RequireFabric: t.cfg.RequireFabric, Liveness: "peer-url",
		ClusterFeatures: t.clusterFeatures().Names(), Fabrics: []FabricState{}, Peers: []PeerState{},
	}
	if t.cfg.TrustFabric {
		s.Liveness = "fabric"
	}
	links := make([]map[fabric.MemberID]fabric.LinkStats, len(t.ports))
	for i, r := range t.ports {
		s.Fabrics = append(s.Fabrics, FabricState{Name: r.name, Address: r.addr, MaxFrame: r.caps.MaxFrame, Error: errorText(r.err)})
		links[i] = map[fabric.MemberID]fabric.LinkStats{}
		if reporter, ok := r.port.(fabric.StatsReporter); ok {
			for _, l := range reporter.Stats(nil) {
				links[i][l.Peer] = l
			}
		}
	}
	for _, p := range t.peers.all() {
		s.Peers = append(s.Peers, p.state(links))
	}
	for _, r := range t.driver.diskReturns() {
		if r.Count > 0 {
			s.Rollbacks = append(s.Rollbacks, r)
		}
	}
	s.Audit = auditState(t.driver.audit)
	t.driver.describeElections(&s)
	t.driver.describeOrder(&s)
	if !t.cfg.NoRelays {
		s.Relays = new(RelayState(t.local.Tunnels()))
	}
	if t.cfg.QuorumReads || t.cfg.EarlyCommit {
		r := t.driver.roundTrips()
		s.Follower = &FollowerState{EarlyCommits: r.CommitsEarly, LeaderCommits: r.CommitsLate, QuorumReads: r.ReadsEarly, LeaderReads: r.ReadsLate}
	}
	return s
}

func (p *peer) state(links []map[fabric.MemberID]fabric.LinkStats) PeerState {
	s := PeerState{
		Member: p.id.String(), URLs: p.control.URLs(), Route: p.routeName(), Paused: p.paused.Load(),
		Incarnation: p.incarnation(), Features: p.said().Features.Names(), Links: []LinkState{},
	}
	if since := p.activeSince(); !since.IsZero() {
		s.ActiveSince = &since
	}
	reach := p.t.driver.reach(p)
	c := p.control.State()
	s.WireVersion, s.Authenticated, s.TLS, s.DialError, s.RelayError = c.Wire, c.Proven, c.TLS, c.DialError, errorText(c.RelayError)
	if c.Relay != 0 {
		s.Relay = c.Relay.String()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.SessionError = p.sessions.reason()
	for _, r := range p.t.ports {
		if r.port == nil {
			continue
		}
		l := links[r.index][p.member]
		ls := LinkState{
			Fabric: r.name, Up: reach.Up[r.index], DownReason: errorText(p.downWhy[r.index]), RTT: float64(l.RTT) / float64(time.Microsecond),
			BytesSent: l.BytesSent, BytesReceived: l.BytesReceived, Retransmissions: l.Retransmissions, Refused: l.Refused,
		}
		if ls.Up { // why it was down may be noted late
			ls.DownReason = ""
		}
		for i, lane := range l.Lane {
			ls.Lanes = append(ls.Lanes, LaneState{
				Lane: fabric.Lane(i).String(), Sent: lane.Sent, Delivered: lane.Delivered, Lost: lane.Lost, NoCredit: lane.NoCredit,
				Queued: lane.Queued, QueuedBytes: lane.QueuedBytes, CreditBytes: lane.CreditBytes,
			})
		}
		s.Links = append(s.Links, ls)
	}
	return s
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// running are the transports of this process, for States.
var running struct {
	sync.Mutex
	list []*Transport
}

func register(t *Transport) {
	running.Lock()
	defer running.Unlock()
	running.list = append(running.list, t)
}

func unregister(t *Transport) {
	running.Lock()
	defer running.Unlock()
	running.list = slices.DeleteFunc(running.list, func(x *Transport) bool { return x == t })
}

// States describes all transports that run in this process, by member.
func States() []State {
	running.Lock()
	list := slices.Clone(running.list)
	running.Unlock()
	states := make([]State, len(list))
	for i, t := range list {
		states[i] = t.State()
	}
	slices.SortFunc(states, func(a, b State) int { return strings.Compare(a.Member, b.Member) })
	return states
}

// SetAllElections switches the arbiters of all transports that run in this
// process, and returns the ids of their members. Either all are switched or none.
func SetAllElections(m ElectionMode) (members []string, err error) {
	running.Lock()
	list := slices.Clone(running.list)
	running.Unlock()
	for _, t := range list {
		if err := t.driver.canSwitch(m); err != nil {
			return nil, fmt.Errorf("member %s: %w", t.ID, err)
		}
	}
	for _, t := range list {
		if err := t.SetElections(m); err != nil {
			return nil, fmt.Errorf("member %s: %w", t.ID, err)
		}
		members = append(members, t.ID.String())
	}
	slices.Sort(members)
	return members, nil
}

// DebugHandler shows the states of all transports that run in this process, as
// a JSON list. It has no protection of its own: serve it where the metrics are
// served.
func DebugHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		_ = enc.Encode(States())
	})
}

// newMetrics takes part in the process's metrics, where etcd shows its own.
func (t *Transport) newMetrics() *metrics.Transport {
	m, err := metrics.New(metrics.Config{
		Registry: prometheus.DefaultRegisterer, Local: t.member(), Fabrics: knownFabrics, Links: t.visitStats, Elections: t.driver.electionMetrics, Order: t.driver.orderMetrics,
		Disks: t.driver.diskMetrics, Claims: t.driver.audit.Status,
	})
	if err != nil {
		t.lg.Warn("some metrics will not be shown", zap.Error(err))
	}
	return m
}

// visitStats shows what ports count: peers are added after Start, when the ports do
// not change any more.
func (t *Transport) visitStats(visit func(name string, stats fabric.StatsReporter)) {
	for _, r := range t.ports {
		if stats, ok := r.port.(fabric.StatsReporter); ok {
			visit(r.name, stats)
		}
	}
}

func (g *driver) electionMetrics() (f metrics.Elections, ok bool) {
	if g.t.cfg.Members == nil {
		return f, false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return metrics.Elections{State: g.m.Arbiter().State(), Wanted: g.membership.wanted, Events: g.record.countedEvents(), Nominees: maps.Clone(g.record.nominees)}, true
}

func (g *driver) roundTrips() engine.RoundTrips {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.m.RoundTrips()
}

func (g *driver) orderMetrics() metrics.Order {
	var s State
	g.describeOrder(&s)
	o := s.Order
	relays := g.t.local.Tunnels()
	f := metrics.Order{
		View: o.View, Origin: o.Origin, Members: len(o.Members), Member: o.Member, Changing: o.Changing, Views: o.Views, Left: o.Left, Sent: o.Sent, Delivered: o.Delivered,
		Faults: o.Faults, Ahead: o.Ahead, NotSent: o.NotSent, RoundTrips: metrics.RoundTrips(g.roundTrips()), RelaysOpen: relays.Open, RelaysMade: relays.Made, RelayBytes: relays.Bytes,
		Confirmations: g.confirmationCounts(), Retries: g.retryCounts(),
	}
	for _, p := range g.t.peers.all() {
		f.Peers = append(f.Peers, metrics.OrderPeer{Peer: p.id.String(), Linked: g.reach(p).Direct, Relayed: p.routeName() == FabricRelay})
	}
	return f
}
