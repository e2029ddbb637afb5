package etcdhook

import (
	"context"
	"fmt"
	"net"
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

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin"
)

// Transport is what the etcd server needs of its peer transport. It asserts
// Pausable without a check and calls CutPeer and MendPeer in its tests.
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

// MarkHooked is called by the patched server when it is linked in; version is
// the server's.
func MarkHooked(version string) {
	process.Lock()
	defer process.Unlock()
	process.hooked = version
}

// Hooked returns the version of the patched server in this binary, or false
// if the binary was built with the untouched server, whose transport nothing
// can replace.
func Hooked() (version string, ok bool) {
	process.Lock()
	defer process.Unlock()
	return process.hooked, process.hooked != ""
}

// Configure sets what New uses from now on, in place of the environment. It
// returns what s.Validate returns, and changes nothing if that is an error.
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
// mode is Off. Without a call of Configure, the first call reads the mode from the environment.
func Enabled() bool {
	if on := enabled.Load(); on != nil {
		return *on
	}
	s, _ := current()
	enabled.CompareAndSwap(nil, new(s.Mode != ModeOff))
	return *enabled.Load()
}

// Hook returns the function that the patched server calls in place of stock. That is hook if the
// hooks are enabled, and stock itself otherwise.
func Hook[F any](stock, hook F) F {
	if Enabled() {
		return hook
	}
	return stock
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

// New returns the transport that the server starts and uses. stock is filled
// in and not started. An error of the settings comes out of the transport's
// Start, as the server has no other place for it.
func New(cfg config.ServerConfig, stock *rafthttp.Transport) Transport {
	s, err := current()
	if err != nil {
		return failedTransport{stock, fmt.Errorf("raftdv settings of the environment: %w", err)}
	}
	return injectFaults(chooseTransport(s, cfg, stock), stock.ID)
}

// incarnationFile keeps, in the member's directory, what makes its
// incarnations rise.
const incarnationFile = "dv-incarnation"

// viewFile keeps its votes on views there.
const viewFile = "dv-view"

// peersFile keeps what it knows of others' disks there.
const peersFile = "dv-peers"

// evidenceDir keeps evidence against members there.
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

// newTransport makes the transport that takes stock's place; s has no zero fields
// but the addresses.
func newTransport(s Settings, cfg config.ServerConfig, stock *rafthttp.Transport) *raftdv.Transport {
	mode, err := raftdv.ParseElectionMode(string(s.Elections))
	if err != nil {
		panic("raftdv: " + err.Error()) // settings were validated
	}
	delivery, err := raftdv.ParseDelivery(s.Delivery)
	if err != nil {
		panic("raftdv: " + err.Error())
	}
	t := &raftdv.Transport{
		Logger: stock.Logger, DialTimeout: stock.DialTimeout, DialRetryFrequency: stock.DialRetryFrequency, TLSInfo: stock.TLSInfo,
		ID: stock.ID, URLs: stock.URLs, ClusterID: stock.ClusterID, Raft: stock.Raft, Snapshotter: stock.Snapshotter,
		ServerStats: stock.ServerStats, LeaderStats: stock.LeaderStats, ErrorC: stock.ErrorC,
		Config: raftdv.Config{
			RequireFabric: s.Mode == ModeRequire, Fabrics: s.Fabrics, ShmDir: s.ShmDir, RDMA: s.RDMA, ListenUDP: s.ListenUDP, AdvertiseUDP: s.AdvertiseUDP,
			UDPPriority: s.UDPPriority, PeerListener: s.peerListener, TrustFabric: s.Liveness == LivenessFabric, ControlTimeout: s.ControlTimeout,
			IncarnationFile: filepath.Join(cfg.MemberDir(), incarnationFile),
			ViewFile:        filepath.Join(cfg.MemberDir(), viewFile), Delivery: delivery, Heartbeat: s.Heartbeat, DisableRelays: s.Relays == SwitchOff,
			SuspectAfter: s.SuspectAfter, LogDir: cfg.WALDir(),
			Elections: mode, Members: membersOf(stock.Raft, stock.ID), PreVote: cfg.PreVote, CheckQuorum: true,
			Audit: s.Audit == SwitchOn, Quarantine: s.Exposed == ExposedQuarantine, EvidenceDir: filepath.Join(cfg.MemberDir(), evidenceDir),
			QuorumReads: s.QuorumReads == SwitchOn, EarlyCommit: s.EarlyCommit == SwitchOn, ConfirmLeader: true,
			ElectionTimeout: time.Duration(cfg.ElectionTicks) * time.Duration(cfg.TickMs) * time.Millisecond,
		},
	}
	if s.Retry == SwitchOn {
		t.Config.ProposalID = proposalID
	}
	configureRollback(t, s.Rollback, cfg)
	return t
}

// positionOf returns how to ask the patched server how far its log goes on disk; nil for another one.
func positionOf(server any) func() (term, lastTerm, lastIndex uint64) {
	if s, ok := server.(interface {
		Position() (term, lastTerm, lastIndex uint64)
	}); ok {
		return s.Position
	}
	return nil
}

// extendedTransport is what a raftdv.Transport has beyond Transport.
type extendedTransport interface {
	CatchUp(context.Context)
	Stored(*raft.Ready)
	Read(context.Context, raftdv.StateMachine, func(context.Context) error) error
	Floor() uint64
	CanConfirmLeader() bool
	ConfirmLeader(ctx context.Context, fresh bool) error
	Fence(term uint64)
}

var _ extendedTransport = (*raftdv.Transport)(nil)

// CatchUp is called by the patched server before it hands raft what a client wants done; see
// raftdv.Transport.CatchUp. tr is what New has returned.
func CatchUp(ctx context.Context, tr any) {
	if t, ok := tr.(extendedTransport); ok {
		t.CatchUp(ctx)
	}
}

// Stored is called by the patched server when what a Ready has for the log is on disk; see raftdv.Transport.Stored. tr is what
// New has returned.
func Stored(tr any, rd *raft.Ready) {
	if t, ok := tr.(extendedTransport); ok {
		t.Stored(rd)
	}
	if c := checkerOf(tr); c != nil {
		c.Stored(rd.HardState.GetCommit())
	}
}

// readServer is the patched server, as far as reads have to know it.
type readServer interface {
	raftdv.StateMachine
	// PeerTransport is what New has returned.
	PeerTransport() any
}

// Read is called by the patched server before each linearizable read, with its own way to do that; see raftdv.Transport.Read.
//
// A health check always asks the leader, as in stock etcd. A quorum read succeeds without one, and would report a member as healthy
// while no write can commit, which lasts for seconds with a raised election timeout.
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

// HandleDebug is called by the patched server for every listener that serves
// the metrics, and so shares their protection.
// With authentication on, the admin API wants a user there, too; the page for people stays as open as the
// metrics.
func HandleDebug(mux *http.ServeMux, server any) {
	mux.Handle(raftdv.DebugPath, raftdv.DebugHandler())
	api := admin.Handler(admin.Authorizer{Read: permitUsers(server)})
	for _, p := range admin.Paths() {
		mux.Handle(p, api)
	}
}

// HandleServices is called by the patched server for every gRPC server of
// clients, and so shares their protection. With authentication on, only users may read, and only
// root may change something.
func HandleServices(s *grpc.Server, server any) {
	admin.Register(s, admin.Authorizer{Read: permitUsers(server), Write: permitRoot(server)})
}

// authServer is what the server is besides the raft of its transport.
type authServer interface {
	AuthStore() auth.AuthStore
	AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error)
}

// permitUsers asks as etcd does for the status of its maintenance; nil for a server that
// cannot be asked.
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

// permitRoot asks as etcd does for its own maintenance; nil for a server that
// cannot be asked.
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

// ServeMetrics is called by the patched server in the place of http.Serve for
// listeners of metrics: gRPC needs HTTP/2, in clear as well.
func ServeMetrics(l net.Listener, h http.Handler) error {
	var p http.Protocols
	p.SetHTTP1(true)
	p.SetHTTP2(true)
	p.SetUnencryptedHTTP2(true)
	s := http.Server{Handler: h, Protocols: &p}
	return s.Serve(l)
}

// failedTransport is a transport that does not start.
type failedTransport struct {
	*rafthttp.Transport
	err error
}

func (r failedTransport) Start() error { return r.err }
