package leases

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport"
)

// fakeLeader acts as both a leader and its transport. It records the index that the lessor waits
// for.
type fakeLeader struct {
	users          auth.AuthStore
	floor, applied uint64
	committed      uint64
	log            *raft.MemoryStorage
	alarms         []*pb.AlarmMember
	defragments    bool
	stuck, deposed bool
	awaited        uint64

	mixed, cutOff bool          // mixed: a voter runs stock etcd; cutOff: no majority responds
	assured       bool          // whether a confirmation is there already
	successor     types.ID      // a leader that the raft loop has not published yet
	changed       chan struct{} // closed when the leader changes
	fresh         bool          // the value of the "fresh" argument in the last call of ConfirmLeader
	fenced        uint64        // the term that was last passed to the Fence method
	begun         []uint64      // the terms that were passed to the FenceTerm method
	reads         atomic.Int64  // linearizable reads
}

func (s *fakeLeader) Floor() uint64                        { return s.floor }
func (s *fakeLeader) MemberID() types.ID                   { return 1 }
func (s *fakeLeader) AuthStore() auth.AuthStore            { return s.users }
func (s *fakeLeader) AppliedIndex() uint64                 { return s.applied }
func (s *fakeLeader) CanConfirmLeader() bool               { return !s.mixed }
func (s *fakeLeader) DVHoldDatabase() func()               { return func() {} }
func (s *fakeLeader) CommittedIndex() uint64               { return s.committed }
func (s *fakeLeader) DVLog() raft.Storage                  { return s.log }
func (s *fakeLeader) Alarms() []*pb.AlarmMember            { return s.alarms }
func (s *fakeLeader) DVDatabaseLocked() bool               { return s.defragments }
func (s *fakeLeader) Fence(term uint64)                    { s.fenced = term }
func (s *fakeLeader) FenceTerm(term uint64)                { s.begun = append(s.begun, term) }
func (s *fakeLeader) LeaderChangedNotify() <-chan struct{} { return s.changed }

func (s *fakeLeader) IsLeaderConfirmed() bool { return s.assured }

func (s *fakeLeader) Leader() types.ID { return cmp.Or(s.successor, types.ID(s.Lead())) }

func (s *fakeLeader) Config() config.ServerConfig {
	return config.ServerConfig{TickMs: 100, ElectionTicks: 10}
}

func (s *fakeLeader) ConfirmLeader(ctx context.Context, fresh bool) error {
	if s.fresh = fresh; s.mixed {
		return transport.ErrCannotConfirm
	}
	return s.reachMajority(ctx)
}

func (s *fakeLeader) LinearizableReadNotify(ctx context.Context) error {
	s.reads.Add(1)
	return s.reachMajority(ctx)
}

func (s *fakeLeader) reachMajority(ctx context.Context) error {
	if s.cutOff {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (s *fakeLeader) AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error) {
	return &auth.AuthInfo{}, nil
}

func (s *fakeLeader) Lead() uint64 {
	if s.deposed {
		return 2
	}
	return 1
}

// A connectedServer is a fake that is its own transport.
type connectedServer interface {
	Server
	Transport
	Tracker
}

// wrap initializes l as a server with the raftdv transport does.
func wrap(l *Lessor, inner lease.Lessor, s connectedServer) *Lessor {
	l.Wrap(inner, s)
	l.Connect(s, s)
	l.ConnectNode(func(_ context.Context, request []byte) error {
		answerProbe(l, request)
		return nil
	})
	return l
}

// lessor returns a promoted Lessor for s.
func (s *fakeLeader) lessor() *Lessor {
	l := new(Lessor)
	wrap(l, &lease.FakeLessor{}, s).Promote(time.Second)
	return l
}

func (s *fakeLeader) ApplyWait(index uint64) <-chan struct{} {
	s.awaited = index
	done := make(chan struct{})
	if !s.stuck {
		close(done)
	}
	return done
}

type requests = []*pb.InternalRaftRequest

var put = &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: 1}, Put: &pb.PutRequest{Key: []byte("k"), Lease: 1}}

var withKeys = &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true}

func grant(id int64) *pb.InternalRaftRequest {
	return &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: 1}, LeaseGrant: &pb.LeaseGrantRequest{TTL: 5, ID: id}}
}

func revoke(id int64) *pb.InternalRaftRequest {
	return &pb.InternalRaftRequest{ID: 1, LeaseRevoke: &pb.LeaseRevokeRequest{ID: id}}
}

// store passes log to l as entries that start at index first, and returns them.
func store(t *testing.T, l *Lessor, first uint64, log requests) []*raftpb.Entry {
	t.Helper()
	var entries []*raftpb.Entry
	for i, r := range log {
		data, err := proto.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, &raftpb.Entry{Term: new(uint64(7)), Index: new(first + uint64(i)), Data: data})
	}
	l.Appending(entries)
	return entries
}

// forward sends l a forwarded LeaseTimeToLive request and returns the HTTP status. 404 means that
// the request reached etcd's handler, which did not find the lease.
func forward(l *Lessor) int {
	applied := make(chan struct{})
	close(applied)
	h := l.Handler(&lease.FakeLessor{}, func() <-chan struct{} { return applied })
	return post(h, leasehttp.LeaseInternalPrefix, &leasepb.LeaseInternalRequest{LeaseTimeToLiveRequest: withKeys})
}

func post(h http.Handler, path string, request proto.Message) int {
	w := httptest.NewRecorder()
	body, _ := proto.Marshal(request)
	h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body)))
	return w.Code
}

func TestLeaderThatMustServeNoDataListsNoKeysForFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(fakeLeader).lessor()
		l.PermitKeys = func(context.Context) error { return nil }
		if got := forward(l); got == http.StatusServiceUnavailable {
			t.Errorf("status = %d at a sound leader", got)
		}

		l.PermitKeys = func(context.Context) error { return errors.New("unfit") }
		if got := forward(l); got != http.StatusServiceUnavailable {
			t.Errorf("status = %d at an unfit leader, want a refusal", got)
		}
	})
}

func TestRefusalToListKeysIsDelayedUnlessFollowerGivesUp(t *testing.T) {
	for _, patience := range []time.Duration{refusalPause / 2, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			l := new(fakeLeader).lessor()
			l.PermitKeys = func(context.Context) error { return errors.New("unfit") }
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()

			began := time.Now()
			err := l.admitForwarded(ctx, withKeys)
			if took, want := time.Since(began), min(patience, refusalPause); err == nil || took != want {
				t.Errorf("got %v after %v, want a refusal after %v", err, took, want)
			}
		})
	}
}

func TestForwardedRenewalWaitsOnlyForItsLease(t *testing.T) {
	for name, tc := range map[string]struct {
		log  requests
		want int
	}{
		"unrelated entries":  {log: requests{put, grant(2)}, want: http.StatusOK},
		"grant of the lease": {log: requests{put, grant(1)}, want: http.StatusBadRequest},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := (&fakeLeader{stuck: true}).lessor()
			store(t, l, 1, tc.log)
			h := l.Handler(l, func() <-chan struct{} { return nil })
			if got := post(h, leasehttp.LeasePrefix, &pb.LeaseKeepAliveRequest{ID: 1}); got != tc.want {
				t.Errorf("%s: status = %d while nothing is applied, want %d", name, got, tc.want)
			}
		})
	}
}

// timeToLive sends l a client's LeaseTimeToLive request, for which the server returns keys.
func timeToLive(t *testing.T, l *Lessor, keys ...[]byte) error {
	_, err := l.TimeToLive(t.Context(), withKeys, func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
		return &pb.LeaseTimeToLiveResponse{Keys: keys}, nil
	})
	return err
}

// A response about leases must wait until the entries that could change it are applied (invariant
// C4), but not for other entries.
func TestLeaseRequestWaitsOnlyForEntriesThatAffectIt(t *testing.T) {
	for name, tc := range map[string]struct {
		log, overwrites    requests // log starts at index 1, overwrites at index 2
		applied, floor     uint64
		renewal, list, ttl uint64 // index that each request must wait for; the renewal is of lease 1
	}{
		"puts":                                {log: requests{put, put}, floor: 2, ttl: 2},
		"grant of the lease":                  {log: requests{put, grant(1), put}, floor: 3, renewal: 2, list: 2, ttl: 3},
		"revocation of the lease":             {log: requests{grant(1), revoke(1), grant(2)}, floor: 3, renewal: 2, list: 3, ttl: 3},
		"other leases":                        {log: requests{grant(1), grant(2), revoke(3)}, applied: 1, floor: 3, list: 3, ttl: 3},
		"change beyond the floor":             {log: requests{revoke(1), put, grant(1)}, floor: 2, renewal: 3, list: 2, ttl: 3},
		"change that a new leader may commit": {log: requests{revoke(1)}, renewal: 1, ttl: 1},
		"overwritten": {
			log:        requests{grant(2), revoke(1)},
			overwrites: requests{put, put},
			floor:      3,
			list:       1,
			ttl:        3,
		},
	} {
		s := &fakeLeader{applied: tc.applied, floor: tc.floor}
		l := s.lessor()
		store(t, l, 1, tc.log)
		store(t, l, 2, tc.overwrites)
		waits := func(what string, want uint64, answered bool) {
			t.Helper()
			if !answered || s.awaited != want {
				t.Errorf("%s: %s waited for %d, want %d; answered: %v", name, what, s.awaited, want, answered)
			}
			s.awaited = 0
		}
		_, err := l.Renew(1)
		waits("a renewal", tc.renewal, err == nil)

		// The other requests treat a committed revocation specially, which is tested elsewhere.
		s.committed = tc.floor
		l.Leases()
		waits("a list", tc.list, true)
		s.committed = 0

		waits("a time to live", tc.ttl, timeToLive(t, l) == nil)
		waits("a forwarded time to live", tc.ttl, forward(l) == http.StatusNotFound)
	}
}

// A leader that cannot apply a revocation rejects requests for that lease after a second, but still
// renews other leases.
func TestLessorTimesOutOnUnappliedRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{floor: 1, stuck: true}
		l := s.lessor()
		store(t, l, 1, requests{revoke(1)})
		begin := time.Now()
		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("Renew() of the revoked lease = %v, want ErrNotPrimary", err)
		}
		if _, err := l.Renew(2); err != nil {
			t.Errorf("Renew() of another lease = %v, want nil", err)
		}
		if code := forward(l); code != http.StatusServiceUnavailable {
			t.Errorf("forwarded TimeToLive: status %d, want 503", code)
		}
		s.committed = 1
		l.Leases()
		if took := time.Since(begin); took != 3*maxFloorWait {
			t.Errorf("three waits took %v, want 3*maxFloorWait", took)
		}
	})
}

// A new leader must apply the entries of earlier terms before it responds, because it does not know
// which of them followers have committed. A deposed leader rejects forwarded requests.
func TestNewLeaderAnswersLeaseRequestsOnlyAfterCatchingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{}
		l := s.lessor()
		s.deposed = true
		l.Demote()
		l.Demote()
		if code := forward(l); code != http.StatusServiceUnavailable {
			t.Errorf("forwarded request at a deposed leader: status %d, want 503", code)
		}
		if err := timeToLive(t, l); err != nil {
			t.Errorf("TimeToLive() at a follower = %v, want it forwarded to the leader", err)
		}
		s.deposed = false
		if timeToLive(t, l) == nil {
			t.Error("TimeToLive() succeeded before the lessor was promoted")
		}
		const catchUp = maxFloorWait / 2
		begin := time.Now()
		time.AfterFunc(catchUp, func() { l.Promote(time.Second); l.Promote(time.Second) })
		l.Leases()
		if took := time.Since(begin); took != catchUp {
			t.Errorf("Leases() returned after %v, want it to return at the promotion after %v", took, catchUp)
		}
	})
}

func TestLeaderWithoutMajorityRejectsLeaseRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{cutOff: true, changed: make(chan struct{})}
		l, begin := s.lessor(), time.Now()
		if _, err := l.Renew(1); !errors.Is(err, etcderrors.ErrLeaderChanged) || s.fresh || time.Since(begin) != time.Second {
			t.Errorf("renewal: %v after %v (fresh: %v), want an error that clients retry after an election timeout",
				err, time.Since(begin), s.fresh)
		}
		if err := timeToLive(t, l); !errors.Is(err, etcderrors.ErrLeaderChanged) || !s.fresh {
			t.Errorf("time to live with keys: %v (fresh: %v)", err, s.fresh)
		}
		if code := forward(l); code != http.StatusServiceUnavailable {
			t.Errorf("forwarded time to live: status %d", code)
		}
		if l.MayExpire(t.Context(), 1) == nil {
			t.Error("MayExpire() = nil at an unconfirmed leader, want an error")
		}

		begin = time.Now()
		renewed := make(chan error)
		go func() { _, err := l.Renew(1); renewed <- err }()
		synctest.Wait()
		s.deposed = true
		close(s.changed)
		if err := <-renewed; !errors.Is(err, lease.ErrNotPrimary) || time.Since(begin) != 0 {
			t.Errorf("renewal: %v after %v, want it forwarded as soon as the successor is known", err, time.Since(begin))
		}
	})
}

func TestLeaseExpiryButNotRenewalUsesLinearizableReadIfVoterRunsStockEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{mixed: true, cutOff: true}
		l := s.lessor()
		if _, err := l.Renew(1); err != nil || s.reads.Load() != 0 || l.Confirms() {
			t.Errorf("renewal: %v after %d reads, want only a probe", err, s.reads.Load())
		}
		if l.MayExpire(t.Context(), 1) == nil {
			t.Error("MayExpire() = nil without a majority, want an error")
		}
		if s.cutOff = false; l.MayExpire(t.Context(), 1) != nil {
			t.Error("MayExpire() failed although a majority is reachable")
		}
	})
}

// noRows is a leader whose raft messages reach a majority but whose leadership confirmations never
// complete.
type noRows struct{ *fakeLeader }

func (noRows) ConfirmLeader(ctx context.Context, _ bool) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestLeaseRenewalFallsBackToLinearizableReadIfLeaderConfirmationIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, begin := new(Lessor), time.Now()
		wrap(l, &lease.FakeLessor{}, noRows{&fakeLeader{}})
		if _, err := l.Renew(1); err != nil || time.Since(begin) != slowConfirmation {
			t.Errorf("Renew() = %v after %v, want nil after slowConfirmation", err, time.Since(begin))
		}
	})
}

func TestLeaseIsExtendedWhileItsRenewalWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, inner := new(Lessor), &immortalLessor{Lessor: &lease.FakeLessor{}}
		wrap(l, inner, &fakeLeader{cutOff: true})
		if _, err := l.Renew(1); err == nil || inner.renewals.Load() != 1 {
			t.Errorf("got %v after %d renewals, want an error after one", err, inner.renewals.Load())
		}
	})
}

func TestLeaseThatWasExtendedDoesNotExpire(t *testing.T) {
	l := new(Lessor)
	wrap(l, &immortalLessor{Lessor: &lease.FakeLessor{}}, &fakeLeader{})
	if err := l.MayExpire(t.Context(), 1); !errors.Is(err, errExtended) {
		t.Errorf("got %v, want %v", err, errExtended)
	}
}

// immortalLessor is a lessor whose leases never expire.
type immortalLessor struct {
	lease.Lessor
	renewals atomic.Int64
}

func (*immortalLessor) Lookup(id lease.LeaseID) *lease.Lease { return lease.NewLease(id, 10) }
func (e *immortalLessor) Renew(lease.LeaseID) (int64, error) { return e.renewals.Add(1), nil }

func TestOnlyLeaseAndConfigurationChangesWaitForOldLeaderToExpire(t *testing.T) {
	s := &fakeLeader{}
	l := s.lessor()
	if store(t, l, 1, requests{put}); s.fenced != 0 {
		t.Error("a put waits for the previous leader's confirmation to expire, want no wait")
	}
	for _, r := range (requests{grant(1), revoke(1)}) {
		s.fenced = 0
		if store(t, l, 2, requests{r, put}); s.fenced != 7 {
			t.Errorf("%v does not wait for the previous leader's confirmation to expire", r)
		}
	}
	if l.Appending([]*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: new(uint64(8)), Index: new(uint64(4))}}); s.fenced != 8 {
		t.Error("a configuration change does not wait for the previous leader's confirmation to expire")
	}
}

// oneKeyAuthStore lets its user read the key "mine".
type oneKeyAuthStore struct{ auth.AuthStore }

func (oneKeyAuthStore) IsAuthEnabled() bool                   { return true }
func (oneKeyAuthStore) IsAdminPermitted(*auth.AuthInfo) error { return auth.ErrPermissionDenied }

func (oneKeyAuthStore) IsRangePermitted(_ *auth.AuthInfo, key, _ []byte) error {
	if string(key) != "mine" {
		return auth.ErrPermissionDenied
	}
	return nil
}

// A key that was attached while the request was waiting must be checked too.
func TestLessorChecksPermissionForReturnedKeys(t *testing.T) {
	l := (&fakeLeader{users: oneKeyAuthStore{}}).lessor()
	if err := timeToLive(t, l, []byte("mine")); err != nil {
		t.Error(err)
	}
	if err := timeToLive(t, l, []byte("mine"), []byte("secret")); !errors.Is(err, auth.ErrPermissionDenied) {
		t.Errorf("TimeToLive() with a forbidden key = %v, want ErrPermissionDenied", err)
	}
}

func TestLessorForgetsLeaseChangesOnceApplied(t *testing.T) {
	s := &fakeLeader{}
	l := s.lessor()
	for ; s.applied < 100; s.applied++ {
		store(t, l, s.applied+2, requests{grant(int64(s.applied))})
	}
	if len(l.changes.log) != 2 || len(l.changes.latest) != 2 {
		t.Errorf("%d changes are kept, want the 2 that were not applied", len(l.changes.latest))
	}
}

// Requests must not wait before Connect, whether or not Wrap was called.
func TestLessorIsInactiveWithoutRaftdvTransport(t *testing.T) {
	var bare, stock Lessor
	stock.Wrap(&lease.FakeLessor{}, &fakeLeader{floor: 10, stuck: true})
	for _, l := range []*Lessor{&bare, &stock} {
		store(t, l, 10, requests{revoke(1)})
		if timeToLive(t, l) != nil || forward(l) != http.StatusNotFound {
			t.Errorf("request was delayed or rejected with server %T", l.server)
		}
	}
}
