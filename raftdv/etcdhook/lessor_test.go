package etcdhook

import (
	"bytes"
	"context"
	"errors"
	"io"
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
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
)

// fakeLeader is a leader and its transport. It records which index it is asked to wait for.
type fakeLeader struct {
	extendedTransport
	users          auth.AuthStore
	floor, applied uint64
	stuck, deposed bool
	awaited        uint64

	mixed, cutOff bool          // a voter runs stock etcd; no majority answers
	changed       chan struct{} // closed when the leader changes
	fresh         bool          // the last confirmation was a fresh one
	fenced        uint64        // the term of the last call of Fence
	reads         atomic.Int64  // linearizable reads
}

func (s *fakeLeader) PeerTransport() any                   { return s }
func (s *fakeLeader) Floor() uint64                        { return s.floor }
func (s *fakeLeader) MemberID() types.ID                   { return 1 }
func (s *fakeLeader) AuthStore() auth.AuthStore            { return s.users }
func (s *fakeLeader) AppliedIndex() uint64                 { return s.applied }
func (s *fakeLeader) CanConfirmLeader() bool               { return !s.mixed }
func (s *fakeLeader) Fence(term uint64)                    { s.fenced = term }
func (s *fakeLeader) LeaderChangedNotify() <-chan struct{} { return s.changed }

func (s *fakeLeader) Config() config.ServerConfig {
	return config.ServerConfig{TickMs: 100, ElectionTicks: 10}
}

func (s *fakeLeader) ConfirmLeader(ctx context.Context, fresh bool) error {
	if s.fresh = fresh; s.mixed {
		return raftdv.ErrCannotConfirm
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

// lessor is that of s, which has been promoted.
func (s *fakeLeader) lessor() *Lessor {
	l := new(Lessor)
	l.Wrap(&lease.FakeLessor{}, s).Promote(time.Second)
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

// store tells l of entries from index first on.
func store(t *testing.T, l *Lessor, first uint64, log requests) {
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
}

// forward asks l as another member does, and returns the status: 404 is that of the handler behind.
func forward(l *Lessor, path string) int {
	w := httptest.NewRecorder()
	body, _ := proto.Marshal(&leasepb.LeaseInternalRequest{LeaseTimeToLiveRequest: withKeys})
	l.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got, _ := io.ReadAll(r.Body); bytes.Equal(got, body) {
			http.NotFound(w, r)
		}
	})).ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body)))
	return w.Code
}

// timeToLive asks l as a client does. The server behind it knows of these keys.
func timeToLive(t *testing.T, l *Lessor, keys ...[]byte) error {
	_, err := l.TimeToLive(t.Context(), withKeys, func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
		return &pb.LeaseTimeToLiveResponse{Keys: keys}, nil
	})
	return err
}

// TestLessorWaitsOnlyForRelevantEntries: each answer waits for what could change it, and for no more (C4).
func TestLessorWaitsOnlyForRelevantEntries(t *testing.T) {
	for name, tc := range map[string]struct {
		log, overwrites    requests // from index 1, and from index 2
		applied, floor     uint64
		renewal, list, ttl uint64 // the index that is waited for; lease 1 is renewed
	}{
		"puts":                      {log: requests{put, put}, floor: 2, ttl: 2},
		"its grant":                 {log: requests{put, grant(1), put}, floor: 3, renewal: 2, list: 2, ttl: 3},
		"its revocation":            {log: requests{grant(1), revoke(1), grant(2)}, floor: 3, renewal: 2, list: 3, ttl: 3},
		"other leases":              {log: requests{grant(1), grant(2), revoke(3)}, applied: 1, floor: 3, list: 3, ttl: 3},
		"one is beyond the floor":   {log: requests{revoke(1), put, grant(1)}, floor: 2, renewal: 3, list: 2, ttl: 2},
		"a successor may commit it": {log: requests{revoke(1)}, renewal: 1, ttl: 1},
		"overwritten":               {log: requests{grant(2), revoke(1)}, overwrites: requests{put, put}, floor: 3, list: 1, ttl: 3},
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
		l.Leases()
		waits("a list", tc.list, true)
		waits("a time to live", tc.ttl, timeToLive(t, l) == nil)
		waits("a forwarded time to live", tc.ttl, forward(l, leasehttp.LeaseInternalPrefix) == http.StatusNotFound)
		waits("a forwarded renewal, on its way to Renew,", 0, forward(l, leasehttp.LeasePrefix) == http.StatusNotFound)
	}
}

// TestLessorTimesOutOnUnappliedRevocation: a leader that does not get to apply a revocation refuses after a second, and goes on renewing other leases.
func TestLessorTimesOutOnUnappliedRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := (&fakeLeader{floor: 1, stuck: true}).lessor()
		store(t, l, 1, requests{revoke(1)})
		begin := time.Now()
		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("the revoked lease: %v", err)
		}
		if _, err := l.Renew(2); err != nil {
			t.Errorf("another lease: %v", err)
		}
		if code := forward(l, leasehttp.LeaseInternalPrefix); code != http.StatusServiceUnavailable {
			t.Errorf("a time to live: status %d", code)
		}
		l.Leases()
		if took := time.Since(begin); took != 3*maxFloorWait {
			t.Errorf("three waits took %v", took)
		}
	})
}

// TestLessorWaitsForPromotionOfNewLeader: the floor says nothing of earlier terms. A deposed leader sends members away, and a new one catches up first.
func TestLessorWaitsForPromotionOfNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{}
		l := s.lessor()
		s.deposed = true
		l.Demote()
		l.Demote()
		if code := forward(l, leasehttp.LeaseInternalPrefix); code != http.StatusServiceUnavailable {
			t.Errorf("deposed: status %d", code)
		}
		if err := timeToLive(t, l); err != nil {
			t.Errorf("a follower does not get to ask its leader: %v", err)
		}
		s.deposed = false
		if timeToLive(t, l) == nil {
			t.Error("answered before it was promoted")
		}
		const catchUp = maxFloorWait / 2
		begin := time.Now()
		time.AfterFunc(catchUp, func() { l.Promote(time.Second); l.Promote(time.Second) })
		l.Leases()
		if took := time.Since(begin); took != catchUp {
			t.Errorf("listed after %v, and was promoted after %v", took, catchUp)
		}
	})
}

func TestUnconfirmedLeaderAnswersNothingAboutLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{cutOff: true, changed: make(chan struct{})}
		l, begin := s.lessor(), time.Now()
		if _, err := l.Renew(1); !errors.Is(err, etcderrors.ErrLeaderChanged) || s.fresh || time.Since(begin) != time.Second {
			t.Errorf("renewal: %v after %v (fresh: %v), want an error that clients retry after an election timeout", err, time.Since(begin), s.fresh)
		}
		if err := timeToLive(t, l); !errors.Is(err, etcderrors.ErrLeaderChanged) || !s.fresh {
			t.Errorf("time to live with keys: %v (fresh: %v)", err, s.fresh)
		}
		if code := forward(l, leasehttp.LeaseInternalPrefix); code != http.StatusServiceUnavailable {
			t.Errorf("forwarded time to live: status %d", code)
		}
		if l.MayExpire(t.Context(), 1) == nil {
			t.Error("the leader may expire a lease")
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

func TestWithAStockVoterOnlyExpiryWaitsForARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{mixed: true, cutOff: true}
		l := s.lessor()
		if _, err := l.Renew(1); err != nil || s.reads.Load() != 0 || l.Confirms() {
			t.Errorf("renewal: %v after %d reads, want it left to etcd's own check", err, s.reads.Load())
		}
		if l.MayExpire(t.Context(), 1) == nil {
			t.Error("a leader without a majority may expire a lease")
		}
		if s.cutOff = false; l.MayExpire(t.Context(), 1) != nil {
			t.Error("a leader with a majority may not expire a lease")
		}
	})
}

// noRows is a leader whose raft reaches a majority while its rows do not.
type noRows struct{ *fakeLeader }

func (s noRows) PeerTransport() any { return s }

func (noRows) ConfirmLeader(ctx context.Context, _ bool) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestLessorFallsBackToReadWhenConfirmationIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, begin := new(Lessor), time.Now()
		l.Wrap(&lease.FakeLessor{}, noRows{&fakeLeader{}})
		if _, err := l.Renew(1); err != nil || time.Since(begin) != slowConfirmation {
			t.Errorf("got %v after %v", err, time.Since(begin))
		}
	})
}

func TestLeaseIsExtendedWhileItsRenewalWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, inner := new(Lessor), &immortalLessor{Lessor: &lease.FakeLessor{}}
		l.Wrap(inner, &fakeLeader{cutOff: true})
		if _, err := l.Renew(1); err == nil || inner.renewals.Load() != 1 {
			t.Errorf("got %v after %d renewals, want an error after one", err, inner.renewals.Load())
		}
	})
}

func TestLeaseThatWasExtendedDoesNotExpire(t *testing.T) {
	l := new(Lessor)
	l.Wrap(&immortalLessor{Lessor: &lease.FakeLessor{}}, &fakeLeader{})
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

func TestOnlyLeaseAndConfigurationChangesAreFenced(t *testing.T) {
	s := &fakeLeader{}
	l := s.lessor()
	if store(t, l, 1, requests{put}); s.fenced != 0 {
		t.Error("a put is fenced")
	}
	for _, r := range (requests{grant(1), revoke(1)}) {
		s.fenced = 0
		if store(t, l, 2, requests{r, put}); s.fenced != 7 {
			t.Errorf("%v is not fenced", r)
		}
	}
	if l.Appending([]*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: new(uint64(8)), Index: new(uint64(4))}}); s.fenced != 8 {
		t.Error("a configuration change is not fenced")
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

// TestLessorChecksPermissionForReturnedKeys: a key that was attached while the question waited is checked as well.
func TestLessorChecksPermissionForReturnedKeys(t *testing.T) {
	l := (&fakeLeader{users: oneKeyAuthStore{}}).lessor()
	if err := timeToLive(t, l, []byte("mine")); err != nil {
		t.Error(err)
	}
	if err := timeToLive(t, l, []byte("mine"), []byte("secret")); !errors.Is(err, auth.ErrPermissionDenied) {
		t.Errorf("another's key: %v", err)
	}
}

func TestLessorDropsAppliedChanges(t *testing.T) {
	s := &fakeLeader{}
	l := s.lessor()
	for ; s.applied < 100; s.applied++ {
		store(t, l, s.applied+2, requests{grant(1)})
	}
	if len(l.changes) != 2 {
		t.Errorf("%d changes are kept, want the 2 that were not applied", len(l.changes))
	}
}

type onRafthttp struct{ *fakeLeader }

func (onRafthttp) PeerTransport() any { return &rafthttp.Transport{} }

// TestLessorIsInactiveWithoutRaftdvTransport: nothing waits in a server without a lessor of ours, or with etcd's transport.
func TestLessorIsInactiveWithoutRaftdvTransport(t *testing.T) {
	var bare, stock Lessor
	stock.Wrap(&lease.FakeLessor{}, onRafthttp{&fakeLeader{floor: 10, stuck: true}})
	for _, l := range []*Lessor{&bare, &stock} {
		store(t, l, 10, requests{revoke(1)})
		if timeToLive(t, l) != nil || forward(l, leasehttp.LeaseInternalPrefix) != http.StatusNotFound {
			t.Errorf("%T has a floor", l.server)
		}
	}
}
