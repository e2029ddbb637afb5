package status

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// A Member describes a member's transport and its peers.
type Member struct {
	Member  fabric.MemberID `json:"member"`
	Cluster string          `json:"cluster"`
	// Incarnation increases with every start of the member.
	Incarnation uint64    `json:"incarnation"`
	Started     time.Time `json:"started"`
	// Now is when the member described itself. The age of any other time in the description is its distance
	// from Now, whatever the reader's clock shows.
	Now time.Time `json:"now,omitzero"`
	// Skew is zero in a member's own response. The raftdv command converts all times to its own clock, and sets
	// Skew to the milliseconds that it has subtracted from them.
	Skew float64 `json:"skew_ms,omitempty"`
	// WireMin and WireMax bound the supported versions of the wire protocol.
	WireMin int `json:"wire_min"`
	WireMax int `json:"wire_max"`
	// RequireFabric reports whether the fallback to rafthttp is disabled.
	RequireFabric bool `json:"require_fabric"`
	// ClusterFeatures lists the features that this member and all its peers support.
	ClusterFeatures []string `json:"cluster_features"`
	// Fabrics is in order of preference.
	Fabrics []Fabric `json:"fabrics"`
	// Health is nil unless the member is an etcd member or a raftdv.Node.
	Health *Health `json:"health,omitempty"`
	// Elections is nil if the transport does not know the cluster's membership.
	Elections *Elections `json:"elections,omitempty"`
	// Transfers lists the latest transfers of leadership from or to this member, oldest first.
	Transfers []Transfer `json:"transfers,omitempty"`
	// Placement is nil unless the member takes part in placing the leader.
	Placement *Placement `json:"placement,omitempty"`
	Order     *Order     `json:"order,omitempty"`
	// Relays is nil if relays are disabled.
	Relays *Relays `json:"relays,omitempty"`
	// Follower is nil if both quorum reads and early commit are disabled.
	Follower *Follower `json:"follower,omitempty"`
	// Rollbacks lists the members for which a disk rollback was detected while this process was
	// running.
	Rollbacks []Rollback `json:"rollbacks,omitempty"`
	// DataCheck is nil unless the member is an etcd member with the data check enabled.
	DataCheck *DataCheck `json:"data_check,omitempty"`
	// Audit is nil if the audit is disabled.
	Audit *Audit `json:"audit,omitempty"`
	// Space is nil unless the member is an etcd member.
	Space *Space `json:"space,omitempty"`
	// Certificates is empty unless the member is an etcd member that uses TLS.
	Certificates []Certificate `json:"certificates,omitempty"`
	// Downloads lists up to 16 snapshots that an etcd member is sending to clients, the longest wait first.
	Downloads []Download `json:"downloads,omitempty"`
	// Twin is nil unless the member is an empty twin.
	Twin  *Twin  `json:"twin,omitempty"`
	Peers []Peer `json:"peers"`
}

// Fabric describes one of a member's fabrics.
type Fabric struct {
	Name     string `json:"name"`
	Address  string `json:"address,omitempty"`
	MaxFrame int    `json:"max_frame,omitempty"`
	// Error explains why the fabric could not be opened. It is empty if the fabric is usable.
	Error string `json:"error,omitempty"`
}

// Peer describes a peer from one member's point of view.
type Peer struct {
	Member fabric.MemberID `json:"member"`
	URLs   []string        `json:"urls"`
	// Route is the fabric that messages to the peer use, or "rafthttp" or "none". It is "fallback" if
	// a raftdv.Node leaves them to the program's own transport.
	Route string `json:"route"`
	// ActiveSince is nil if the peer responds neither directly nor through a relay.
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
	// NewConnectionError explains why new connections to the peer keep failing although the open ones
	// work, so that a member that restarts may not return. It appears within about 40 seconds of a fault.
	NewConnectionError string `json:"new_connection_error,omitempty"`
	// OnlyAfterRestart qualifies NewConnectionError. The connections still succeed, but would fail once
	// this member has restarted and loaded its present TLS files.
	OnlyAfterRestart bool `json:"only_after_restart,omitempty"`
	// NewConnectionAge is the time in milliseconds for which a new fault may be missing from
	// NewConnectionError. It is nil if the member does not report that.
	NewConnectionAge *float64 `json:"new_connection_age_ms,omitempty"`
	// SessionError explains why udp, shm or verbs has no session with the peer.
	SessionError string `json:"session_error,omitempty"`
	// Suspected reports whether the peer has been silent for SuspectAfter or has closed its
	// connection. SuspectAfter is in milliseconds, and adapts to the delays observed.
	Suspected    bool    `json:"suspected"`
	SuspectAfter float64 `json:"suspect_after_ms"`
	// Direct reports whether this member and the peer reach each other without a relay.
	Direct bool `json:"direct"`
	// Relay is the member that relays to the peer, or has been asked to. It is zero if there is
	// none.
	Relay fabric.MemberID `json:"relay,omitempty"`
	// RelayError explains why the last attempt to use a relay failed.
	RelayError string `json:"relay_error,omitempty"`
	// Disruptive says why this member has suspected the peer of causing elections in the last ten minutes:
	// "campaigns" if it campaigns too often, "terms" if it keeps deposing healthy leaders, or "transfers" if
	// it keeps asking for leadership transfers.
	Disruptive string `json:"disruptive,omitempty"`
	// ElectionMode is the election mode that the peer announces.
	ElectionMode string `json:"election_mode,omitempty"`
	Links        []Link `json:"links"`
}

// Link describes the link to a peer on one fabric. RTT is in microseconds.
type Link struct {
	Fabric string `json:"fabric"`
	Up     bool   `json:"up"`
	// DownReason explains why the link is down.
	DownReason      string  `json:"down_reason,omitempty"`
	RTT             float64 `json:"rtt_us"`
	BytesSent       uint64  `json:"bytes_sent"`
	BytesReceived   uint64  `json:"bytes_received"`
	Retransmissions uint64  `json:"retransmissions"`
	Refused         uint64  `json:"refused"`
	Lanes           []Lane  `json:"lanes"`
}

// Lane holds the frame counters and the queue length of one lane of a link.
type Lane struct {
	Lane      string `json:"lane"`
	Sent      uint64 `json:"sent"`
	Delivered uint64 `json:"delivered"`
	Lost      uint64 `json:"lost"`
	NoCredit  uint64 `json:"no_credit"`
	// Queued counts the frames that the port has accepted and that are not acknowledged yet.
	Queued      int `json:"queued"`
	QueuedBytes int `json:"queued_bytes"`
	// CreditBytes is how much may still be sent before flow control rejects frames.
	CreditBytes int `json:"credit_bytes"`
}

// Relays describes the connections that a member relays for other members.
type Relays struct {
	// Open is the number of open connections, and Made is the total since the start. Bytes counts
	// the data forwarded by connections that have closed.
	Open  int    `json:"open"`
	Made  uint64 `json:"made"`
	Bytes uint64 `json:"bytes"`
}

// Follower counts how a member has learned of commits while it was a follower, and how it has served
// reads. Reads with which a leader tests its leadership are not counted.
type Follower struct {
	// EarlyCommits counts the commits that the member determined on its own, and LeaderCommits
	// those that it learned from the leader first.
	EarlyCommits  uint64 `json:"early_commits"`
	LeaderCommits uint64 `json:"leader_commits"`
	// QuorumReads counts the linearizable reads that a quorum answered, and LeaderReads those that
	// the leader answered.
	QuorumReads uint64 `json:"quorum_reads"`
	LeaderReads uint64 `json:"leader_reads"`
}
