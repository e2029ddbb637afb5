package etcdhook

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/admin"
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

var process struct {
	sync.Mutex
	hooked     string // version of the patched server that is linked in
	configured bool
	settings   Settings
}

// MarkHooked records that the patched server is linked into this binary. The server calls it with
// its version during initialization.
func MarkHooked(version string) {
	process.Lock()
	defer process.Unlock()
	process.hooked = version
}

// Hooked returns the version of the patched server in this binary. ok is false if the binary was
// built with the unpatched server, whose transport cannot be replaced.
func Hooked() (version string, ok bool) {
	process.Lock()
	defer process.Unlock()
	return process.hooked, process.hooked != ""
}

// Configure sets the settings for later calls of [New], in place of the environment. If s is
// invalid, Configure returns the error of [Settings.Validate] and changes nothing. It is safe for
// concurrent use.
func Configure(s Settings) error {
	if err := s.Validate(); err != nil {
		return err
	}
	process.Lock()
	defer process.Unlock()
	process.configured, process.settings = true, s
	enabled.Store(new(s.Mode != ModeOff))
	return nil
}

// enabled caches the result of Enabled, which the server calls for every request.
var enabled atomic.Pointer[bool]

// Enabled reports whether the hooks in the patched server are active, which they are unless the
// mode is ModeOff. Without a call of Configure, the first call reads the mode from the environment.
func Enabled() bool {
	if on := enabled.Load(); on != nil {
		return *on
	}
	s, _ := current()
	enabled.CompareAndSwap(nil, new(s.Mode != ModeOff))
	return *enabled.Load()
}

// Hook selects one of two implementations of a function for the patched server. It returns the
// second argument, raftdv's replacement, if raftdv is enabled, and otherwise the first, etcd's
// original.
func Hook[F any](stock, hook F) F {
	if Enabled() {
		return hook
	}
	return stock
}

// Current returns the process's settings, with defaults filled in. It may parse the environment,
// so the patched server calls it when it creates a component, and not for each request. Invalid
// settings are reported by the transport that [New] returns.
func Current() Settings {
	s, _ := current()
	return s.WithDefaults()
}

// current returns the settings in force.
func current() (Settings, error) {
	process.Lock()
	defer process.Unlock()
	if process.configured {
		return process.settings, nil
	}
	s, err := FromEnviron()
	if err != nil {
		return s, err
	}
	return s, s.Validate()
}

// New returns the transport that the server must start and use. stock is the server's configured
// but unstarted rafthttp transport. If the settings are invalid, the Start method of the result
// returns the error, because the server cannot handle an error here.
func New(cfg config.ServerConfig, stock *rafthttp.Transport) Transport {
	s, err := current()
	if err != nil {
		return failedTransport{stock, fmt.Errorf("invalid raftdv settings in the environment: %w", err)}
	}
	return injectFaults(chooseTransport(s, cfg, stock), stock.ID)
}

// incarnationFile is the file in the member directory that stores the incarnation number, which
// must increase with every restart.
const incarnationFile = "dv-incarnation"

// viewFile is the file in the member directory that stores the member's votes on membership views,
// which ordered delivery uses.
const viewFile = "dv-view"

// peersFile, in the member directory, stores the last known log positions of the peers.
const peersFile = "dv-peers"

// evidenceDir is the subdirectory of etcd's member directory that stores proof that a member has
// signed conflicting messages.
const evidenceDir = "dv-evidence"

func chooseTransport(s Settings, cfg config.ServerConfig, stock *rafthttp.Transport) Transport {
	s = s.WithDefaults()
	if s.Mode != ModeOff {
		return newTransport(s, cfg, stock)
	}
	if stock.Logger != nil {
		stock.Logger.Info("raftdv: peer traffic uses rafthttp", zap.String("mode", string(s.Mode)), zap.String("member", cfg.Name))
	}
	return stock
}

// newTransport creates the transport that replaces the given rafthttp transport. s must have its
// defaults filled in.
func newTransport(s Settings, cfg config.ServerConfig, stock *rafthttp.Transport) *compat.Transport {
	mode, err := transport.ParseElectionMode(string(s.Elections))
	if err != nil {
		panic("raftdv: " + err.Error()) // cannot happen, because the settings were validated
	}
	delivery, err := transport.ParseDelivery(s.Delivery)
	if err != nil {
		panic("raftdv: " + err.Error())
	}
	t := compat.New(stock, transport.Config{
		RequireFabric: s.Mode == ModeRequire, Fabrics: s.Fabrics, ShmDir: s.ShmDir, RDMA: s.RDMA, ListenUDP: s.ListenUDP, AdvertiseUDP: s.AdvertiseUDP,
		UDPPriority: s.UDPPriority, PeerListeners: s.peerListeners, TrustFabric: s.Liveness == LivenessFabric, ControlTimeout: s.ControlTimeout,
		IncarnationFile: filepath.Join(cfg.MemberDir(), incarnationFile),
		ViewFile:        filepath.Join(cfg.MemberDir(), viewFile), Delivery: delivery, Heartbeat: s.Heartbeat, DisableRelays: s.Relays == SwitchOff,
		SuspectAfter: s.SuspectAfter, LogDir: cfg.WALDir(),
		Elections: mode, Members: membersOf(stock.Raft, stock.ID), PreVote: cfg.PreVote, CheckQuorum: true,
		Audit: s.Audit == SwitchOn, Quarantine: s.Exposed == ExposedQuarantine, EvidenceDir: filepath.Join(cfg.MemberDir(), evidenceDir),
		QuorumReads: s.QuorumReads == SwitchOn, EarlyCommit: s.EarlyCommit == SwitchOn, ConfirmLeader: true,
		HoldsConfChanges: true,
		ApplyStalled:     applyStalledOf(stock.Raft),
		ElectionTimeout:  time.Duration(cfg.ElectionTicks) * time.Duration(cfg.TickMs) * time.Millisecond,
	})
	if s.Retry == SwitchOn {
		t.Config.ProposalID = proposalID
	}
	configureRollback(t, s.Rollback, cfg)
	return t
}

// positionOf returns a function that reports the server's persisted log position, or nil if the
// server is not the patched one.
func positionOf(server any) func() (term, lastTerm, lastIndex uint64) {
	if s, ok := server.(interface {
		Position() (term, lastTerm, lastIndex uint64)
	}); ok {
		return s.Position
	}
	return nil
}

// extendedTransport lists the methods of compat.Transport that the hooks use in addition to
// Transport.
type extendedTransport interface {
	CatchUp(context.Context)
	Stored(*raft.Ready)
	Queued(*raft.Ready)
	Synced([]*raftpb.Entry)
	Read(context.Context, transport.StateMachine, func(context.Context) error) error
	Floor() uint64
	CanConfirmLeader() bool
	ConfirmLeader(ctx context.Context, fresh bool) error
	Fence(term uint64)
}

var _ extendedTransport = (*compat.Transport)(nil)

// CatchUp is called by the patched server before it passes a client request to raft. See
// [transport.Transport.CatchUp].
func CatchUp(ctx context.Context, tr any) {
	if t, ok := tr.(extendedTransport); ok {
		t.CatchUp(ctx)
	}
}

// Stored is called by the patched server after it has saved the entries and hard state of rd. If
// the server has a pipeline p, they may only have been queued. See [transport.Transport.Stored].
func Stored(tr any, p *Pipeline, rd *raft.Ready) {
	switch t, ok := tr.(extendedTransport); {
	case !ok:
	case p != nil && p.node.Pipelined():
		t.Queued(rd)
	default:
		t.Stored(rd)
	}
	if c := checkerOf(tr); c != nil {
		c.Stored(rd.HardState.GetCommit())
	}
}

// readServer is the part of the patched server that linearizable reads use.
type readServer interface {
	transport.StateMachine
	// PeerTransport returns the transport that New returned.
	PeerTransport() any
}

// Read is called by the patched server before each linearizable read. notify is etcd's own
// implementation. See [transport.Transport.Read].
//
// A health check always asks the leader, as in stock etcd. A quorum read succeeds without a leader,
// so it would report a member as healthy while no write can commit, which can last for seconds with
// a raised election timeout.
func Read(ctx context.Context, server any, notify func(context.Context) error) error {
	s, ok := server.(readServer)
	if !ok || isHealthCheck(ctx) {
		return notify(ctx)
	}
	t, ok := s.PeerTransport().(extendedTransport)
	if !ok {
		return notify(ctx)
	}
	return t.Read(ctx, s, notify)
}

// isHealthCheck reports whether ctx belongs to an HTTP request that is not a gRPC call. Only /health and /readyz read that way.
func isHealthCheck(ctx context.Context) bool {
	_, isRPC := grpc.Method(ctx)
	return !isRPC && ctx.Value(http.ServerContextKey) != nil
}

// HandleServices registers the admin API on s. The patched server calls it for every gRPC server
// that serves clients. With authentication enabled, reads require a user and changes require the
// root role.
func HandleServices(s *grpc.Server, server any) {
	admin.Register(s, admin.Authorizer{Read: permitUsers(server), Write: permitRoot(server)})
}

// authServer is the part of etcd's server that authenticates requests.
type authServer interface {
	AuthStore() auth.AuthStore
	AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error)
}

// permitUsers returns a check that admits any authenticated user, like etcd's Maintenance.Status.
// It returns nil if server is not an authServer.
func permitUsers(server any) func(context.Context) (string, error) {
	a, ok := server.(authServer)
	if !ok {
		return nil
	}
	return func(ctx context.Context) (string, error) {
		if !a.AuthStore().IsAuthEnabled() {
			return "", nil
		}
		who, err := a.AuthInfoFromCtx(ctx)
		if err == nil && who == nil {
			err = auth.ErrUserEmpty
		}
		if err != nil {
			return "", status.Error(codes.Unauthenticated, err.Error()+": authentication is on, only users may read this")
		}
		return who.Username, nil
	}
}

// permitRoot returns a check that admits only the root role, like etcd's maintenance operations. It
// returns nil if server is not an authServer.
func permitRoot(server any) func(context.Context) error {
	a, ok := server.(authServer)
	if !ok {
		return nil
	}
	return func(ctx context.Context) error {
		who, err := a.AuthInfoFromCtx(ctx)
		if err == nil {
			err = a.AuthStore().IsAdminPermitted(who)
		}
		if err != nil {
			return status.Error(codes.PermissionDenied, err.Error()+": only root may change this")
		}
		return nil
	}
}

// A failedTransport is a transport whose Start method returns err.
type failedTransport struct {
	*rafthttp.Transport
	err error
}

func (r failedTransport) Start() error { return r.err }
