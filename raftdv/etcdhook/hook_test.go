package etcdhook

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport"
)

// reset clears the process-wide settings for the duration of a test.
func reset(t *testing.T) {
	t.Helper()
	process.Lock()
	hooked := process.hooked
	process.configured, process.settings, process.hooked = false, Settings{}, ""
	process.Unlock()
	enabled.Store(nil)
	t.Cleanup(func() {
		enabled.Store(nil)
		process.Lock()
		process.configured, process.settings, process.hooked = false, Settings{}, hooked
		process.Unlock()
	})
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
	for _, mode := range []Mode{ModeAuto, ModeOff} {
		if err := Configure(Settings{Mode: mode}); err != nil {
			t.Fatal(err)
		}
		if on := mode != ModeOff; Enabled() != on || Hook(false, true) != on {
			t.Errorf("in mode %s, Enabled returns %v", mode, Enabled())
		}
	}
	stock := &rafthttp.Transport{}
	if got := New(config.ServerConfig{}, stock); got != Transport(stock) {
		t.Errorf("New() = %T, want the stock transport", got)
	}
}

// Every field that the server sets on rafthttp.Transport must be copied to the field of the same
// name. The statistics stay with rafthttp, which is the only one to use them.
func TestNewTransportCopiesEveryRafthttpField(t *testing.T) {
	stock := &rafthttp.Transport{
		Logger: zap.NewNop(), DialTimeout: time.Second, DialRetryFrequency: 3, TLSInfo: etcdtransport.TLSInfo{CertFile: "c"},
		ID: 1, URLs: types.MustNewURLs([]string{"http://127.0.0.1:1"}), ClusterID: 2, Raft: noRaft{}, Snapshotter: snap.New(nil, "d"),
		ServerStats: stats.NewServerStats("n", "1"), LeaderStats: stats.NewLeaderStats(nil, "1"), ErrorC: make(chan error),
	}
	got := reflect.ValueOf(newTransport(Settings{}.WithDefaults(), config.ServerConfig{DataDir: "d"}, stock)).Elem()
	from := reflect.ValueOf(stock).Elem()
	for i := range from.NumField() {
		f := from.Type().Field(i)
		if !f.IsExported() || f.Name == "ServerStats" || f.Name == "LeaderStats" {
			continue
		}
		if from.Field(i).IsZero() {
			t.Errorf("%s is not set by this test", f.Name)
		}
		to := got.FieldByName(f.Name)
		if !to.IsValid() || !reflect.DeepEqual(to.Interface(), from.Field(i).Interface()) {
			t.Errorf("field %s was not copied", f.Name)
		}
	}
}

type noRaft struct{ rafthttp.Raft }

func (noRaft) Position() (term, lastTerm, lastIndex uint64) { return 3, 2, 139 }

func TestNewTransportGetsLogPositionFromServer(t *testing.T) {
	for _, c := range []struct {
		server rafthttp.Raft
		want   [3]uint64
	}{{noRaft{}, [3]uint64{3, 2, 139}}, {nil, [3]uint64{}}} {
		var got [3]uint64
		if f := newTransport(Settings{}.WithDefaults(), config.ServerConfig{}, &rafthttp.Transport{Raft: c.server}).Config.LogPosition; f != nil {
			got[0], got[1], got[2] = f()
		}
		if got != c.want {
			t.Errorf("%T: %v, want %v", c.server, got, c.want)
		}
	}
}

func TestNewTransportAppliesEverySetting(t *testing.T) {
	got := newTransport(allSettings, config.ServerConfig{DataDir: "d", PreVote: true, TickMs: 100, ElectionTicks: 15}, &rafthttp.Transport{}).Config
	if got.Members == nil {
		t.Error("Config.Members is nil")
	}
	got.Members = nil // functions cannot be compared
	want := transport.Config{
		SuspectAfter: 200 * time.Millisecond, LogDir: "d/member/wal",
		Elections: election.Observe, CheckQuorum: true, PreVote: true, ElectionTimeout: 1500 * time.Millisecond,
		RequireFabric: true, Fabrics: []string{"stream", "shm", "verbs", "udp"}, ShmDir: "/run/dv", RDMA: allSettings.RDMA, ListenUDP: "127.0.0.1:1", AdvertiseUDP: "127.0.0.1:2",
		UDPPriority: 3, TrustFabric: true, ControlTimeout: 2 * time.Second, IncarnationFile: "d/member/dv-incarnation",
		EarlyCommit: true, ConfirmLeader: true, Audit: true, Quarantine: true, EvidenceDir: "d/member/dv-evidence", Rollback: transport.RollbackOff,
		HoldsConfChanges: true,

		ViewFile: "d/member/dv-view", Delivery: transport.DeliveryOrdered, DisableRelays: true, Heartbeat: 5 * time.Millisecond,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := newTransport(Settings{}.WithDefaults(), config.ServerConfig{DataDir: "d"}, &rafthttp.Transport{}).Config; !got.QuorumReads || got.EarlyCommit {
		t.Error("by default, quorum reads must be on and early commit off")
	} else if got.PeerPositionsFile != "d/member/dv-peers" || got.OnDuplicate == nil {
		t.Error("disk rollbacks are not detected by default")
	}
}

// Settings that pass Validate must not be rejected when the server starts.
func TestValidSettingsYieldValidTransportConfig(t *testing.T) {
	for _, s := range []Settings{{}, allSettings, {Mode: ModeRequire}, {Fabrics: []string{"stream"}}, {ControlTimeout: minControlTimeout}} {
		if err := s.Validate(); err != nil {
			t.Fatal(err)
		}
		if err := newTransport(s.WithDefaults(), config.ServerConfig{}, &rafthttp.Transport{}).Config.Validate(); err != nil {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

func TestConfigureRejectsInvalidSettingsAndChangesNothing(t *testing.T) {
	reset(t)
	if err := Configure(Settings{Mode: ModeOff}); err != nil {
		t.Fatal(err)
	}
	if err := Configure(Settings{Mode: "x"}); err == nil {
		t.Error("Configure() accepted an invalid mode")
	}
	if s, err := current(); err != nil || s.Mode != ModeOff {
		t.Errorf("current() = %+v, %v, want mode off", s, err)
	}
}

func TestEnvironmentAppliesWithoutConfigure(t *testing.T) {
	reset(t)
	t.Setenv("ETCD_DV_MODE", "off")
	if s, err := current(); err != nil || s.Mode != ModeOff {
		t.Errorf("current() = %+v, %v, want mode off", s, err)
	}
	if err := Configure(Settings{Mode: ModeAuto}); err != nil {
		t.Fatal(err)
	}
	if s, err := current(); err != nil || s.Mode != ModeAuto {
		t.Errorf("current() = %+v, %v, want Configure to override the environment", s, err)
	}
}

// New cannot return an error, so Start must report invalid settings.
func TestInvalidEnvironmentFailsStart(t *testing.T) {
	for _, kv := range [][2]string{{"ETCD_DV_MODE", "x"}, {"ETCD_DV_MOOD", "auto"}} {
		reset(t)
		t.Run(kv[0], func(t *testing.T) {
			t.Setenv(kv[0], kv[1])
			err := New(config.ServerConfig{}, &rafthttp.Transport{}).Start()
			if err == nil || !strings.Contains(err.Error(), "environment") {
				t.Errorf("Start: %v", err)
			}
		})
	}
}

func TestHookedReturnsVersionPassedToMarkHooked(t *testing.T) {
	reset(t)
	if v, ok := Hooked(); ok {
		t.Errorf("Hooked() = %q, true before MarkHooked", v)
	}
	MarkHooked("v3.7.3")
	if v, ok := Hooked(); !ok || v != "v3.7.3" {
		t.Errorf("got %q, %v", v, ok)
	}
}

func TestHandleServicesRegistersAdminAPI(t *testing.T) {
	s := grpc.NewServer()
	HandleServices(s, nil)
	if _, ok := s.GetServiceInfo()["raftdv.v1.Admin"]; !ok {
		t.Errorf("services: %v", s.GetServiceInfo())
	}
}

// These aliases let a fake embed an interface and also have a method of the same name.
type (
	someAuth    = auth.AuthStore
	someCluster = api.Cluster
)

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
	if permitRoot("no server") != nil {
		t.Error("permitRoot() is not nil for a server without an auth store")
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

// fakeCluster is a server with two voters and a learner.
type fakeCluster struct{ someCluster }

func (v fakeCluster) Cluster() api.Cluster { return v }
func (v fakeCluster) AppliedIndex() uint64 { return 9 }
func (v fakeCluster) Member(id types.ID) *membership.Member {
	m := &membership.Member{ID: id}
	if id == 1 {
		m.ClientURLs = []string{"http://127.0.0.1:2379"}
	}
	return m
}
func (v fakeCluster) Members() []*membership.Member {
	learner := &membership.Member{ID: 3, RaftAttributes: membership.RaftAttributes{IsLearner: true}}
	return []*membership.Member{{ID: 1}, {ID: 2}, learner}
}

func TestMembersOfListsVotersAndLearners(t *testing.T) {
	want := transport.Members{Voters: []fabric.MemberID{1, 2}, Learners: []fabric.MemberID{3}, Applied: 9}
	if got := membersOf(fakeCluster{}, 1)(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	none := membership.NewCluster(zap.NewNop())
	if n, ok := countRemoved(none); n != 0 || !ok {
		t.Errorf("countRemoved() of an empty cluster = %d, %v, want 0, true", n, ok)
	}
	if got := membersOf("no server", 1)(); !reflect.DeepEqual(got, transport.Members{}) {
		t.Errorf("members of a value that is not a server = %+v, want none", got)
	}
}

// printedCluster is a cluster whose String method returns the given text.
type printedCluster struct {
	fakeCluster
	text string
}

func (p printedCluster) String() string       { return p.text }
func (p printedCluster) Cluster() api.Cluster { return p }

// The epoch is the version number of the cluster's configuration. It is 0 (unknown) if the list of
// removed members cannot be parsed.
func TestConfigurationEpochIncreasesWithEveryMembershipChange(t *testing.T) {
	last := uint64(0)
	for _, c := range []struct{ voters, learners, removed int }{
		{1, 0, 0}, {2, 0, 0}, {2, 1, 0}, {3, 0, 0}, {2, 0, 1}, {2, 1, 1}, {2, 0, 2}, {3, 0, 2}, {4, 0, 2}, {3, 0, 3},
	} {
		got := epochOf(c.voters, c.learners, c.removed)
		if got <= last {
			t.Errorf("%+v: epoch %d is not greater than the previous epoch %d", c, got, last)
		}
		last = got
	}
	for text, want := range map[string]uint64{
		"{ClusterID:c Members:[] RemovedMemberIDs:[]}":                          5,
		"{ClusterID:c Members:[] RemovedMemberIDs:[8e9e05c52164694d a]}":        11,
		"{ClusterID:c Members:[RemovedMemberIDs:[1 2 3]] RemovedMemberIDs:[b]}": 8,
		"{ClusterID:c Members:[] RemovedMemberIDs:[me]}":                        0,
		"{ClusterID:c Members:[] RemovedMemberIDs:[a] Something:[b]}":           0,
		"{ClusterID:c Members:[]}":                                              0,
	} {
		if got := membersOf(printedCluster{text: text}, 1)().Epoch; got != want {
			t.Errorf("%s: epoch %d, want %d", text, got, want)
		}
	}
	if got := membersOf(fakeCluster{}, 1)().Epoch; got != 0 {
		t.Errorf("epoch of a cluster without a String method = %d, want 0", got)
	}
}

// realCluster is a server that uses etcd's RaftCluster.
type realCluster struct{ *membership.RaftCluster }

func (j realCluster) Cluster() api.Cluster { return j.RaftCluster }
func (j realCluster) AppliedIndex() uint64 { return 0 }

// changingCluster is a server that adds a member on every call of AppliedIndex.
type changingCluster struct {
	fakeCluster
	applied *uint64
}

func (c changingCluster) Cluster() api.Cluster { return c }
func (c changingCluster) AppliedIndex() uint64 { *c.applied++; return *c.applied }
func (c changingCluster) Members() (all []*membership.Member) {
	for i := range *c.applied {
		all = append(all, &membership.Member{ID: types.ID(i + 1)})
	}
	return all
}

// The applied index must also be reported when the membership is unchanged.
func TestMembersIncludeAllChangesUpToAppliedIndex(t *testing.T) {
	members := membersOf(changingCluster{applied: new(uint64)}, 1)
	for range 3 {
		if m := members(); m.Applied == 0 || len(m.Voters) < int(m.Applied) {
			t.Errorf("%d voters with %d changes", len(m.Voters), m.Applied)
		}
	}
	members = membersOf(fakeCluster{}, 1)
	if first, again := members(), members(); again.Applied != 9 || first.Applied != 9 {
		t.Errorf("Applied in two calls = %d, %d, want 9, 9", first.Applied, again.Applied)
	}
}

// A joining member mistakes learners for voters until it has caught up, so it must not report a
// configuration version (epoch) before then.
func TestJoiningMemberReportsNoConfigurationEpochUntilCaughtUp(t *testing.T) {
	urls, err := types.NewURLsMap("a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3")
	if err != nil {
		t.Fatal(err)
	}
	cluster, err := membership.NewClusterFromURLsMap(zap.NewNop(), "x", urls)
	if err != nil {
		t.Fatal(err)
	}
	self := cluster.MemberByName("b").ID
	members := membersOf(realCluster{cluster}, self)
	if got := members(); len(got.Voters) != 3 || got.Epoch != 0 {
		t.Errorf("members at startup = %+v, want 3 voters and epoch 0", got)
	}
	cluster.UpdateAttributes(self, membership.Attributes{Name: "b", ClientURLs: []string{"http://127.0.0.1:4"}}, false)
	if got := members(); got.Epoch != 6 {
		t.Errorf("members after the client URLs were applied = %+v, want epoch 6", got)
	}
}

// A member that is or will be the only one has no URLs at which to look for a duplicate of itself.
func TestKnownURLsAreEmptyForSingleMember(t *testing.T) {
	for _, c := range []struct {
		members string
		forced  bool
		want    string
	}{
		{"a=http://127.0.0.1:1,b=http://127.0.0.1:2", false, "http://127.0.0.1:2"},
		{"a=http://127.0.0.1:1,b=http://127.0.0.1:2", true, ""},
		{"b=http://127.0.0.1:2", false, ""},
	} {
		urls, err := types.NewURLsMap(c.members)
		if err != nil {
			t.Fatal(err)
		}
		cluster, err := membership.NewClusterFromURLsMap(zap.NewNop(), "x", urls)
		if err != nil {
			t.Fatal(err)
		}
		if got := knownURLs(realCluster{cluster}, cluster.MemberByName("b").ID, c.forced)(); got.String() != c.want {
			t.Errorf("%s, forced %v: %q, want %q", c.members, c.forced, got, c.want)
		}
	}
}

// fakeReadServer imitates a patched leader that has applied all entries.
type fakeReadServer struct {
	tr any
}

func (r fakeReadServer) PeerTransport() any               { return r.tr }
func (r fakeReadServer) Lead() uint64                     { return 1 }
func (r fakeReadServer) AppliedIndex() uint64             { return 9 }
func (r fakeReadServer) ApplyWait(uint64) <-chan struct{} { return nil }

// Read must return the result of etcd's own read if the transport cannot serve the read, and Stored
// must do nothing with a rafthttp transport.
func TestReadFallsBackToEtcdsOwnLinearizableRead(t *testing.T) {
	stock := &rafthttp.Transport{}
	own := errors.New("error from the server's read")
	for _, server := range []any{"no server", fakeReadServer{}, fakeReadServer{stock}, fakeReadServer{compat.New(&rafthttp.Transport{ID: 1}, transport.Config{})}} {
		if err := Read(t.Context(), server, func(context.Context) error { return own }); err != own {
			t.Errorf("%T: %v", server, err)
		}
	}
	Stored(stock, nil, &raft.Ready{})
}
