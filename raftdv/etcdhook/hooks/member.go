package hooks

import (
	"context"
	"net/http"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/etcd/datacheck"
	"github.com/raftdv/dv/internal/etcd/download"
	"github.com/raftdv/dv/internal/etcd/expiry"
	"github.com/raftdv/dv/internal/etcd/forward"
	"github.com/raftdv/dv/internal/etcd/health"
	"github.com/raftdv/dv/internal/etcd/inherit"
	"github.com/raftdv/dv/internal/etcd/leases"
	"github.com/raftdv/dv/internal/etcd/process"
	"github.com/raftdv/dv/internal/etcd/proposal"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/internal/etcd/retry"
	"github.com/raftdv/dv/internal/etcd/revstore"
	"github.com/raftdv/dv/internal/etcd/twin"
	"github.com/raftdv/dv/raftdv/admin"
)

// Server lists what the hooks need of the patched *etcdserver.EtcdServer. That package imports this
// one, so its type cannot be named here. If etcd changes one of these methods, the patched server
// no longer compiles.
type Server interface {
	// These methods are etcd's own.
	Config() config.ServerConfig
	MemberID() types.ID
	Cluster() api.Cluster
	IsIDRemoved(id uint64) bool
	Lead() uint64
	Leader() types.ID
	LeaderChanged() <-chan struct{}
	LeaderChangedNotify() <-chan struct{}
	MoveLeader(ctx context.Context, from, to uint64) error
	CommittedIndex() uint64
	AppliedIndex() uint64
	ApplyWait(index uint64) <-chan struct{}
	LinearizableReadNotify(context.Context) error
	NextRequestID() uint64
	KV() mvcc.WatchableKV
	LeaseRenew(context.Context, lease.LeaseID) (int64, error)
	Alarms() []*pb.AlarmMember
	AuthStore() auth.AuthStore
	AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error)
	GoAttach(func())
	ReadyNotify() <-chan struct{}
	StoppingNotify() <-chan struct{}

	// The patch adds these methods. They are documented in internal/etcd/patch/_overlay/etcdserver.
	DVMember() *Member
	DVMembership() (members []*membership.Member, removed int)
	DVLog() raft.Storage
	DVLogPosition() (term, lastTerm, lastIndex uint64)
	DVSegmentFailed() bool
	DVRevision() int64
	DVWithBackend(func(backend.Backend))
	DVDatabaseLocked() bool
	DVHoldDatabase() (release func())
	DVFailRequest(id uint64, typ raftpb.EntryType, err error)
	DVPermitRenewal(context.Context, lease.LeaseID) error
	DVPeerClient() *http.Client
	DVPeerHashKV(ctx context.Context, client *http.Client, url string, revision int64) (*pb.HashKVResponse, error)
}

// A Member is the state that raftdv adds to one etcd server. Its methods are the hooks.
//
// etcdserver.NewServer calls [Member.WrapLessor], [Member.SetStore], [New], [Member.Connect] and
// [Member.PeerRoundTripper]. After that a Member is safe for concurrent use. etcd's unit tests assemble
// servers without NewServer. Their Member stays zero, and the hooks that they reach then do what etcd
// would.
type Member struct {
	// New sets these fields, unless the mode is off.
	server     Server
	cfg        config.ServerConfig // a copy, because etcd writes to its own while the transport runs
	settings   process.Settings
	transport  *compat.Transport
	admin      *admin.Server // shared by all client listeners
	supervisor *health.Supervisor
	twin       *twin.Detector
	drain      *redirect.Drain // nil unless draining is on

	// These fields are nil if the data check is off.
	store     Store
	dataCheck *datacheck.Monitor

	node  *node             // set by Connect
	peers http.RoundTripper // carries HTTP requests to other members

	tracker *forward.Tracker // knows the leader to which requests are forwarded

	lessor         leases.Lessor
	inheritance    *inherit.Lessor // nil if lease inheritance is off
	proposed       proposal.Ledger
	vacancy        retry.Vacancy
	backlog        retry.Backlog
	revisionReader revstore.Reader
	shutdown       redirect.Shutdown
	certificates   expiry.Monitor
	downloads      download.Tracker
	handOverFailed atomic.Bool
}

// init creates the transport and the features.
func (m *Member) init(server Server, s process.Settings, stock *rafthttp.Transport) {
	m.server = server
	m.cfg = server.Config()
	m.settings = s
	m.backlog = retry.Backlog{Server: server, Timeout: m.cfg.ReqTimeout()}
	_, lastTerm, lastIndex := server.DVLogPosition()
	m.proposed.SetStart(lastTerm, lastIndex)

	// These features and the transport refer to each other, so they get its address before it is created.
	m.transport = new(compat.Transport)
	m.admin = admin.NewServer(m.transport)
	m.createDataCheck()
	m.createSupervisor()
	m.createTwinDetector(stock.ClusterID, lastIndex)
	*m.transport = *compat.New(stock, m.transportConfig())

	// The lessor was wrapped earlier, because etcd's store needs it before there is a transport.
	m.tracker = forward.NewTracker(m.cfg.ElectionTimeout(), m.transport.CanConfirmLeader)
	m.lessor.PermitKeys = m.PermitLeaseKeys
	m.lessor.Connect(m.transport, m.tracker)
	m.createInheritance()
}

// isZero reports whether m belongs to a server that was assembled without [New].
func (m *Member) isZero() bool { return m.server == nil }
