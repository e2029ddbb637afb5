package plug

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/raft/v3/raftpb"
)

// The fields of etcd's InternalRaftRequest that grant and revoke a lease.
const fieldLeaseGrant, fieldLeaseRevoke = 8, 9

// Lessor stands in front of the patched server's lessor. A follower's client may know of entries that the leader has not
// applied, up to raftdv.Transport.Floor. So each answer about leases waits for those of them that could change it (C4).
//
// It is safe for concurrent use once Wrap has returned. Without Wrap, as in etcd's unit tests, nothing waits.
type Lessor struct {
	lease.Lessor
	server Server

	mu      sync.Mutex
	changes []leaseChange // in the order of the log; those that were not applied when it last grew
}

// A leaseChange is an entry that grants or revokes a lease.
type leaseChange struct {
	index uint64
	id    lease.LeaseID
}

// Wrap is called by the patched server with the lessor that it has made, and returns the one to use.
func (l *Lessor) Wrap(lessor lease.Lessor, s Server) lease.Lessor {
	l.Lessor, l.server = lessor, s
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
	if !await(context.Background(), l.server, l.lastChange(func(changed lease.LeaseID) bool { return changed == id })) {
		return -1, lease.ErrNotPrimary
	}
	return l.Lessor.Renew(id)
}

// Leases waits for all grants and revocations. After a second it lists what it has, as every member of etcd does at once.
func (l *Lessor) Leases() []*lease.Lease {
	await(context.Background(), l.server, l.lastChange(func(lease.LeaseID) bool { return true }))
	return l.Lessor.Leases()
}

// Handler is next, etcd's handler for what other members ask about leases, with AwaitFloor before a time to live.
func (l *Lessor) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == leasehttp.LeaseInternalPrefix && !AwaitFloor(r.Context(), l.server) {
			http.Error(w, leasehttp.ErrLeaseHTTPTimeout.Error(), http.StatusRequestTimeout)
			return
		}
		next.ServeHTTP(w, r)
	})
}
