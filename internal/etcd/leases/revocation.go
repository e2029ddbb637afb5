package leases

import (
	"bytes"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/health"
)

// isOverdueRevocation reports whether change is a committed revocation that this member is slow to
// apply, and that is certain to succeed. The lease is then reported as gone, so that the other renewals
// of its stream need not wait.
func (l *Lessor) isOverdueRevocation(change leaseChange) bool {
	if change.revoker == nil || time.Since(change.appended) < health.MaxApplyDelay {
		return false
	}

	// The raft loop records a Ready's leader and entries before its commit index. If the change is
	// afterwards still part of this leader's term, then it is the entry that was committed.
	committed := change.index <= l.server.CommittedIndex()
	current := l.leads() && change.index > l.changes.firstOfTerm() && l.changes.last(change.id) == change
	if !committed || !current || !l.willSucceed(change) {
		return false
	}

	// The prediction is void if it has seen the effects of later entries.
	return l.server.AppliedIndex() < change.index
}

// willSucceed anticipates the checks that etcd makes when it applies a revocation. It returns false if
// they fail, or if an entry that is not applied yet could make them fail.
func (l *Lessor) willSucceed(revocation leaseChange) bool {
	applied := l.server.AppliedIndex()

	// The alarms and permissions that are read below must be those that the revocation will meet.
	if applied < revocation.rulesIndex || applied >= revocation.index {
		return false
	}

	// With this alarm, etcd refuses to apply a revocation.
	isCorruption := func(a *pb.AlarmMember) bool { return a.GetAlarm() == pb.AlarmType_CORRUPT }
	if slices.ContainsFunc(l.server.Alarms(), isCorruption) {
		return false
	}

	users := l.server.AuthStore()
	switch {
	case !users.IsAuthEnabled():
		return true
	case l.server.DVDatabaseLocked():
		return false // The checks below would wait for the database.
	case users.IsAdminPermitted(revocation.revoker) == nil:
		return true
	}

	// Any other user must be allowed to write all keys of the lease.
	found := l.Lookup(revocation.id)
	if found == nil || l.mayAttachKey(applied, revocation) {
		return false
	}
	isForbidden := func(key string) bool { return users.IsPutPermitted(revocation.revoker, []byte(key)) != nil }
	return !slices.ContainsFunc(found.Keys(), isForbidden)
}

// mayAttachKey reports whether an entry between applied and the revocation may attach a key to its
// lease. Such an entry contains the lease's ID, however deeply its transactions are nested.
func (l *Lessor) mayAttachKey(applied uint64, revocation leaseChange) bool {
	// An entry can be committed before this member has stored it, and the log panics beyond its end.
	log := l.server.DVLog()
	if last, err := log.LastIndex(); err != nil || last < revocation.index {
		return true
	}

	entries, err := log.Entries(applied+1, revocation.index, math.MaxUint64)
	if err != nil {
		return true
	}

	id := protowire.AppendVarint(nil, uint64(revocation.id))
	return slices.ContainsFunc(entries, func(e *raftpb.Entry) bool { return bytes.Contains(e.GetData(), id) })
}
