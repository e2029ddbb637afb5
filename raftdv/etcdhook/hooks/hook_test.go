package hooks

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/base/version"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/etcd/process"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// reset clears the process-wide settings for the duration of a test, and pretends that the patched
// server is linked in.
func reset(t *testing.T) {
	process.Reset()
	MarkHooked("v3.7.0")
	t.Cleanup(func() {
		process.Reset()
		MarkHooked("")
	})
}

// resolve returns the settings that are in force after a program has configured s.
func resolve(t *testing.T, s etcdhook.Settings) process.Settings {
	t.Helper()
	reset(t)
	if err := etcdhook.Configure(s); err != nil {
		t.Fatal(err)
	}
	return current()
}

var allSettings = etcdhook.Settings{
	Disable: []etcdhook.Feature{
		etcdhook.Relays, etcdhook.Retry, etcdhook.QuorumReads, etcdhook.LeaderTransfer, etcdhook.RollbackDetection,
	},
	Mode:           etcdhook.ModeRequire,
	Fabrics:        []string{"stream", "shm", "verbs", "udp"},
	ListenUDP:      "127.0.0.1:1",
	AdvertiseUDP:   "127.0.0.1:2",
	ShmDir:         "/run/dv",
	RDMA:           verbs.Device{Name: "mlx5_0", TrafficClass: 106, Peers: 9},
	Elections:      etcdhook.ElectionsObserve,
	ControlTimeout: 2 * time.Second,
	Delivery:       "ordered",
	Drain:          etcdhook.SwitchOn,
	Audit:          etcdhook.SwitchOn,
	Priority:       3,
	SuspectAfter:   200 * time.Millisecond,
	LeaderPriority: -7,
	RevisionIndex:  etcdhook.SwitchOn,
	EarlyAnswers:   etcdhook.SwitchOn,
}

func TestModeOffDisablesEveryHook(t *testing.T) {
	reset(t)
	if !Enabled() || Hook("stock", "hook") != "hook" {
		t.Error("the hooks are disabled by default")
	}
	reset(t)
	t.Setenv("ETCD_DV_MODE", "off")
	if Enabled() {
		t.Error("the hooks are enabled with ETCD_DV_MODE=off")
	}
	for _, mode := range []etcdhook.Mode{etcdhook.ModeAuto, etcdhook.ModeOff} {
		if err := etcdhook.Configure(etcdhook.Settings{Mode: mode}); err != nil {
			t.Fatal(err)
		}
		if on := mode != etcdhook.ModeOff; Enabled() != on || Hook(false, true) != on {
			t.Errorf("in mode %s, Enabled returns %v", mode, Enabled())
		}
	}
	stock := &rafthttp.Transport{Logger: zap.NewNop()}
	if got := New(&fakeServer{}, stock); got != Transport(stock) {
		t.Errorf("New() = %T, want the stock transport", got)
	}
}

// Every field that the server sets on rafthttp.Transport must be copied to the field of the same
// name, unless it stays with rafthttp and package compat, which are the only ones to use it.
func TestNewTransportCopiesEveryRafthttpField(t *testing.T) {
	stock := &rafthttp.Transport{
		Logger: zap.NewNop(), DialTimeout: time.Second, DialRetryFrequency: 3, TLSInfo: etcdtransport.TLSInfo{CertFile: "c"},
		ID: 1, URLs: types.MustNewURLs([]string{"http://127.0.0.1:1"}), ClusterID: 2, Raft: noRaft{}, Snapshotter: snap.New(nil, "d"),
		ServerStats: stats.NewServerStats("n", "1"), LeaderStats: stats.NewLeaderStats(nil, "1"), ErrorC: make(chan error),
	}
	server := &fakeServer{cfg: config.ServerConfig{Logger: zap.NewNop()}}
	server.member.init(server, resolve(t, etcdhook.Settings{}), stock)
	got := reflect.ValueOf(server.member.transport).Elem()
	from := reflect.ValueOf(stock).Elem()
	staying := []string{"ServerStats", "LeaderStats", "DialTimeout", "DialRetryFrequency"}
	for i := range from.NumField() {
		f := from.Type().Field(i)
		if !f.IsExported() || slices.Contains(staying, f.Name) {
			continue
		}
		if from.Field(i).IsZero() {
			t.Errorf("%s is not set by this test", f.Name)
		}
		if f.Name == "Logger" {
			if got.FieldByName("Config").Interface().(transport.Config).Network.Logger == nil {
				t.Error("the logger was not passed to the mesh")
			}
			continue
		}
		to := got.FieldByName(f.Name)
		if !to.IsValid() || !reflect.DeepEqual(to.Interface(), from.Field(i).Interface()) {
			t.Errorf("field %s was not copied", f.Name)
		}
	}
}

type noRaft struct{ rafthttp.Raft }

// A fakeServer is member 1, which leads and has applied nine entries.
type fakeServer struct {
	Server
	cfg     config.ServerConfig
	member  Member
	members []*membership.Member
	removed int
}

func (s *fakeServer) Config() config.ServerConfig                       { return s.cfg }
func (s *fakeServer) DVMember() *Member                                 { return &s.member }
func (s *fakeServer) MemberID() types.ID                                { return 1 }
func (s *fakeServer) Lead() uint64                                      { return 1 }
func (s *fakeServer) AppliedIndex() uint64                              { return 9 }
func (s *fakeServer) DVMembership() ([]*membership.Member, int)         { return s.members, s.removed }
func (s *fakeServer) DVLogPosition() (term, lastTerm, lastIndex uint64) { return 3, 2, 139 }
func (s *fakeServer) DVLog() raft.Storage                               { return raft.NewMemoryStorage() }
func (s *fakeServer) DVWithBackend(func(backend.Backend))               {}

// newMember returns the Member of a fakeServer, with a transport that has not been started.
func newMember(t *testing.T, s etcdhook.Settings, cfg config.ServerConfig) *Member {
	cfg.Logger = zap.NewNop()
	server := &fakeServer{cfg: cfg}
	server.member.init(server, resolve(t, s), &rafthttp.Transport{ID: 1, Logger: cfg.Logger})
	return &server.member
}

func TestNewTransportGetsLogPositionFromServer(t *testing.T) {
	term, lastTerm, lastIndex := newMember(t, etcdhook.Settings{}, config.ServerConfig{}).transport.Config.LogPosition()
	if term != 3 || lastTerm != 2 || lastIndex != 139 {
		t.Errorf("LogPosition() = %d, %d, %d, want 3, 2, 139", term, lastTerm, lastIndex)
	}
}

func TestNewTransportAppliesEverySetting(t *testing.T) {
	s := allSettings
	s.PlaceLeader()
	got := newMember(t, s, config.ServerConfig{DataDir: "d", PreVote: true, TickMs: 100, ElectionTicks: 15}).transport.Config
	if got.Members == nil || got.Health == nil || got.CheckProposal == nil || got.Space == nil || got.Twin == nil {
		t.Error("Config.Members, Health, CheckProposal, Space or Twin is nil")
	}
	got.Members = nil // functions cannot be compared
	if got.Health.Transfers || !got.Health.Refuses {
		t.Errorf("Config.Health is %+v", got.Health)
	}
	got.Health = nil
	got.Space = nil
	got.Twin = nil
	if got.Certificates == nil || got.Downloads == nil {
		t.Error("Config.Certificates or Downloads is nil")
	}
	got.Certificates = nil
	got.Downloads = nil
	got.CheckProposal = nil
	got.Abandoned = nil
	got.MayCommitEarly = nil
	got.Log = nil
	got.LogPosition = nil
	got.Network.Logger = nil
	want := transport.Config{
		Network: mesh.Config{
			Fabrics:        []string{"stream", "shm", "verbs", "udp"},
			ShmDir:         "/run/dv",
			RDMA:           allSettings.RDMA,
			ListenUDP:      "127.0.0.1:1",
			AdvertiseUDP:   "127.0.0.1:2",
			Priority:       3,
			ControlTimeout: 2 * time.Second,
			DisableRelays:  true,
		},
		SettingNames: map[string]string{
			"Fabrics": "--dv-fabrics", "ShmDir": "--dv-shm-dir", "Priority": "--dv-priority",
			"ListenUDP": "--dv-listen-udp", "AdvertiseUDP": "--dv-advertise-udp",
		},
		SuspectAfter: 200 * time.Millisecond, LogDir: "d/member/wal",
		Elections: election.Observe, CheckQuorum: true, PreVote: true, ElectionTimeout: 1500 * time.Millisecond,
		RequireFabric: true, IncarnationFile: "d/member/dv-incarnation",
		EarlyCommit: true, EarlyAnswers: true, ConfirmLeader: true, Audit: true, EvidenceDir: "d/member/dv-evidence",
		HoldsConfChanges: true, IgnoreRollbacks: true, Registerer: prometheus.DefaultRegisterer,

		WindowFile: "d/member/dv-window",
		ViewFile:   "d/member/dv-view", Delivery: transport.DeliveryOrdered, LeaderPriority: -7,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := newMember(t, etcdhook.Settings{}, config.ServerConfig{DataDir: "d"}).transport.Config; !got.QuorumReads || !got.EarlyCommit {
		t.Error("by default, quorum reads and early commit must be on")
	} else if got.PeerPositionsFile != "d/member/dv-peers" || got.OnDuplicate == nil {
		t.Error("disk rollbacks are not detected by default")
	}
}

func TestTransferRequestsAreDroppedOnlyOnRequest(t *testing.T) {
	var s etcdhook.Settings
	if newMember(t, s, config.ServerConfig{}).transport.Config.DropTransferRequests {
		t.Error("the requests are dropped by default")
	}

	s.DropTransferRequests()
	if !newMember(t, s, config.ServerConfig{}).transport.Config.DropTransferRequests {
		t.Error("the requests are not dropped")
	}
}

// Settings that pass Validate must not be rejected when the server starts.
func TestValidSettingsYieldValidTransportConfig(t *testing.T) {
	for _, s := range []etcdhook.Settings{
		{},
		allSettings,
		{Mode: etcdhook.ModeRequire},
		{Fabrics: []string{"stream"}},
		{ControlTimeout: 100 * time.Millisecond},
	} {
		s.PlaceLeader()
		if err := s.Validate(); err != nil {
			t.Fatal(err)
		}
		if err := newMember(t, s, config.ServerConfig{}).transport.Config.Validate(); err != nil {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

// New cannot return an error, so Start must report invalid settings.
func TestInvalidEnvironmentFailsStart(t *testing.T) {
	for _, kv := range [][2]string{{"ETCD_DV_MODE", "x"}, {"ETCD_DV_MOOD", "auto"}} {
		reset(t)
		t.Run(kv[0], func(t *testing.T) {
			t.Setenv(kv[0], kv[1])
			err := New(&fakeServer{}, &rafthttp.Transport{}).Start()
			if err == nil || !strings.Contains(err.Error(), "environment") {
				t.Errorf("Start: %v", err)
			}
		})
	}
}

func TestMarkHookedRecordsVersionOfServer(t *testing.T) {
	reset(t)
	MarkHooked("")
	if v, ok := version.PatchedServer(); ok {
		t.Errorf("version.PatchedServer() = %q, true before MarkHooked", v)
	}
	MarkHooked("v3.7.3")
	if v, ok := version.PatchedServer(); !ok || v != "v3.7.3" {
		t.Errorf("got %q, %v", v, ok)
	}
}

func TestHandleServicesRegistersAdminAPI(t *testing.T) {
	s := grpc.NewServer()
	newMember(t, etcdhook.Settings{}, config.ServerConfig{}).HandleServices(s)
	if _, ok := s.GetServiceInfo()["raftdv.v1.Admin"]; !ok {
		t.Errorf("services: %v", s.GetServiceInfo())
	}
}

// This alias lets a fake embed the interface and also have a method of the same name.
type someAuth = auth.AuthStore

type fakeAuthServer struct {
	someAuth
	on  bool
	who string
	err error
}

func (g fakeAuthServer) AuthStore() auth.AuthStore { return g }
func (g fakeAuthServer) IsAuthEnabled() bool       { return g.on }
func (g fakeAuthServer) AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error) {
	if g.who == "" {
		return nil, g.err
	}
	return &auth.AuthInfo{Username: g.who}, g.err
}

func (g fakeAuthServer) IsAdminPermitted(i *auth.AuthInfo) error {
	if i.Username != "root" {
		return auth.ErrPermissionDenied
	}
	return nil
}

func TestAdminWritesRequireRoot(t *testing.T) {
	for _, c := range []struct {
		server fakeAuthServer
		want   codes.Code
	}{
		{fakeAuthServer{who: "root"}, codes.OK},
		{fakeAuthServer{who: "alice"}, codes.PermissionDenied},
		{fakeAuthServer{who: "root", err: auth.ErrInvalidAuthToken}, codes.PermissionDenied},
	} {
		if err := permitRoot(c.server)(t.Context()); status.Code(err) != c.want {
			t.Errorf("%+v: %v, want %v", c.server, err, c.want)
		}
	}
}

// The rule is the same as for etcd's Maintenance.Status.
func TestAdminReadsRequireAuthenticatedUser(t *testing.T) {
	for _, c := range []struct {
		server fakeAuthServer
		want   codes.Code
	}{
		{fakeAuthServer{}, codes.OK},
		{fakeAuthServer{on: true, who: "alice"}, codes.OK},
		{fakeAuthServer{on: true}, codes.Unauthenticated},
		{fakeAuthServer{on: true, who: "alice", err: auth.ErrInvalidAuthToken}, codes.Unauthenticated},
	} {
		user, err := permitUsers(c.server)(t.Context())
		if status.Code(err) != c.want || err == nil && user != c.server.who {
			t.Errorf("%+v: user %q, %v, want %v", c.server, user, err, c.want)
		}
	}
}

// Read must return the result of etcd's own read if the transport cannot serve the read, and the hooks
// of the raft loop must do nothing in the servers that etcd's unit tests assemble.
func TestReadFallsBackToEtcdsOwnLinearizableRead(t *testing.T) {
	var zero Member
	own := errors.New("error from the server's read")
	for name, m := range map[string]*Member{"zero": &zero, "leader": newMember(t, etcdhook.Settings{}, config.ServerConfig{})} {
		if err := m.Read(t.Context(), func(context.Context) error { return own }); err != own {
			t.Errorf("%s: %v", name, err)
		}
	}
	zero.BeginReady(&raft.Ready{})
	zero.Stored(&raft.Ready{})
}
