package passwords

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
)

const hashTime = 100 * time.Millisecond

var (
	login    = &pb.AuthenticateRequest{}
	requests = []any{login, &pb.AuthUserAddRequest{}, &pb.AuthUserChangePasswordRequest{Password: "secret"}}
)

// withProcessors runs a test in virtual time, as if the process had been started with GOMAXPROCS=n.
func withProcessors(t *testing.T, n int, test func(*testing.T)) {
	t.Setenv("GOMAXPROCS", strconv.Itoa(n))
	before := runtime.GOMAXPROCS(n)
	defer runtime.GOMAXPROCS(before)

	process = limiter{goroutinesWait: func() bool { return false }}
	synctest.Test(t, func(t *testing.T) {
		test(t)
		time.Sleep(2 * sampleInterval) // The limiter stops watching.
	})
	if process.running != 0 || process.waiting.Len() != 0 {
		t.Errorf("%d slots and %d waiters are left", process.running, process.waiting.Len())
	}
}

// A fakeServer takes the steps of etcd's handlers.
type fakeServer struct {
	appliedAt  time.Time // reads and checks of tokens wait until then
	commitTime time.Duration
	refusal    error // returned after the hash
	authOff    bool
}

type fakeStore struct {
	auth.AuthStore
	enabled bool
}

func (s fakeStore) IsAuthEnabled() bool { return s.enabled }

func (s fakeServer) AuthStore() auth.AuthStore { return fakeStore{enabled: !s.authOff} }

func (s fakeServer) AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error) {
	time.Sleep(time.Until(s.appliedAt))
	return nil, nil
}

func (s fakeServer) handle(ctx context.Context, req any) (any, error) {
	if req == login {
		time.Sleep(time.Until(s.appliedAt))
		if err := AfterRead(ctx); err != nil {
			return nil, err
		}
	}

	time.Sleep(hashTime)
	if s.refusal != nil {
		return nil, s.refusal
	}

	s.AuthInfoFromCtx(ctx)
	BeforePropose(ctx)
	time.Sleep(s.commitTime)
	return nil, ctx.Err()
}

func (s fakeServer) call(req any, timeout time.Duration) (took time.Duration, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	handler := s.handle
	if Hashes(req) {
		handler = Serve(s, handler)
	}

	began := time.Now()
	_, err = handler(ctx, req)
	return time.Since(began), err
}

func TestEachProcessorHashesOnePasswordAtATime(t *testing.T) {
	for _, processors := range []int{1, 2, 4} {
		withProcessors(t, processors, func(t *testing.T) {
			began := time.Now()
			var wg sync.WaitGroup
			for _, req := range requests {
				for range processors {
					wg.Go(func() { fakeServer{}.call(req, time.Hour) })
				}
			}
			wg.Wait()

			want := time.Duration(len(requests)) * hashTime
			if took := time.Since(began); took != want {
				t.Errorf("with %d processors, the calls took %v, want %v", processors, took, want)
			}
		})
	}
}

func TestCallThatWaitsForRaftOrFailsDelaysNoLogin(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, req := range requests {
			wg.Go(func() { fakeServer{appliedAt: time.Now().Add(time.Minute)}.call(req, time.Hour) })
			wg.Go(func() { fakeServer{commitTime: time.Minute}.call(req, time.Hour) })
			wg.Go(func() { fakeServer{refusal: auth.ErrAuthFailed}.call(req, time.Hour) })
		}
		time.Sleep(time.Second)

		took, err := fakeServer{}.call(login, time.Hour)
		if took != hashTime || err != nil {
			t.Errorf("the login returned %v after %v, want success after %v", err, took, hashTime)
		}
	})
}

func TestWaitingCallEndsWithItsContext(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		release, _ := process.acquire(t.Context(), false)
		defer release()

		for _, req := range requests {
			took, err := fakeServer{}.call(req, time.Second)
			if took != time.Second || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%T returned %v after %v, want its deadline after 1s", req, err, took)
			}
		}
	})
}

func TestLoginNeedsNoSlotWhileAuthenticationIsOff(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		release, _ := process.acquire(t.Context(), false)
		defer release()

		_, err := fakeServer{authOff: true}.call(login, time.Second)
		if err != nil {
			t.Error(err)
		}
	})
}

func TestLoginNeedsNoSlotWhileOtherRequestsSaturateTheMember(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		process.goroutinesWait = func() bool { return true }
		release, _ := process.acquire(t.Context(), false)
		defer release()

		_, err := fakeServer{}.call(login, time.Second)
		if err != nil {
			t.Error(err)
		}
	})
}

func TestLoginsSucceedAtFullRateWhileTooManyArrive(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		const capacity, excess = 200, 4
		// The limiter notices the overload when the first login ends too late. The hashes that start while
		// that login commits are wasted too.
		const commitTime = 3 * hashTime
		const want = int32(capacity - 1 - commitTime/hashTime)

		var succeeded atomic.Int32
		var wg sync.WaitGroup
		for range excess * capacity {
			wg.Go(func() {
				_, err := fakeServer{commitTime: commitTime}.call(login, time.Second)
				if err == nil {
					succeeded.Add(1)
				}
			})
			time.Sleep(hashTime / excess)
		}
		wg.Wait()

		if n := succeeded.Load(); n < want {
			t.Errorf("%d logins succeeded, want at least %d", n, want)
		}
	})
}

// With stock etcd, each of these logins takes 1.9 s.
func TestClientsThatKeepLoggingInStarveNoOther(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		var wg sync.WaitGroup

		// One caller disconnects during its hash, while the others wait.
		ctx, disconnect := context.WithCancel(t.Context())
		time.AfterFunc(hashTime/2, disconnect)
		wg.Go(func() { Serve(fakeServer{}, fakeServer{}.handle)(ctx, login) })
		time.Sleep(hashTime * 3 / 4)

		for range 19 {
			wg.Go(func() {
				for range 10 {
					_, err := fakeServer{}.call(login, 2*time.Second)
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
	})
}

func TestProcessorIsAddedOnlyWhileHashesWait(t *testing.T) {
	withProcessors(t, 1, func(t *testing.T) {
		expect := func(when string, want int) {
			time.Sleep(2 * extraProcessorTime)
			synctest.Wait()
			if got := runtime.GOMAXPROCS(0); got != want {
				t.Errorf("%s, GOMAXPROCS is %d, want %d", when, got, want)
			}
		}

		release, _ := process.acquire(t.Context(), false)
		defer release()
		waiting, cancel := context.WithCancel(t.Context())
		go process.acquire(waiting, false)
		expect("without permission", 1)

		AllowExtraProcessor()
		_, err := fakeServer{}.call(login, time.Minute)
		if err == nil {
			t.Error("a second hash ran on the additional processor")
		}
		expect("while a hash waits", 2)

		cancel()
		expect("afterwards", 1)
	})
}
