package health

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	commitIndex  = 5000
	transferTime = 10 * time.Millisecond
	patience     = 250 * time.Millisecond
)

// A fakeMember is the server and the transport of member 1, which leads members 2 and 3. It begins at
// most one transfer.
type fakeMember struct {
	*Supervisor
	status        raft.Status
	mayDrain      bool
	successorDead bool
	noSuccessor   bool

	mu        sync.Mutex
	leader    types.ID
	transfers int
}

func startFakeMember(t *testing.T, refuse bool, change func(*fakeMember)) *fakeMember {
	f := &fakeMember{leader: 1, mayDrain: true}
	f.status.HardState = &raftpb.HardState{Term: new(uint64(7)), Commit: new(uint64(commitIndex))}
	f.status.Config.Voters[0] = quorum.MajorityConfig{1: {}, 2: {}, 3: {}}
	change(f)

	var drain *redirect.Drain
	if refuse {
		drain = redirect.NewDrain()
	}
	f.Supervisor = New(Config{
		Logger:          zap.NewNop(),
		Server:          f,
		Transport:       f,
		RaftStatus:      f.raftStatus,
		ElectionTimeout: time.Second,
		Drain:           drain,
	})
	go f.Run(t.Context())
	return f
}

func (f *fakeMember) MemberID() types.ID     { return 1 }
func (f *fakeMember) CommittedIndex() uint64 { return commitIndex }
func (f *fakeMember) AppliedIndex() uint64   { return commitIndex }
func (f *fakeMember) DVDatabaseLocked() bool { return false }

func (f *fakeMember) raftStatus() raft.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status
}

func (f *fakeMember) Leader() types.ID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.leader
}

func (f *fakeMember) Alarms() []*pb.AlarmMember {
	return []*pb.AlarmMember{{MemberID: 1, Alarm: pb.AlarmType_NOSPACE}, {MemberID: 2, Alarm: pb.AlarmType_NOSPACE}}
}

func (f *fakeMember) UpdateHealth() {
	var local health.Local
	f.Measure(&local)

	var j transport.Judgment
	if local.Defragmenting {
		j = transport.Judgment{Cause: status.Defragmenting, Draining: f.mayDrain, ShouldTransfer: f.cfg.Drain != nil}
	}
	f.Judged(j)

	// The supervisor reacts before the caller continues, so that waits do not depend on the scheduler.
	synctest.Wait()
}

func (f *fakeMember) BeginTransfer(*raft.Status) (transport.Transfer, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.noSuccessor || f.transfers > 0 {
		return transport.Transfer{}, false
	}

	f.transfers++
	if !f.successorDead {
		time.AfterFunc(transferTime-time.Millisecond, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.status.Lead = 2
		})
	}
	return transport.Transfer{To: 2, Cause: status.Defragmenting, Patience: patience}, true
}

func TestDefragmentationWaitsForItsPreparationButNotForLong(t *testing.T) {
	for name, tc := range map[string]struct {
		drainOff      bool
		timeout       time.Duration
		change        func(*fakeMember)
		wantTransfers int
		wantWait      time.Duration
	}{
		"leader":          {change: func(*fakeMember) {}, wantTransfers: 1, wantWait: transferTime},
		"draining is off": {drainOff: true, change: func(*fakeMember) {}},
		"follower":        {change: func(f *fakeMember) { f.leader = 2 }},
		"no successor":    {change: func(f *fakeMember) { f.noSuccessor = true }},
		"the transfer fails": {
			change:        func(f *fakeMember) { f.successorDead = true },
			wantTransfers: 1,
			wantWait:      patience,
		},
		"the transfer fails and the client is impatient": {
			timeout:       600 * time.Millisecond,
			change:        func(f *fakeMember) { f.successorDead = true },
			wantTransfers: 1,
			wantWait:      200 * time.Millisecond,
		},
		"no majority is healthy": {
			change:        func(f *fakeMember) { f.mayDrain = false },
			wantTransfers: 1,
			wantWait:      preparationTimeouts * time.Second,
		},
		"the cluster is too small to drain": {change: func(f *fakeMember) {
			f.leader = 2
			f.mayDrain = false
			delete(f.status.Config.Voters[0], 3)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := startFakeMember(t, !tc.drainOff, tc.change)
			ctx := t.Context()
			if tc.timeout != 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, tc.timeout)
				defer cancel()
			}

			began := time.Now()
			end := f.BeginDefragment(ctx)
			waited := time.Since(began)
			end()

			time.Sleep(time.Minute)
			f.mu.Lock()
			defer f.mu.Unlock()
			if waited != tc.wantWait || f.transfers != tc.wantTransfers {
				t.Errorf("%s: waited for %v, and began %d transfers", name, waited, f.transfers)
			}
		})
	}
}

func TestDefragmentationLetsAdmittedWritesFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakeMember(t, true, func(f *fakeMember) { f.leader = 2 })
		clients := redirect.Interceptor{Shutdown: new(redirect.Shutdown), Drain: f.cfg.Drain}
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.MetadataClientAPIVersionKey, "3.7"))
		succeed := func(context.Context, any) (any, error) { return nil, nil }
		put := func(handler func(context.Context, any) (any, error)) error {
			_, err := clients.Unary(ctx, &pb.PutRequest{}, &grpc.UnaryServerInfo{}, handler)
			return err
		}

		finished := make(chan error, 1)
		go func() {
			finished <- put(func(context.Context, any) (any, error) {
				time.Sleep(402 * time.Millisecond)
				return nil, nil
			})
		}()
		synctest.Wait()

		end := f.BeginDefragment(t.Context())
		if len(finished) == 0 || put(succeed) == nil {
			t.Error("the defragmentation may begin, although a write is running or can be admitted")
		}

		end()
		synctest.Wait()
		if err := put(succeed); err != nil {
			t.Errorf("a write after the defragmentation got %v", err)
		}
	})
}

func TestEachKindOfAlarmIsListedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakeMember(t, false, func(*fakeMember) {})
		synctest.Wait()
		if got := f.Supervisor.Alarms(); !slices.Equal(got, []string{"NOSPACE"}) {
			t.Errorf("got %v", got)
		}
	})
}

func TestCheckForLoadBalancersFailsOnlyWhileTheMemberDrains(t *testing.T) {
	for _, tc := range []struct {
		judgment transport.Judgment
		wantCode int
		wantBody string
	}{
		{transport.Judgment{}, http.StatusOK, "serving\n"},
		{transport.Judgment{Cause: status.DiskSlow}, http.StatusOK, "serving: disk slow\n"},
		{transport.Judgment{Cause: status.DiskHung, Draining: true}, http.StatusServiceUnavailable, "draining: disk hung\n"},
	} {
		s := New(Config{})
		s.Judged(tc.judgment)

		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest(http.MethodGet, ServingPath, nil))
		if w.Code != tc.wantCode || w.Body.String() != tc.wantBody {
			t.Errorf("%+v: got %d %q", tc.judgment, w.Code, w.Body)
		}
	}
}
