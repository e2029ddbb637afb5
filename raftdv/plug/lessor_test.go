package plug

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
)

// lagging is a leader and its transport. It notes which index it is asked to wait for.
type lagging struct {
	replacement
	users          auth.AuthStore
	floor, applied uint64
	stuck, deposed bool
	awaited        uint64
}

func (s *lagging) PeerTransport() any        { return s }
func (s *lagging) Floor() uint64             { return s.floor }
func (s *lagging) State() raftdv.State       { return raftdv.State{} }
func (s *lagging) MemberID() types.ID        { return 1 }
func (s *lagging) AuthStore() auth.AuthStore { return s.users }
func (s *lagging) AppliedIndex() uint64      { return s.applied }

func (s *lagging) AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error) {
	return &auth.AuthInfo{}, nil
}

func (s *lagging) Lead() uint64 {
	if s.deposed {
		return 2
	}
	return 1
}

// lessor is that of s, which has been promoted.
func (s *lagging) lessor() *Lessor {
	l := new(Lessor)
	l.Wrap(&lease.FakeLessor{}, s).Promote(time.Second)
	return l
}

func (s *lagging) ApplyWait(index uint64) <-chan struct{} {
	s.awaited = index
	done := make(chan struct{})
	if !s.stuck {
		close(done)
	}
	return done
}

type requests = []*pb.InternalRaftRequest

var put = &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: 1}, Put: &pb.PutRequest{Key: []byte("k"), Lease: 1}}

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
		entries = append(entries, &raftpb.Entry{Index: new(first + uint64(i)), Data: data})
	}
	l.Stored(entries)
}

// forward asks l as another member does, and returns the status: 404 is that of the handler behind.
func forward(l *Lessor, path string) int {
	w := httptest.NewRecorder()
	l.Handler(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, nil))
	return w.Code
}

// timeToLive asks l as a client does. The server behind it knows of these keys.
func timeToLive(t *testing.T, l *Lessor, keys ...[]byte) error {
	_, err := l.TimeToLive(t.Context(), nil, func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
		return &pb.LeaseTimeToLiveResponse{Keys: keys}, nil
	})
	return err
}

// TestLessorWaits: each answer waits for what could change it, and for no more (C4).
func TestLessorWaits(t *testing.T) {
	for name, tc := range map[string]struct {
		log, overwrites    requests // from index 1, and from index 2
		applied, floor     uint64
		renewal, list, ttl uint64 // the index that is waited for; lease 1 is renewed
	}{
		"puts":                     {log: requests{put, put}, floor: 2, ttl: 2},
		"its grant":                {log: requests{put, grant(1), put}, floor: 3, renewal: 2, list: 2, ttl: 3},
		"its revocation":           {log: requests{grant(1), revoke(1), grant(2)}, floor: 3, renewal: 2, list: 3, ttl: 3},
		"other leases":             {log: requests{grant(1), grant(2), revoke(3)}, applied: 1, floor: 3, list: 3, ttl: 3},
		"one is beyond the floor":  {log: requests{revoke(1), put, grant(1)}, floor: 2, renewal: 2, list: 2, ttl: 2},
		"nobody knows of it early": {log: requests{revoke(1)}},
		"overwritten":              {log: requests{grant(2), revoke(1)}, overwrites: requests{put, put}, floor: 3, list: 1, ttl: 3},
	} {
		s := &lagging{applied: tc.applied, floor: tc.floor}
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

// TestLessorStuck: a leader that does not get to apply a revocation refuses after a second, and goes on renewing other leases.
func TestLessorStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := (&lagging{floor: 1, stuck: true}).lessor()
		store(t, l, 1, requests{revoke(1)})
		begin := time.Now()
		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("the revoked lease: %v", err)
		}
		if _, err := l.Renew(2); err != nil {
			t.Errorf("another lease: %v", err)
		}
		if code := forward(l, leasehttp.LeaseInternalPrefix); code != http.StatusRequestTimeout {
			t.Errorf("a time to live: status %d", code)
		}
		l.Leases()
		if took := time.Since(begin); took != 3*maxFloorWait {
			t.Errorf("three waits took %v", took)
		}
	})
}

// TestLessorNewLeader: the floor says nothing of earlier terms. A deposed leader sends members away, and a new one catches up first.
func TestLessorNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &lagging{}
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

// oneKey lets its user read the key "mine".
type oneKey struct{ auth.AuthStore }

func (oneKey) IsAuthEnabled() bool                   { return true }
func (oneKey) IsAdminPermitted(*auth.AuthInfo) error { return auth.ErrPermissionDenied }

func (oneKey) IsRangePermitted(_ *auth.AuthInfo, key, _ []byte) error {
	if string(key) != "mine" {
		return auth.ErrPermissionDenied
	}
	return nil
}

// TestLessorHidesKeys: a key that was attached while the question waited is checked as well.
func TestLessorHidesKeys(t *testing.T) {
	l := (&lagging{users: oneKey{}}).lessor()
	if err := timeToLive(t, l, []byte("mine")); err != nil {
		t.Error(err)
	}
	if err := timeToLive(t, l, []byte("mine"), []byte("secret")); !errors.Is(err, auth.ErrPermissionDenied) {
		t.Errorf("another's key: %v", err)
	}
}

func TestLessorForgets(t *testing.T) {
	s := &lagging{}
	l := s.lessor()
	for ; s.applied < 100; s.applied++ {
		store(t, l, s.applied+2, requests{grant(1)})
	}
	if len(l.changes) != 2 {
		t.Errorf("%d changes are kept, want the 2 that were not applied", len(l.changes))
	}
}

type onRafthttp struct{ *lagging }

func (onRafthttp) PeerTransport() any { return &rafthttp.Transport{} }

// TestLessorAside: nothing waits in a server without a lessor of ours, or with etcd's transport.
func TestLessorAside(t *testing.T) {
	var bare, stock Lessor
	stock.Wrap(&lease.FakeLessor{}, onRafthttp{&lagging{floor: 10, stuck: true}})
	for _, l := range []*Lessor{&bare, &stock} {
		store(t, l, 10, requests{revoke(1)})
		if timeToLive(t, l) != nil || forward(l, leasehttp.LeaseInternalPrefix) != http.StatusNotFound {
			t.Errorf("%T has a floor", l.server)
		}
	}
}
