package redirect

import (
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// A fakeMember is fit until fail is called. Its record of revision 4 is damaged.
type fakeMember struct {
	fit  context.Context
	fail context.CancelFunc
}

func newFakeMember(t *testing.T) fakeMember {
	fit, fail := context.WithCancel(t.Context())
	return fakeMember{fit: fit, fail: fail}
}

func (m fakeMember) Unfit() bool               { return m.fit.Err() != nil }
func (m fakeMember) WhileFit() context.Context { return m.fit }

func (m fakeMember) Admit(context.Context) error {
	if m.Unfit() {
		return ErrUnfit
	}
	return nil
}

func (fakeMember) HistoryHasDamage(_, _ []byte, from int64) bool { return from == 4 }

func (fakeMember) DamagedEvent(events []*mvccpb.Event) int64 {
	if slices.ContainsFunc(events, func(e *mvccpb.Event) bool { return e.Kv.ModRevision == 4 }) {
		return 4
	}
	return 0
}

func TestUnfitMemberRefusesOnlyDataRequests(t *testing.T) {
	m := newFakeMember(t)
	m.fail()
	i := Interceptor{Shutdown: new(Shutdown), Fitness: m}

	for req, want := range map[any]error{
		&pb.RangeRequest{Serializable: true}: unavailable(ErrUnfit),
		&pb.PutRequest{}:                     errTryElsewhere,
		txnOf(rangeOp(true)):                 errTryElsewhere,
		&v3lockpb.LockRequest{}:              errTryElsewhere,
		&pb.LeaseGrantRequest{}:              nil,
		&pb.CompactionRequest{}:              nil,
		&pb.AuthenticateRequest{}:            nil,
		&pb.MemberRemoveRequest{}:            nil,
	} {
		if _, err := i.Unary(clientv3Context(t), req, &grpc.UnaryServerInfo{}, succeed); !errors.Is(err, want) {
			t.Errorf("%T returned %v, want %v", req, err, want)
		}
	}
}

func TestWithheldResultIsNotRepeated(t *testing.T) {
	fromEtcd := status.Error(codes.Unknown, ErrWithheld.Error())
	err := redirectIfWrongData(clientv3Context(t), pb.KV_Txn_FullMethodName, fromEtcd)
	if !errors.Is(err, unavailable(ErrWithheld)) {
		t.Errorf("got %v", err)
	}
}

func TestWaitForLockEndsWhenMemberBecomesUnfit(t *testing.T) {
	m := newFakeMember(t)
	wait := func(ctx context.Context, _ any) (any, error) {
		m.fail()
		<-ctx.Done()
		return nil, ctx.Err()
	}

	i := Interceptor{Shutdown: new(Shutdown), Fitness: m}
	_, err := i.Unary(t.Context(), &v3lockpb.LockRequest{}, &grpc.UnaryServerInfo{}, wait)
	if !errors.Is(err, unavailable(ErrUnfit)) {
		t.Errorf("got %v", err)
	}
}

// A recordedWatch keeps what is sent on it.
type recordedWatch struct {
	pb.Watch_WatchServer
	ctx  context.Context
	sent []*pb.WatchResponse
}

func (w *recordedWatch) Context() context.Context { return w.ctx }

func (w *recordedWatch) Send(r *pb.WatchResponse) error {
	w.sent = append(w.sent, r)
	return nil
}

func eventAt(watch, revision int64) *pb.WatchResponse {
	return &pb.WatchResponse{WatchId: watch, Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{ModRevision: revision}}}}
}

// sendAll serves a stream on which etcd sends the responses, and returns those that reach the client.
func sendAll(t *testing.T, responses ...*pb.WatchResponse) ([]*pb.WatchResponse, error) {
	m := newFakeMember(t)
	client := &recordedWatch{ctx: t.Context()}
	err := ServeWatch(m, m, client, func(stream pb.Watch_WatchServer) error {
		for _, r := range responses {
			if err := stream.Send(r); err != nil {
				return err
			}
		}
		return nil
	})
	return client.sent, err
}

func TestDamagedEventEndsOnlyItsWatch(t *testing.T) {
	other := eventAt(2, 5)
	confirmation := &pb.WatchResponse{WatchId: 1, Canceled: true}
	reused := eventAt(1, 6)

	sent, err := sendAll(t, eventAt(1, 4), eventAt(1, 5), other, confirmation, reused)
	if err != nil || !slices.Equal(sent[1:], []*pb.WatchResponse{other, confirmation, reused}) {
		t.Fatalf("got %v and error %v", sent, err)
	}
	if end := sent[0]; !end.Canceled || end.CompactRevision != 5 || len(end.Events) > 0 {
		t.Errorf("the watch ends with %v", end)
	}
}

func TestDamagedEventInLaterFragmentEndsTheStream(t *testing.T) {
	first := eventAt(1, 3)
	first.Fragment = true
	if sent, err := sendAll(t, first, eventAt(1, 4)); len(sent) != 1 || status.Code(err) != codes.Unavailable {
		t.Errorf("got %v and error %v", sent, err)
	}
}

func awaitEnd(stream pb.Watch_WatchServer) error {
	<-stream.Context().Done()
	return stream.Context().Err()
}

func TestIdleWatchEndsWhenMemberBecomesUnfit(t *testing.T) {
	m := newFakeMember(t)
	err := ServeWatch(m, m, &recordedWatch{ctx: t.Context()}, func(stream pb.Watch_WatchServer) error {
		m.fail()
		return awaitEnd(stream)
	})
	if !errors.Is(err, unavailable(ErrUnfit)) {
		t.Errorf("got %v", err)
	}
}

// A leaderlessContext ends as that of etcd's interceptor does when the leader is lost.
type leaderlessContext struct{ context.Context }

func (leaderlessContext) Err() error { return rpctypes.ErrGRPCNoLeader }

func TestWatchKeepsEtcdsReasonForItsEnd(t *testing.T) {
	m := newFakeMember(t)
	ctx, cancel := context.WithCancel(t.Context())
	err := ServeWatch(m, m, &recordedWatch{ctx: leaderlessContext{ctx}}, func(stream pb.Watch_WatchServer) error {
		cancel()
		return awaitEnd(stream)
	})
	if !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
		t.Errorf("got %v", err)
	}
}
