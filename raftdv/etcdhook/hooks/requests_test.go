package hooks

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/etcd/guard"
	"github.com/raftdv/dv/internal/etcd/proposal"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

const (
	leaderTerm   = 3
	ownRequestID = 1<<48 | 7 // a request of member 1
)

// A leaderNode is the raft node of a leader that appends nothing.
type leaderNode struct {
	raft.Node
	proposals chan *raftpb.Message
	followers map[uint64]tracker.Progress
}

func (n *leaderNode) Status() (s raft.Status) {
	s.ID = 1
	s.Lead = 1
	s.RaftState = raft.StateLeader
	s.HardState = &raftpb.HardState{Term: new(uint64(leaderTerm))}
	s.Progress = n.followers
	return s
}

func (n *leaderNode) TransferLeadership(context.Context, uint64, uint64) {}

func (n *leaderNode) Advance() {}

func (n *leaderNode) Propose(ctx context.Context, _ []byte) error {
	return n.Step(ctx, &raftpb.Message{Type: raftpb.MsgProp.Enum()})
}

func (n *leaderNode) Step(_ context.Context, m *raftpb.Message) error {
	if m.GetType() == raftpb.MsgProp {
		n.proposals <- m
	}
	return nil
}

// A runningServer is the only voter of its cluster. Its transport runs, and it applies nothing.
type runningServer struct {
	fakeServer
	inner  leaderNode
	node   raft.Node // the result of Connect
	failed error     // the argument of DVFailRequest
}

func (s *runningServer) Leader() types.ID { return 1 }

func (s *runningServer) ApplyWait(uint64) <-chan struct{} { return nil }

func (s *runningServer) DVFailRequest(_ uint64, _ raftpb.EntryType, err error) { s.failed = err }

// A serverRaft passes the transport's messages to the node of a server.
type serverRaft struct {
	rafthttp.Raft
	server *runningServer
}

func (r serverRaft) Process(ctx context.Context, m *raftpb.Message) error {
	return r.server.node.Step(ctx, m)
}

// withRunningServer runs a test in virtual time.
func withRunningServer(t *testing.T, test func(*testing.T, *runningServer, *Member)) {
	synctest.Test(t, func(t *testing.T) {
		s := new(runningServer)
		s.cfg = config.ServerConfig{Logger: zap.NewNop(), DataDir: t.TempDir(), TickMs: 100, ElectionTicks: 10}
		s.members = []*membership.Member{{ID: 1, Attributes: membership.Attributes{ClientURLs: []string{"http://a"}}}}
		s.inner.proposals = make(chan *raftpb.Message, 100)

		m := &s.member
		settings := etcdhook.Settings{Fabrics: []string{mesh.FabricStream}, Audit: etcdhook.SwitchOff}
		m.init(s, resolve(t, settings), &rafthttp.Transport{
			ID:        1,
			ClusterID: 1,
			URLs:      types.MustNewURLs([]string{"http://127.0.0.1:1"}),
			Logger:    s.cfg.Logger,
			Raft:      serverRaft{server: s},
		})
		s.node = m.Connect(&s.inner)
		m.transport.Config.Registerer = nil
		m.transport.Config.Health = nil
		if err := m.transport.Start(); err != nil {
			t.Fatal(err)
		}
		defer m.transport.Stop()

		status := s.inner.Status()
		m.Stored(&raft.Ready{SoftState: &status.SoftState, HardState: status.HardState})
		test(t, s, m)
	})
}

// put proposes a put, and returns its entry.
func (s *runningServer) put(ctx context.Context, t *testing.T) *raftpb.Entry {
	t.Helper()
	r := &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: ownRequestID}, Put: &pb.PutRequest{Key: []byte("k")}}
	data, err := proto.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.member.Propose(ctx, s.node, r, data); err != nil {
		t.Fatal(err)
	}
	return &raftpb.Entry{Term: new(uint64(leaderTerm)), Data: data}
}

// dropProposals shows the member that raft has dropped its proposals, and leaves time for one retry.
func (s *runningServer) dropProposals() {
	s.member.Stored(&raft.Ready{})
	s.member.Stored(&raft.Ready{})
	time.Sleep(time.Second)
}

func TestDroppedWriteIsRetriedUntilItsClientGivesUp(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		ctx, cancel := context.WithCancel(etcdhook.Retryable(t.Context()))
		entry := s.put(ctx, t)
		s.dropProposals()
		if m.transport.Config.Abandoned(entry) {
			t.Error("the write is abandoned while its client waits")
		}

		cancel()
		s.dropProposals()
		if !m.transport.Config.Abandoned(entry) {
			t.Error("the canceled write may still be resent")
		}
		if got := len(s.inner.proposals); got != 2 {
			t.Errorf("the write was proposed %d times, want 2", got)
		}
	})
}

func TestExpiryIsProposedOnceAndBoundToItsTerm(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, _ *Member) {
		var unconfirmed Member // It needs no lessor.
		ctx, err := unconfirmed.BeginExpiry(t.Context(), s.node, 5)
		if err != nil {
			t.Fatal(err)
		}

		s.put(ctx, t)
		s.dropProposals()
		if got := len(s.inner.proposals); got != 1 {
			t.Fatalf("the request was proposed %d times, want 1", got)
		}
		if got := (<-s.inner.proposals).GetTerm(); got != leaderTerm {
			t.Errorf("the proposal has term %d, want %d", got, leaderTerm)
		}
	})
}

func TestLostChangeOfVotersFailsWithoutRetry(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		lost := make(chan error, 1)
		removal := &raftpb.ConfChange{
			Id:     new(uint64(ownRequestID)),
			Type:   raftpb.ConfChangeRemoveNode.Enum(),
			NodeId: new(uint64(2)),
		}
		if err := m.ProposeConfChange(t.Context(), s.node, removal, func(err error) { lost <- err }); err != nil {
			t.Fatal(err)
		}

		_, data, err := raftpb.MarshalConfChange(removal)
		if err != nil {
			t.Fatal(err)
		}
		if m.transport.Config.Abandoned(&raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Data: data}) {
			t.Error("the change is abandoned while its client waits")
		}

		s.dropProposals()
		if len(lost) == 0 || !errors.Is(<-lost, guard.ErrMemberChangeLost) {
			t.Error("the client was not told of the loss")
		}
		if got := len(s.inner.proposals); got != 1 {
			t.Errorf("the change was proposed %d times, want 1", got)
		}
	})
}

func TestInvalidRequestsAreNotProposed(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		request := &pb.InternalRaftRequest{Range: &pb.RangeRequest{SortTarget: 99}}
		if err := m.Propose(t.Context(), s.node, request, nil); err == nil {
			t.Error("a range with an unknown sort target was proposed")
		}

		addition := &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(uint64(2))}
		if err := m.ProposeConfChange(t.Context(), s.node, addition, nil); err == nil {
			t.Error("a member without attributes was proposed")
		}
	})
}

func TestAlteredWriteFails(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		entry := s.put(t.Context(), t)
		entry.Data = append(entry.Data, entry.Data...)

		m.BeginReady(&raft.Ready{CommittedEntries: []*raftpb.Entry{entry}})
		if !errors.Is(s.failed, proposal.ErrAltered) {
			t.Errorf("the request failed with %v, want %v", s.failed, proposal.ErrAltered)
		}
	})
}

func TestFailedHandOverIsNotRepeated(t *testing.T) {
	withRunningServer(t, func(t *testing.T, _ *runningServer, m *Member) {
		voters := func() []types.ID { return []types.ID{1, 2} }
		if err := m.HandOver(t.Context(), voters, nil); err == nil {
			t.Fatal("leadership was handed to an unreachable member")
		}
		if err := m.HandOver(t.Context(), voters, nil); err != nil {
			t.Errorf("the second call tried again, and returned %v", err)
		}
	})
}

// A damagedStore finds a damaged record in every read.
type damagedStore struct{ Store }

func (damagedStore) Serve(func(mvcc.KV)) (intact bool) { return false }
func (damagedStore) LeasesHaveDamage() bool            { return true }

func TestReadOfDamagedRecordFails(t *testing.T) {
	var m Member
	m.SetStore(damagedStore{})
	read := func(mvcc.KV) error { return nil }

	if err := m.ServeRead(t.Context(), nil, true, read); !errors.Is(err, redirect.ErrDamagedRecord) {
		t.Errorf("ServeRead returned %v, want %v", err, redirect.ErrDamagedRecord)
	}
}

func TestKeysOfLeasesAreNotListedIfDamageMakesThemDoubtful(t *testing.T) {
	var m Member
	if err := m.PermitLeaseKeys(t.Context()); err != nil {
		t.Errorf("PermitLeaseKeys returned %v without the data check", err)
	}

	m.SetStore(damagedStore{})
	if err := m.PermitLeaseKeys(t.Context()); !errors.Is(err, redirect.ErrDamagedRecord) {
		t.Errorf("PermitLeaseKeys returned %v, want %v", err, redirect.ErrDamagedRecord)
	}
}

// A laggingServer applies one more entry of its log in each applyInterval, up to its commit index.
type laggingServer struct {
	Server
	started   time.Time
	last      uint64
	committed uint64
	authFrom  uint64 // the entry that enables authentication, or 0
}

const applyInterval = 10 * time.Millisecond

func (s *laggingServer) AppliedIndex() uint64 {
	return min(uint64(time.Since(s.started)/applyInterval), s.committed)
}

func (s *laggingServer) ApplyWait(index uint64) <-chan struct{} {
	applied := make(chan struct{})
	if index <= s.committed {
		due := s.started.Add(time.Duration(index) * applyInterval)
		time.AfterFunc(time.Until(due), func() { close(applied) })
	}
	return applied
}

func (s *laggingServer) DVLog() raft.Storage { return logEnd{last: s.last} }

func (s *laggingServer) AuthStore() auth.AuthStore {
	return authState{enabled: s.authFrom != 0 && s.AppliedIndex() >= s.authFrom}
}

type logEnd struct {
	raft.Storage
	last uint64
}

func (l logEnd) LastIndex() (uint64, error) { return l.last, nil }

type authState struct {
	auth.AuthStore
	enabled bool
}

func (a authState) IsAuthEnabled() bool { return a.enabled }

func TestReadOfFutureRevisionWaitsOnlyWhileTheLogCanSupplyIt(t *testing.T) {
	const needed = 3 // the entry that creates the revision
	tests := []struct {
		name      string
		server    laggingServer
		wantFound bool
		wantWait  time.Duration
	}{
		{name: "empty log"},
		{name: "entry in a long log", server: laggingServer{last: 50, committed: 50}, wantFound: true, wantWait: 3 * applyInterval},
		{name: "entry beyond the log", server: laggingServer{last: 2, committed: 50}, wantWait: 2 * applyInterval},
		{name: "entry that is never committed", server: laggingServer{last: 3, committed: 2}, wantWait: maxLogWait},
		{name: "entry after AuthEnable", server: laggingServer{last: 3, committed: 3, authFrom: 2}, wantWait: 2 * applyInterval},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &test.server
				s.started = time.Now()

				found := false
				repeatRead(t.Context(), s, func() bool {
					found = s.AppliedIndex() >= needed
					return found
				})

				if found != test.wantFound {
					t.Errorf("the revision was found: %t, want %t", found, test.wantFound)
				}
				if wait := time.Since(s.started); wait != test.wantWait {
					t.Errorf("the read waited for %v, want %v", wait, test.wantWait)
				}
			})
		})
	}
}

// A restartedServer has loaded a snapshot that covers its whole log, and has applied no entry since.
type restartedServer struct{ laggingServer }

func (*restartedServer) AppliedIndex() uint64 { return 0 }

func (*restartedServer) ApplyWait(uint64) <-chan struct{} {
	applied := make(chan struct{})
	close(applied)
	return applied
}

func TestReadOfFutureRevisionDoesNotSpinAfterRestart(t *testing.T) {
	s := &restartedServer{laggingServer: laggingServer{last: 100_000}}

	attempts := 0
	repeatRead(t.Context(), s, func() bool {
		attempts++
		return false
	})
	if attempts > 3 {
		t.Errorf("the store was read %d times, want at most 3", attempts)
	}
}
