package retry

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport"
)

// fakeRetrier counts the proposals that reach the transport.
type fakeRetrier struct {
	on    bool
	bound int
	last  transport.Proposal

	transferTimeLeft time.Duration
}

func (f *fakeRetrier) RetriesEnabled() bool { return f.on }

func (f *fakeRetrier) TransferTimeLeft() time.Duration { return f.transferTimeLeft }

func (f *fakeRetrier) Propose(_ context.Context, p transport.Proposal) error {
	f.last = p
	f.bound++
	return nil
}

type fakeRPC struct {
	grpc.ServerTransportStream
	method string
}

func (f fakeRPC) Method() string { return f.method }

func TestServerInitiatedProposalsAreNotRetried(t *testing.T) {
	callOf := func(method string) context.Context {
		return grpc.NewContextWithServerTransportStream(t.Context(), fakeRPC{method: method})
	}
	rpc := callOf(pb.Lease_LeaseRevoke_FullMethodName)

	for _, c := range []struct {
		name      string
		ctx       context.Context
		on, bound bool
	}{
		{"a client's request", rpc, true, true},
		{"a client's lock", callOf(v3lockpb.Lock_Lock_FullMethodName), true, true},
		{"a client's campaign", callOf(v3electionpb.Election_Campaign_FullMethodName), true, true},
		{"a call of an embedding program's own service", callOf("/pdpb.PD/Bootstrap"), true, false},
		{"a marked request", Retryable(t.Context()), true, true},
		{"the server's own request", t.Context(), true, false},
		{"a client's request with retries off", rpc, false, false},
	} {
		tr, unbound := &fakeRetrier{on: c.on}, 0
		err := Propose(c.ctx, tr, transport.Proposal{Unbound: func(context.Context) error { unbound++; return nil }})
		if err != nil || tr.bound+unbound != 1 || (tr.bound == 1) != c.bound {
			t.Errorf("%s: %d bound and %d unbound proposals, error %v", c.name, tr.bound, unbound, err)
		}
	}
}

func TestRequestsThatTheServerMakesForAClientAreRetried(t *testing.T) {
	checkpoint := func(remaining int64) *pb.LeaseCheckpointRequest {
		return &pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{{ID: 1, Remaining_TTL: remaining}}}
	}

	for name, tc := range map[string]struct {
		request *pb.InternalRaftRequest
		retried bool
	}{
		"the key of a canceled lock":   {&pb.InternalRaftRequest{DeleteRange: &pb.DeleteRangeRequest{}}, true},
		"the key of a canceled leader": {&pb.InternalRaftRequest{Txn: &pb.TxnRequest{}}, true},
		"the checkpoint of a renewal":  {&pb.InternalRaftRequest{LeaseCheckpoint: checkpoint(0)}, true},
		"a periodic checkpoint":        {&pb.InternalRaftRequest{LeaseCheckpoint: checkpoint(5)}, false},
		"an expiry":                    {&pb.InternalRaftRequest{LeaseRevoke: &pb.LeaseRevokeRequest{}}, false},
	} {
		data, err := proto.Marshal(tc.request)
		if err != nil {
			t.Fatal(err)
		}

		tr := &fakeRetrier{on: true}
		p := transport.Proposal{Entry: &raftpb.Entry{Data: data}, Unbound: func(context.Context) error { return nil }}
		if err := Propose(t.Context(), tr, p); err != nil || (tr.bound == 1) != tc.retried {
			t.Errorf("%s: %d bound proposals, error %v", name, tr.bound, err)
		}
	}
}

func TestKeyOfACanceledLockIsNotDeletedMuchLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, err := proto.Marshal(&pb.InternalRaftRequest{DeleteRange: &pb.DeleteRangeRequest{}})
		if err != nil {
			t.Fatal(err)
		}
		tr := &fakeRetrier{on: true}
		if err := Propose(t.Context(), tr, transport.Proposal{Entry: &raftpb.Entry{Data: data}}); err != nil {
			t.Fatal(err)
		}

		if !tr.last.MayRetry(t.Context()) {
			t.Error("the deletion may not be retried at once")
		}
		time.Sleep(maxCleanupRetry)
		if tr.last.MayRetry(t.Context()) {
			t.Errorf("the deletion may still be retried after %v", maxCleanupRetry)
		}
	})
}

func TestReadsAreRepeatedOnlyAfterAChangeOfLeader(t *testing.T) {
	for _, c := range []struct {
		on        bool
		err       error
		wantCalls int
	}{
		{true, servererrors.ErrLeaderChanged, maxReadAttempts},
		{true, servererrors.ErrTimeout, 1},
		{true, nil, 1},
		{false, servererrors.ErrLeaderChanged, 1},
	} {
		calls := 0
		err := Read(t.Context(), &fakeRetrier{on: c.on}, func() error { calls++; return c.err })
		if !errors.Is(err, c.err) || calls != c.wantCalls {
			t.Errorf("%+v: %d calls, error %v", c, calls, err)
		}
	}
}

// electingServer has no leader until elected is closed.
type electingServer struct {
	elected chan struct{}
}

func (s electingServer) LeaderChanged() <-chan struct{} { return s.elected }

func (s electingServer) Leader() types.ID {
	select {
	case <-s.elected:
		return 2
	default:
		return 0
	}
}

func TestRequestWaitsForNewLeaderOnlyShortlyAfterLeaderLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var v Vacancy
		s, tr := electingServer{elected: make(chan struct{})}, &fakeRetrier{on: true}
		expect := func(when string, leader types.ID, wait time.Duration) {
			began := time.Now()
			if got := v.Leader(s, tr); got != leader || time.Since(began) != wait {
				t.Errorf("%s: leader %v after %v, want %v after %v", when, got, time.Since(began), leader, wait)
			}
		}
		expect("before the first leader", 0, 0)
		v.Note(1, 0)
		expect("when no election succeeds", 0, maxVacancy)
		v.Note(0, 0)
		expect("in a long vacancy", 0, 0)
		tr.transferTimeLeft = 3 * maxVacancy
		expect("during a transfer to a distant member", 0, 3*maxVacancy)
		tr.transferTimeLeft = 0
		v.Note(1, 0)
		time.AfterFunc(maxVacancy/2, func() { close(s.elected) })
		expect("during an election", 2, maxVacancy/2)
	})
}
