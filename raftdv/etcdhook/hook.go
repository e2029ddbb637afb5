package etcdhook

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/etcd/peek"
	"github.com/raftdv/dv/internal/transport"
)

// Transport is the interface that the etcd server requires of its peer transport. The server
// asserts Pausable without a check, and its tests call CutPeer and MendPeer.
type Transport interface {
	rafthttp.Transporter
	rafthttp.Pausable
	CutPeer(types.ID)
	MendPeer(types.ID)
}

var _ Transport = (*rafthttp.Transport)(nil)

// New returns the transport that the server must start and use, and gives the server's [Member] the
// settings that are now in force. stock is the server's configured but unstarted rafthttp transport.
// If the settings are invalid, the Start method of the result returns the error, because the server
// cannot handle an error here.
func New(server Server, stock *rafthttp.Transport) Transport {
	s, err := current()
	if err != nil {
		return failedTransport{Transport: stock, err: fmt.Errorf("invalid raftdv settings in the environment: %w", err)}
	}

	// New is the only hook that runs in this mode. The Member stays zero.
	if s.Mode == ModeOff {
		stock.Logger.Info("raftdv: peer traffic uses rafthttp",
			zap.String("mode", string(s.Mode)), zap.String("member", server.Config().Name))
		return injectFaults(stock, stock.ID)
	}

	if len(s.Disable) > 0 {
		stock.Logger.Info("raftdv: features are disabled", zap.String("features", joinList(s.Disable)))
	}

	m := server.DVMember()
	m.init(server, s.withDefaults(), stock)
	return injectFaults(m.transport, stock.ID)
}

// incarnationFile is the file in the member directory that stores the incarnation number, which
// must increase with every restart.
const incarnationFile = "dv-incarnation"

// viewFile is the file in the member directory that stores the member's votes on membership views,
// which ordered delivery uses.
const viewFile = "dv-view"

// peersFile, in the member directory, stores the last known log positions of the peers.
const peersFile = "dv-peers"

// windowFile, in the member directory, exists while the leader may rely on this member for an election timeout.
const windowFile = "dv-window"

// evidenceDir is the subdirectory of etcd's member directory that stores proof that a member has
// signed conflicting messages.
const evidenceDir = "dv-evidence"

// newTransport creates the transport that replaces the given rafthttp transport. s must have its
// defaults filled in.
func newTransport(s Settings, server Server, stock *rafthttp.Transport) *compat.Transport {
	o := s.engineOptions()
	cfg := server.Config()
	t := compat.New(stock, transport.Config{
		Network: mesh.Config{
			Fabrics:        s.Fabrics,
			ShmDir:         s.ShmDir,
			RDMA:           s.RDMA,
			ListenUDP:      s.ListenUDP,
			AdvertiseUDP:   s.AdvertiseUDP,
			Priority:       s.Priority,
			ControlTimeout: s.ControlTimeout,
			DisableRelays:  !o.Relays,
		},
		SettingNames: map[string]string{
			"Fabrics":      "--dv-fabrics",
			"ShmDir":       "--dv-shm-dir",
			"ListenUDP":    "--dv-listen-udp",
			"AdvertiseUDP": "--dv-advertise-udp",
			"Priority":     "--dv-priority",
		},
		PeerListeners: s.peerListeners,
		RequireFabric: s.Mode == ModeRequire,

		IncarnationFile: filepath.Join(cfg.MemberDir(), incarnationFile),
		ViewFile:        filepath.Join(cfg.MemberDir(), viewFile),
		EvidenceDir:     filepath.Join(cfg.MemberDir(), evidenceDir),
		WindowFile:      filepath.Join(cfg.MemberDir(), windowFile),
		LogDir:          cfg.WALDir(),

		Elections:       o.Elections,
		SuspectAfter:    s.SuspectAfter,
		ElectionTimeout: time.Duration(cfg.ElectionTicks) * time.Duration(cfg.TickMs) * time.Millisecond,
		PreVote:         cfg.PreVote,
		CheckQuorum:     true, // etcd always enables it.
		Members:         membersOf(server),

		Placement:            o.Placement,
		LeaderPriority:       o.LeaderPriority,
		DropTransferRequests: s.dropTransferRequests,

		Audit:            o.Audit,
		StrictAudit:      o.Strict,
		Log:              server.DVLog(),
		QuorumReads:      o.QuorumReads,
		EarlyCommit:      o.EarlyCommit,
		EarlyAnswers:     o.EarlyAnswers,
		MayCommitEarly:   peek.WritesKeys,
		ConfirmLeader:    o.Confirm, // for leases.Lessor
		HoldsConfChanges: true,      // in guard.Node

		Registerer: prometheus.DefaultRegisterer,
	})
	if o.Ordered {
		t.Config.Delivery = transport.DeliveryOrdered
	}
	if o.Retries {
		t.Config.ProposalID = peek.ProposalID
	}
	return t
}

// A failedTransport is a transport whose Start method returns err.
type failedTransport struct {
	*rafthttp.Transport
	err error
}

func (r failedTransport) Start() error { return r.err }
