package hooks

import (
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peek"
	"github.com/raftdv/dv/internal/etcd/proposal"
	"github.com/raftdv/dv/internal/transport"
)

// These are the transport's files in the member directory. docs/contributing/formats.md lists all files.
const (
	// incarnationFile stores the incarnation number, which must increase with every restart.
	incarnationFile = "dv-incarnation"
	// viewFile stores the member's votes on membership views, which ordered delivery uses.
	viewFile = "dv-view"
	// peersFile stores the last known log positions of the peers.
	peersFile = "dv-peers"
	// windowFile exists while the leader may rely on this member for an election timeout.
	windowFile = "dv-window"
	// evidenceDir stores proof that a member has signed conflicting messages.
	evidenceDir = "dv-evidence"
)

// transportConfig returns the whole configuration of the member's transport. The data check, the supervisor and the
// detector of twins must exist.
func (m *Member) transportConfig() transport.Config {
	s := m.settings
	o := s.Engine
	file := func(name string) string { return filepath.Join(m.cfg.MemberDir(), name) }

	c := transport.Config{
		Network: s.Network,
		SettingNames: map[string]string{
			"Fabrics":      "--dv-fabrics",
			"ShmDir":       "--dv-shm-dir",
			"ListenUDP":    "--dv-listen-udp",
			"AdvertiseUDP": "--dv-advertise-udp",
			"Priority":     "--dv-priority",
		},
		PeerListeners: s.PeerListeners,
		RequireFabric: s.RequireFabric,

		IncarnationFile: file(incarnationFile),
		ViewFile:        file(viewFile),
		EvidenceDir:     file(evidenceDir),
		WindowFile:      file(windowFile),
		LogDir:          m.cfg.WALDir(),

		Elections:       o.Elections,
		SuspectAfter:    s.SuspectAfter,
		ElectionTimeout: m.cfg.ElectionTimeout(),
		PreVote:         m.cfg.PreVote,
		CheckQuorum:     true, // etcd always enables it.
		Members:         membersOf(m.server),

		Health:               &transport.HealthConfig{Program: m.supervisor, Transfers: o.LeaderTransfer, Refuses: o.Drain},
		Placement:            o.Placement,
		LeaderPriority:       o.LeaderPriority,
		DropTransferRequests: s.DropTransferRequests,

		CheckProposal:    proposal.Validator{IsKnown: m.isOrWasMember}.Check,
		Abandoned:        func(e *raftpb.Entry) bool { return m.proposed.Abandoned(m.server.MemberID(), e) },
		QuorumReads:      o.QuorumReads,
		EarlyCommit:      o.EarlyCommit,
		EarlyAnswers:     o.EarlyAnswers,
		MayCommitEarly:   peek.WritesKeys,
		ConfirmLeader:    o.Confirm, // for leases.Lessor
		HoldsConfChanges: true,      // in guard.Node

		Audit:           o.Audit,
		StrictAudit:     o.Strict,
		Log:             m.server.DVLog(),
		LogPosition:     m.server.DVLogPosition,
		IgnoreRollbacks: !o.RollbackDetection,

		Space:        m.spaceReader(),
		Twin:         m.twin.Twin,
		Certificates: m.certificates.Certificates,
		Downloads:    m.downloads.Downloads,

		Registerer: prometheus.DefaultRegisterer,
	}

	if o.Ordered {
		c.Delivery = transport.DeliveryOrdered
	}
	if o.Retries {
		c.ProposalID = peek.ProposalID
	}
	if m.dataCheck != nil {
		c.DataCheck = m.dataCheck
	}

	// The transport detects a log that has lost entries, and a second process with this member's ID.
	if o.RollbackDetection {
		c.PeerPositionsFile = file(peersFile)
		c.OnFatal = m.exitRolledBack
		c.KnownURLs = knownURLs(m.server, m.cfg.ForceNewCluster)
		c.OnDuplicate = m.reportDuplicate
	}
	return c
}
