package leases

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A recordingLessor answers with each lease's ID as its TTL, and records when it was last renewed.
type recordingLessor struct {
	lease.FakeLessor
	missing lease.LeaseID
	slow    lease.LeaseID // the first renewal of this lease takes a second

	renewedAt sync.Map
}

func (r *recordingLessor) Renew(id lease.LeaseID) (int64, error) {
	if id == r.missing {
		return -1, lease.ErrLeaseNotFound
	}
	if _, again := r.renewedAt.Swap(id, time.Now()); id == r.slow && !again {
		time.Sleep(time.Second)
	}
	return int64(id), nil
}

func (*recordingLessor) Lookup(id lease.LeaseID) *lease.Lease {
	found := lease.NewLease(id, 10)
	found.SetLeaseItem(lease.LeaseItem{Key: "key"})
	return found
}

// ownerAuthStore lets only the user "owner" write.
type ownerAuthStore struct{ oneKeyAuthStore }

func (ownerAuthStore) IsPutPermitted(user *auth.AuthInfo, _ []byte) error {
	if user.Username != "owner" {
		return auth.ErrPermissionDenied
	}
	return nil
}

// A handlerTransport passes requests directly to a handler.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}

// fourLeases returns a batch of the leases 1 to 4, whose client may renew all but one.
func fourLeases(forbidden lease.LeaseID, leader http.Handler) Batch {
	return Batch{
		IDs: []lease.LeaseID{1, 2, 3, 4},
		Permit: func(_ context.Context, id lease.LeaseID) error {
			if id == forbidden {
				return auth.ErrPermissionDenied
			}
			return nil
		},
		LeaderURLs: func() []string { return []string{"http://leader"} },
		Peers:      handlerTransport{leader},
	}
}

func TestBatchAcknowledgesOnlyRenewalsThatNeedNotWait(t *testing.T) {
	for name, tc := range map[string]struct {
		log                      requests
		missing, slow, forbidden lease.LeaseID
		cutOff                   bool
		want                     []int64
	}{
		"all leases are live":  {want: []int64{1, 2, 3, 4}},
		"unrelated entries":    {log: requests{put, revoke(9)}, want: []int64{1, 2, 3, 4}},
		"missing lease":        {missing: 2, want: []int64{1, 0, 3, 4}},
		"unapplied revocation": {log: requests{revoke(3)}, want: []int64{1, 2, mustWait, 4}},
		"unapplied grant":      {log: requests{grant(2)}, missing: 2, want: []int64{1, mustWait, 3, 4}},
		"forbidden lease":      {forbidden: 4, want: []int64{1, 2, 3}},
		"slow renewal":         {slow: 2, want: []int64{1, 2}},
		"no majority":          {cutOff: true},
	} {
		for _, forwarded := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				inner := &recordingLessor{missing: tc.missing, slow: tc.slow}
				leader := new(Lessor)
				wrap(leader, inner, &fakeLeader{stuck: true, cutOff: tc.cutOff})
				store(t, leader, 1, tc.log)

				member := leader
				if forwarded {
					member = (&fakeLeader{deposed: true}).lessor()
				}
				var wantErr error
				if tc.cutOff && !forwarded {
					wantErr = etcderrors.ErrLeaderChanged
				}

				ttls, err := member.RenewBatch(t.Context(), fourLeases(tc.forbidden, leader.Handler(leader, nil)))
				if !slices.Equal(ttls, tc.want) || !errors.Is(err, wantErr) {
					t.Errorf("%s, forwarded = %v: got %v, %v, want %v, %v", name, forwarded, ttls, err, tc.want, wantErr)
				}

				first, _ := inner.renewedAt.Load(lease.LeaseID(1))
				if age := time.Since(first.(time.Time)); len(ttls) > 0 && age > maxRenewalAge {
					t.Errorf("%s: a renewal was acknowledged after %v", name, age)
				}

				time.Sleep(2 * slowConfirmation)
				if _, extended := inner.renewedAt.Load(lease.LeaseID(4)); extended != (tc.forbidden == 0) {
					t.Errorf("%s: last lease extended = %v, want that if and only if it is permitted", name, extended)
				}
			})
		}
	}
}

func TestLeaderThatIsBehindReportsRevocationEarlyOnlyIfItIsCertain(t *testing.T) {
	const id = 0x1234567
	revokedBy := func(user string) *pb.InternalRaftRequest {
		revocation := revoke(id)
		revocation.Header = &pb.RequestHeader{Username: user}
		return revocation
	}
	byOwner := revokedBy("owner")
	attach := &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("secret"), Lease: id}}
	login := &pb.InternalRaftRequest{Authenticate: &pb.InternalAuthenticateRequest{}}
	dismiss := &pb.InternalRaftRequest{AuthUserDelete: &pb.AuthUserDeleteRequest{Name: "owner"}}
	listAlarms := &pb.InternalRaftRequest{Alarm: &pb.AlarmRequest{}}
	corrupt := []*pb.AlarmMember{{Alarm: pb.AlarmType_CORRUPT}}

	for name, tc := range map[string]struct {
		log    requests
		server *fakeLeader
		gone   bool
	}{
		"committed":           {log: requests{byOwner}, server: &fakeLeader{committed: 1}, gone: true},
		"unrelated entries":   {log: requests{put, login, byOwner}, server: &fakeLeader{committed: 3}, gone: true},
		"health check":        {log: requests{listAlarms, byOwner}, server: &fakeLeader{committed: 2}, gone: true},
		"not committed":       {log: requests{byOwner}, server: &fakeLeader{}},
		"not permitted":       {log: requests{revokedBy("stranger")}, server: &fakeLeader{committed: 1}},
		"a key is attached":   {log: requests{attach, byOwner}, server: &fakeLeader{committed: 2}},
		"permissions change":  {log: requests{dismiss, byOwner}, server: &fakeLeader{committed: 2}},
		"corruption alarm":    {log: requests{byOwner}, server: &fakeLeader{committed: 1, alarms: corrupt}},
		"users are not known": {log: requests{byOwner}, server: &fakeLeader{committed: 1, defragments: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := tc.server
			server.stuck = true
			server.users = ownerAuthStore{}
			server.log = raft.NewMemoryStorage()

			l := new(Lessor)
			wrap(l, &recordingLessor{}, server)
			if err := server.log.Append(store(t, l, 1, tc.log)); err != nil {
				t.Fatal(err)
			}

			wantErr := lease.ErrNotPrimary
			want := []int64{1, mustWait, 3, 4}
			if tc.gone {
				wantErr = lease.ErrLeaseNotFound
				want = []int64{1, 0, 3, 4}
			}

			if _, err := l.Renew(id); !errors.Is(err, wantErr) {
				t.Errorf("%s: Renew() = %v, want %v", name, err, wantErr)
			}
			batch := fourLeases(0, nil)
			batch.IDs[1] = id
			if ttls, err := l.RenewBatch(t.Context(), batch); !slices.Equal(ttls, want) {
				t.Errorf("%s: RenewBatch() = %v, %v, want %v", name, ttls, err, want)
			}

			// The commit index of a deposed leader may come from a snapshot without the revocation.
			server.deposed = true
			if l.isOverdueRevocation(l.changes.last(id)) {
				t.Errorf("%s: a deposed leader reports the lease as gone", name)
			}
		})
	}
}

// An earlier version of etcd-dv would pass mustWait on to its client, which would take the lease for expired.
func TestBatchEndsBeforeWaitingRenewalUnlessSenderUnderstandsThat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := new(recordingLessor)
		leader := wrap(new(Lessor), inner, &fakeLeader{stuck: true})
		store(t, leader, 1, requests{revoke(3)})
		withoutHeader := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del(waitingHeader)
			leader.Handler(leader, nil).ServeHTTP(w, r)
		})

		ttls, err := (&fakeLeader{deposed: true}).lessor().RenewBatch(t.Context(), fourLeases(0, withoutHeader))
		if want := []int64{1, 2}; !slices.Equal(ttls, want) || err != nil {
			t.Errorf("RenewBatch() = %v, %v, want %v", ttls, err, want)
		}
		for _, id := range []lease.LeaseID{3, 4} {
			if _, extended := inner.renewedAt.Load(id); !extended {
				t.Errorf("lease %d was not extended", id)
			}
		}
	})
}

func TestBatchesAreUnavailableWithStockLeader(t *testing.T) {
	stock := leasehttp.NewHandler(&lease.FakeLessor{}, nil)
	_, err := (&fakeLeader{deposed: true}).lessor().RenewBatch(t.Context(), fourLeases(0, stock))
	if !errors.Is(err, errNoBatches) {
		t.Errorf("RenewBatch() = %v, want errNoBatches", err)
	}
}

func TestMemberServesBoundedNumberOfBatchedRenewals(t *testing.T) {
	leader := (&fakeLeader{}).lessor()
	leader.batched.TryAcquire(maxBatchedLeases - 1)

	for _, member := range []*Lessor{leader, (&fakeLeader{deposed: true}).lessor()} {
		ttls, err := member.RenewBatch(t.Context(), fourLeases(0, leader.Handler(leader, nil)))
		if len(ttls) != 0 || err != nil {
			t.Errorf("RenewBatch() = %v, %v, want the renewals to be left to etcd", ttls, err)
		}
	}
}

// etcd promotes the lessor at any empty entry, including one of an earlier term. The entries between
// that one and the leader's own may precede a restart, and can grant or revoke any lease.
func TestLeaderRenewsNothingBeforeItHasAppliedFirstEntryOfItsTerm(t *testing.T) {
	server := &fakeLeader{applied: 5}
	l := server.lessor()
	l.Appending([]*raftpb.Entry{{Term: new(uint64(3)), Index: new(uint64(10))}})
	if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) {
		t.Errorf("Renew() before the entry is applied = %v, want ErrNotPrimary", err)
	}

	// Raft replaces a member change that it refuses with an empty entry.
	server.applied = 10
	l.Appending([]*raftpb.Entry{{Term: new(uint64(3)), Index: new(uint64(11))}})
	if _, err := l.Renew(1); err != nil {
		t.Errorf("Renew() afterwards = %v, want nil", err)
	}
}

func TestLoneRenewalIsCheckedLikeABatch(t *testing.T) {
	for name, tc := range map[string]struct {
		leader *fakeLeader
		log    requests
		term   bool // whether the first entry of the leader's term is unapplied
		slow   lease.LeaseID
		want   []int64
	}{
		"confirmed":                  {leader: &fakeLeader{assured: true, cutOff: true}, want: []int64{1}},
		"confirmed after a wait":     {leader: &fakeLeader{}, want: []int64{1}},
		"no majority":                {leader: &fakeLeader{cutOff: true}},
		"deposed":                    {leader: &fakeLeader{assured: true, deposed: true}},
		"a successor is known":       {leader: &fakeLeader{assured: true, successor: 2}},
		"earlier terms are missing":  {leader: &fakeLeader{assured: true}, term: true},
		"unapplied revocation":       {leader: &fakeLeader{assured: true}, log: requests{revoke(1)}, want: []int64{mustWait}},
		"a slow renewal is repeated": {leader: &fakeLeader{assured: true}, slow: 1, want: []int64{1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			inner := &recordingLessor{slow: tc.slow}
			l := wrap(new(Lessor), inner, tc.leader)
			store(t, l, 1, tc.log)
			if tc.term {
				l.Appending([]*raftpb.Entry{{Term: new(uint64(3)), Index: new(uint64(10))}})
			}

			ttls, _ := l.renewAsLeader(t.Context(), []lease.LeaseID{1})
			if !slices.Equal(ttls, tc.want) {
				t.Errorf("%s: got %v, want %v", name, ttls, tc.want)
			}
			if at, _ := inner.renewedAt.Load(lease.LeaseID(1)); len(ttls) > 0 && time.Since(at.(time.Time)) > maxRenewalAge {
				t.Errorf("%s: the lease was not renewed recently", name)
			}

			time.Sleep(2 * slowConfirmation)
			if _, extended := inner.renewedAt.Load(lease.LeaseID(1)); !extended {
				t.Errorf("%s: the lease was not extended", name)
			}
		})
	}
}

func TestLoneRenewalAtConfirmedLeaderAllocatesOnlyItsResult(t *testing.T) {
	l := (&fakeLeader{assured: true}).lessor()
	batch := fourLeases(0, nil)
	batch.IDs = batch.IDs[:1]

	if n := testing.AllocsPerRun(100, func() { _, _ = l.RenewBatch(t.Context(), batch) }); n > 1 {
		t.Errorf("a renewal makes %v allocations, want 1", n)
	}
}

func FuzzDecodeBatch(f *testing.F) {
	const limit = 3
	f.Add(encodeBatch([]int64{1, -1, 1 << 62}))
	f.Add([]byte{1, 2, 3, 4})
	f.Add([]byte{0x80})

	f.Fuzz(func(t *testing.T, data []byte) {
		values, err := decodeBatch[int64](bytes.NewReader(data), limit)
		if err != nil {
			return
		}
		if len(values) > limit {
			t.Fatalf("decoded %d values, want at most %d", len(values), limit)
		}

		again, err := decodeBatch[int64](bytes.NewReader(encodeBatch(values)), limit)
		if err != nil || !slices.Equal(again, values) {
			t.Fatalf("%v became %v, %v in a round trip", values, again, err)
		}
	})
}
