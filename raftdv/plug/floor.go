package plug

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// The fields of etcd's InternalRaftRequest that grant and revoke a lease.
	fieldLeaseGrant, fieldLeaseRevoke = 8, 9
	// maxLeaseWait is as long as etcd waits for its own entries to be applied. A leader that is further
	// behind answers from what it has, as etcd does: to refuse renewals would let leases run out.
	maxLeaseWait = time.Second
)

// LeaseChanges keeps a leader from renewing a lease, or from listing leases, while a follower's client may
// know of a grant or a revocation that the leader has not applied (C4). etcd waits for nothing there, to be
// fast under load, so this waits for such entries only. The patched server has one. It is safe for
// concurrent use, and its zero value is ready.
type LeaseChanges struct {
	last atomic.Uint64 // the index of the last such entry that was stored
}

// Stored is called with the entries that are on disk, before the transport is told of them.
func (c *LeaseChanges) Stored(entries []*raftpb.Entry) {
	for _, e := range entries {
		if e.GetType() == raftpb.EntryNormal && changesLeases(e.GetData()) {
			c.last.Store(e.GetIndex())
		}
	}
}

func changesLeases(request []byte) bool {
	for len(request) > 0 {
		field, _, n := protowire.ConsumeField(request)
		if n < 0 {
			return false
		}
		if field == fieldLeaseGrant || field == fieldLeaseRevoke {
			return true
		}
		request = request[n:]
	}
	return false
}

// Await returns when those up to floor (see Floor) are applied, when ctx ends, or after a second. applied
// returns a channel that is closed when an index is applied.
func (c *LeaseChanges) Await(ctx context.Context, floor uint64, applied func(uint64) <-chan struct{}) {
	index := min(floor, c.last.Load())
	if index == 0 {
		return
	}
	select {
	case <-applied(index):
	case <-ctx.Done():
	case <-time.After(maxLeaseWait):
	}
}
