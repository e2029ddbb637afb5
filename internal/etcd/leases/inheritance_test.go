package leases

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/inherit"
)

// A patchedLessor adds the methods of the patched server to a lessor.
type patchedLessor struct{ lease.Lessor }

func (patchedLessor) DVEnable()                                                 {}
func (patchedLessor) DVUpdateExpiries(func(lease.LeaseID, time.Time) time.Time) {}

// inheritingLeader returns a promoted Lessor with inheritance.
func inheritingLeader(inner lease.Lessor) *Lessor {
	l := wrap(new(Lessor), patchedLessor{Lessor: inner}, new(fakeLeader))
	l.Inherit(inherit.Config{ElectionTimeout: time.Second, Logger: zap.NewNop()})
	l.Promote(time.Second)
	return l
}

// Invariant L2: a time that is read during a promotion may be shortened afterwards.
func TestTimeToLiveIsReadAgainAfterAPromotion(t *testing.T) {
	for _, tc := range []struct {
		promotions int64
		wantRead   int64 // which read the client gets
		wantErr    error
	}{
		{promotions: 0, wantRead: 1},
		{promotions: maxReportAttempts - 1, wantRead: maxReportAttempts},
		{promotions: maxReportAttempts, wantErr: etcderrors.ErrLeaderChanged},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := inheritingLeader(&lease.FakeLessor{})
			var reads int64
			read := func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
				reads++
				if reads <= tc.promotions {
					l.Promote(time.Second)
				}
				return &pb.LeaseTimeToLiveResponse{TTL: reads}, nil
			}

			resp, err := l.TimeToLive(t.Context(), withKeys, read)
			if resp.GetTTL() != tc.wantRead || !errors.Is(err, tc.wantErr) {
				t.Errorf("after %d promotions: got read %d and the error %v, want %d and %v",
					tc.promotions, resp.GetTTL(), err, tc.wantRead, tc.wantErr)
			}
		})
	}
}

func TestForwardedTimeToLiveIsRefusedAfterAPromotion(t *testing.T) {
	// etcd's handler needs a lease with an expiry, which only its own lessor can make.
	db := backend.NewDefaultBackend(zap.NewNop(), filepath.Join(t.TempDir(), "db"))
	defer db.Close()
	l := inheritingLeader(lease.NewLessor(zap.NewNop(), db, nil, lease.LessorConfig{}))
	defer l.Stop()
	if _, err := l.Grant(lease.LeaseID(withKeys.ID), 3600); err != nil {
		t.Fatal(err)
	}

	applied := make(chan struct{})
	close(applied)
	for promotes, want := range map[bool]int{false: http.StatusOK, true: http.StatusServiceUnavailable} {
		h := l.Handler(l, func() <-chan struct{} {
			if promotes {
				l.Promote(time.Second)
			}
			return applied
		})

		request := &leasepb.LeaseInternalRequest{LeaseTimeToLiveRequest: withKeys}
		if got := post(h, leasehttp.LeaseInternalPrefix, request); got != want {
			t.Errorf("promoted meanwhile: %t; got status %d, want %d", promotes, got, want)
		}
	}
}

func TestMemberDescribesTheStartOfItsTermAndItsUnappliedGrants(t *testing.T) {
	s := &fakeLeader{log: raft.NewMemoryStorage()}
	m := member{Lessor: s.lessor()}

	// Terms 5 and 7 begin with the empty entries 1 and 2.
	empty := []*raftpb.Entry{
		{Term: new(uint64(5)), Index: new(uint64(1))},
		{Term: new(uint64(7)), Index: new(uint64(2))},
	}
	if err := s.log.Append(empty); err != nil {
		t.Fatal(err)
	}
	m.Appending(empty)
	store(t, m.Lessor, 3, requests{grant(1), revoke(2), grant(2), revoke(3), put})
	wantLast := inherit.Position{Term: 7, Index: 7}

	for _, tc := range []struct {
		applied  uint64
		previous inherit.Position // zero unless the next entry begins the last term
		grants   []lease.LeaseID  // nil if they are unknown
	}{
		{applied: 0},
		{applied: 1, previous: inherit.Position{Term: 5, Index: 1}},
		{applied: 2, grants: []lease.LeaseID{1, 2}},
		{applied: 3, grants: []lease.LeaseID{2}},
		{applied: 5, grants: []lease.LeaseID{}},
	} {
		s.applied = tc.applied
		previous, begins := m.BeginsTerm()
		if previous != tc.previous || begins != (tc.previous.Index != 0) {
			t.Errorf("applied %d: BeginsTerm() = %v, %t, want %v", tc.applied, previous, begins, tc.previous)
		}

		last, grants, known := m.Unapplied()
		if last != wantLast || known != (tc.grants != nil) {
			t.Errorf("applied %d: the log ends at %v, want %v; grants known: %t", tc.applied, last, wantLast, known)
		}
		if known && !slices.Equal(grants, tc.grants) {
			t.Errorf("applied %d: the unapplied grants are %v, want %v", tc.applied, grants, tc.grants)
		}
	}
}
