package plug

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/raft/v3/raftpb"
)

const (
	// The fields of etcd's InternalRaftRequest that grant and revoke a lease.
	fieldLeaseGrant, fieldLeaseRevoke = 8, 9
	// maxFloorWait is as long as etcd waits for its own entries to be applied.
	maxFloorWait = time.Second
)

// LeaseServer is the patched server, as far as Lessor has to know it.
type LeaseServer interface {
	reader
	authenticated
	MemberID() types.ID
}

// Lessor stands in front of the patched server's lessor. A follower's client may know of entries that the leader has not
// applied, up to raftdv.Transport.Floor. So each answer about leases waits for those of them that could change it (C4).
//
// It is safe for concurrent use once Wrap has returned. Without Wrap, as in etcd's unit tests, nothing waits.
type Lessor struct {
	lease.Lessor
	server LeaseServer

	mu       sync.Mutex
	promoted chan struct{}
	changes  []leaseChange // in the order of the log; those that were not applied when it last grew
}

// A leaseChange is an entry that grants or revokes a lease.
type leaseChange struct {
	index uint64
	id    lease.LeaseID
}

// Wrap is called by the patched server with the lessor that it has made, and returns the one to use.
func (l *Lessor) Wrap(lessor lease.Lessor, s LeaseServer) lease.Lessor {
	l.Lessor, l.server, l.promoted = lessor, s, make(chan struct{})
	return l
}

// Stored is called with the entries that are on disk, before the transport is told of them.
func (l *Lessor) Stored(entries []*raftpb.Entry) {
	if l.server == nil || len(entries) == 0 {
		return
	}
	applied := l.server.AppliedIndex()
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.changes) > 0 && l.changes[0].index <= applied {
		l.changes = l.changes[1:]
	}
	for len(l.changes) > 0 && l.changes[len(l.changes)-1].index >= entries[0].GetIndex() { // overwritten
		l.changes = l.changes[:len(l.changes)-1]
	}
	for _, e := range entries {
		if id, ok := changedLease(e); ok {
			l.changes = append(l.changes, leaseChange{e.GetIndex(), id})
		}
	}
}

// changedLease is the lease that e grants or revokes. Other entries, which may be large, are not decoded.
func changedLease(e *raftpb.Entry) (lease.LeaseID, bool) {
	for rest := e.GetData(); e.GetType() == raftpb.EntryNormal && len(rest) > 0; {
		field, _, n := protowire.ConsumeField(rest)
		if n < 0 {
			break
		}
		if field == fieldLeaseGrant || field == fieldLeaseRevoke {
			var r pb.InternalRaftRequest
			err := proto.Unmarshal(rest[:n], &r)
			return lease.LeaseID(cmp.Or(r.GetLeaseGrant().GetID(), r.GetLeaseRevoke().GetID())), err == nil
		}
		rest = rest[n:]
	}
	return 0, false
}

// lastChange is the index of the last change of a lease that is wanted, 0 if there is none.
func (l *Lessor) lastChange(wanted func(lease.LeaseID) bool) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range slices.Backward(l.changes) {
		if wanted(c.id) {
			return c.index
		}
	}
	return 0
}

// Renew waits for the grant or the revocation of this lease only. A client's renewals are served one after the other: if each
// waited a round trip for what others do, its leases would run out. After lease.ErrNotPrimary etcd tries again.
func (l *Lessor) Renew(id lease.LeaseID) (int64, error) {
	index := l.lastChange(func(changed lease.LeaseID) bool { return changed == id })
	if index != 0 && !l.await(context.Background(), index) {
		return -1, lease.ErrNotPrimary
	}
	return l.Lessor.Renew(id)
}

// Leases waits for all grants and revocations. After a second it lists what it has, as every member of etcd does at once.
func (l *Lessor) Leases() []*lease.Lease {
	l.await(context.Background(), l.lastChange(func(lease.LeaseID) bool { return true }))
	return l.Lessor.Leases()
}

// TimeToLive is called by the patched server with its own way to answer r. It waits for all entries, as any may attach a key.
func (l *Lessor) TimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest,
	answer func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error),
) (*pb.LeaseTimeToLiveResponse, error) {
	if !l.AwaitFloor(ctx) {
		return nil, errors.ErrTimeoutWaitAppliedIndex
	}
	resp, err := answer(ctx, r)
	if err == nil {
		err = l.mayRead(ctx, resp.GetKeys())
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// mayRead checks the keys of an answer. etcd has checked those that this member knew of when the question came, which may be fewer.
func (l *Lessor) mayRead(ctx context.Context, keys [][]byte) error {
	if len(keys) == 0 || l.server == nil || !l.server.AuthStore().IsAuthEnabled() {
		return nil
	}
	who, err := l.server.AuthInfoFromCtx(ctx)
	if err != nil || who == nil {
		return cmp.Or(err, auth.ErrUserEmpty)
	}
	store := l.server.AuthStore()
	if store.IsAdminPermitted(who) == nil {
		return nil
	}
	for _, key := range keys {
		if err := store.IsRangePermitted(who, key, nil); err != nil {
			return err
		}
	}
	return nil
}

// Handler is next, etcd's handler for what other members ask about leases, with the wait of TimeToLive. A deposed leader
// refuses, as it may not have heard of a lease; the asker then tries again.
func (l *Lessor) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != leasehttp.LeaseInternalPrefix || l.transport() == nil:
		case !l.AwaitFloor(r.Context()):
			http.Error(w, leasehttp.ErrLeaseHTTPTimeout.Error(), http.StatusRequestTimeout)
			return
		case !l.leads():
			http.Error(w, lease.ErrNotPrimary.Error(), http.StatusServiceUnavailable)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// AwaitFloor reports whether the server has applied all that followers may know early, within a second and before ctx ended.
// The patched server calls it before it takes a snapshot.
func (l *Lessor) AwaitFloor(ctx context.Context) bool { return l.await(ctx, math.MaxUint64) }

// await is AwaitFloor for the entries of this term up to index only. What was known early in earlier terms, a leader has
// applied when it is promoted.
func (l *Lessor) await(ctx context.Context, index uint64) bool {
	t := l.transport()
	if t == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxFloorWait)
	defer cancel()
	reached := func(done <-chan struct{}) bool {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		}
	}
	index = min(index, t.Floor())
	if l.leads() && !reached(l.promotion()) {
		return false
	}
	return index <= l.server.AppliedIndex() || reached(l.server.ApplyWait(index))
}

// transport is nil if the server has etcd's.
func (l *Lessor) transport() (t replacement) {
	if l.server != nil {
		t, _ = l.server.PeerTransport().(replacement)
	}
	return t
}

func (l *Lessor) leads() bool { return l.server.Lead() == uint64(l.server.MemberID()) }

// promotion is closed from Promote to Demote.
func (l *Lessor) promotion() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.promoted
}

// Demote is called by the server whenever raft says that it does not lead.
func (l *Lessor) Demote() {
	l.setPromoted(false)
	l.Lessor.Demote()
}

func (l *Lessor) setPromoted(is bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.promoted:
		if !is {
			l.promoted = make(chan struct{})
		}
	default:
		if is {
			close(l.promoted)
		}
	}
}
