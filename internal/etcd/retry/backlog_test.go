package retry

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/v3/wait"
)

const requestTimeout = 7 * time.Second

// A busyServer has a backlog of committed entries, which a test applies.
type busyServer struct {
	committed atomic.Uint64
	applied   atomic.Uint64
	waiters   wait.WaitTime
	backlog   Backlog
}

func newBusyServer() *busyServer {
	s := &busyServer{waiters: wait.NewTimeList()}
	s.backlog = Backlog{Server: s, Timeout: requestTimeout}
	s.committed.Store(6000)
	return s
}

func (s *busyServer) CommittedIndex() uint64 { return s.committed.Load() }

func (s *busyServer) ApplyWait(index uint64) <-chan struct{} { return s.waiters.Wait(index) }

func (s *busyServer) AppliedIndex() uint64 { return s.applied.Load() }

func (s *busyServer) apply(index uint64) {
	s.applied.Store(index)
	s.waiters.Trigger(index)
}

// applyAfter applies the entries that are committed now, after a delay.
func (s *busyServer) applyAfter(delay time.Duration) {
	index := s.committed.Load()
	time.AfterFunc(delay, func() { s.apply(index) })
}

// An outcome is what became of a refused write.
type outcome struct {
	repeated bool
	after    time.Duration
}

// repeat passes a refused put with a value of the given size to the backlog.
func (s *busyServer) repeat(ctx context.Context, t *testing.T, size int) outcome {
	began := time.Now()
	repeated := false
	handler := s.backlog.repeat(func(ctx context.Context, _ any) (any, error) {
		repeated = true
		if deadline, ok := ctx.Deadline(); !ok || deadline.Sub(began) > requestTimeout {
			t.Errorf("the repetition may last until %v, which is beyond the request timeout", deadline)
		}
		return &pb.PutResponse{}, nil
	})

	_, err := handler(ctx, &pb.PutRequest{Value: make([]byte, size)})
	if refused := errors.Is(err, rpctypes.ErrTooManyRequests); refused == repeated {
		t.Errorf("the error is %v, and repeated is %t", err, repeated)
	}
	return outcome{repeated: repeated, after: time.Since(began)}
}

func (s *busyServer) expect(ctx context.Context, t *testing.T, want outcome) {
	t.Helper()
	if got := s.repeat(ctx, t, 0); got != want {
		t.Errorf("the outcome is %+v, want %+v", got, want)
	}
}

func TestRefusedWriteIsRepeatedOnceTheBacklogIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBusyServer()
		for range 3 {
			s.applyAfter(700 * time.Millisecond)
			s.expect(t.Context(), t, outcome{repeated: true, after: 700 * time.Millisecond})
			s.committed.Add(6000)
		}
	})
}

func TestStalledMemberDelaysOnlyItsFirstRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBusyServer()
		s.applyAfter(time.Minute)

		go s.expect(t.Context(), t, outcome{after: maxBacklogWait})
		time.Sleep(maxBacklogWait / 4)
		s.committed.Add(100)
		s.expect(t.Context(), t, outcome{after: maxBacklogWait * 3 / 4})
		s.expect(t.Context(), t, outcome{})

		// Writes wait again after the stall.
		time.Sleep(time.Minute)
		s.applyAfter(time.Millisecond)
		s.expect(t.Context(), t, outcome{repeated: true, after: time.Millisecond})
	})
}

func TestSlowMemberDelaysOnlyItsFirstRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perBacklog = maxBacklogWait * 3 / 2
		s := newBusyServer()
		s.applyAfter(perBacklog)
		s.expect(t.Context(), t, outcome{after: maxBacklogWait})
		time.Sleep(perBacklog)

		for range 2 * slowPeriod / perBacklog {
			s.committed.Add(6000)
			s.applyAfter(perBacklog)
			s.expect(t.Context(), t, outcome{})
			time.Sleep(maxBacklogWait)
			s.expect(t.Context(), t, outcome{})
			time.Sleep(maxBacklogWait)
		}
	})
}

func TestWriteWithAShortDeadlineIsRefusedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBusyServer()
		s.applyAfter(time.Millisecond)

		ctx, cancel := context.WithTimeout(t.Context(), minTimeLeft-time.Millisecond)
		defer cancel()
		s.expect(ctx, t, outcome{})
	})
}

func TestCanceledWriteIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBusyServer()
		s.applyAfter(time.Second / 2)

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		s.expect(ctx, t, outcome{after: time.Millisecond})
	})
}

func TestRepeatedWritesAreBounded(t *testing.T) {
	tests := []struct {
		name                 string
		size                 int
		writes, wantRepeated int64
		arriving             uint64 // the entries that are committed during the wait
	}{
		{name: "by number", size: 0, writes: 5000, wantRepeated: 4096},
		{name: "by size", size: 1 << 20, writes: 70, wantRepeated: 63},
		{name: "by the room in the backlog", writes: 500, arriving: 4900, wantRepeated: maxWaits * 100},
		{name: "by a full backlog", writes: 500, arriving: 5000, wantRepeated: 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newBusyServer()

				// The second round shows that the first has freed its places.
				for range 2 {
					var repeated atomic.Int64
					for range test.writes {
						go func() {
							if s.repeat(t.Context(), t, test.size).repeated {
								repeated.Add(1)
							}
						}()
					}
					synctest.Wait()
					for range maxWaits {
						s.apply(s.committed.Add(test.arriving) - test.arriving)
						synctest.Wait()
					}
					s.apply(s.committed.Load())
					s.committed.Add(6000)

					if got := repeated.Load(); got != test.wantRepeated {
						t.Errorf("%d writes were repeated, want %d", got, test.wantRepeated)
					}
				}
			})
		})
	}
}

func TestOnlyWritesThatWereNeverProposedAreRepeated(t *testing.T) {
	tests := []struct {
		name     string
		req      any
		err      error
		disabled bool
		want     bool
	}{
		{name: "refused put", req: &pb.PutRequest{}, err: rpctypes.ErrTooManyRequests, want: true},
		{name: "refused revocation", req: &pb.LeaseRevokeRequest{}, err: rpctypes.ErrTooManyRequests, want: true},
		{name: "refused put without retries", req: &pb.PutRequest{}, err: rpctypes.ErrTooManyRequests, disabled: true},
		{name: "successful put", req: &pb.PutRequest{}},
		{name: "put that timed out", req: &pb.PutRequest{}, err: rpctypes.ErrGRPCTimeout},
		{name: "login, which may propose twice", req: &pb.AuthenticateRequest{}, err: rpctypes.ErrTooManyRequests},
	}
	for _, test := range tests {
		synctest.Test(t, func(t *testing.T) {
			s := newBusyServer()
			s.apply(s.CommittedIndex())
			inner := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				return next(ctx, req)
			}
			serve := s.backlog.Intercept(&fakeRetrier{on: !test.disabled}, inner)

			calls := 0
			_, err := serve(t.Context(), test.req, nil, func(context.Context, any) (any, error) {
				calls++
				return nil, test.err
			})

			wantCalls := 1
			if test.want {
				wantCalls = 2
			}
			if calls != wantCalls || !errors.Is(err, test.err) {
				t.Errorf("%s: %d calls returned %v, want %d and %v", test.name, calls, err, wantCalls, test.err)
			}
		})
	}
}
