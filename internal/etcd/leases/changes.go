package leases

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/inherit"
	"github.com/raftdv/dv/internal/etcd/peek"
)

// leaseChanges tracks the grants and revocations that are in the log and may not be applied yet. The
// zero value is ready for use, and its methods may be called concurrently.
type leaseChanges struct {
	mu     sync.Mutex
	log    []leaseChange                 // in log order; applied changes are dropped at the next append
	latest map[lease.LeaseID]leaseChange // each lease's last change in log

	// term and index identify the last entry. termStart is the index of the last empty entry with which a
	// leader began its term.
	term      uint64
	index     uint64
	termStart uint64

	// rulesIndex is at least the index of the last entry that may change permissions or alarms.
	rulesIndex uint64
}

// A leaseChange is an entry that grants or revokes a lease.
type leaseChange struct {
	index      uint64
	id         lease.LeaseID
	appended   time.Time
	revoker    *auth.AuthInfo // the user who revokes the lease, or nil for a grant
	rulesIndex uint64         // leaseChanges.rulesIndex when the entry was appended
}

// record notes entries that are being appended to the log, of which there must be at least one. It
// returns the term of the last lease or configuration change among them, or 0 if there is none.
func (c *leaseChanges) record(entries []*raftpb.Entry, applied uint64) (fenced uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.dropThrough(applied)
	c.dropFrom(entries[0].GetIndex())

	for _, e := range entries {
		// A leader begins its term with an empty entry.
		if e.GetTerm() != c.term && len(e.GetData()) == 0 {
			c.termStart = e.GetIndex()
		}
		c.term = e.GetTerm()
		c.index = e.GetIndex()

		if e.GetType() != raftpb.EntryNormal {
			fenced = e.GetTerm()
			continue
		}

		switch field := peek.RequestField(e.GetData()); {
		case field == peek.LeaseGrant, field == peek.LeaseRevoke:
			fenced = e.GetTerm()
			if change, ok := decodeLeaseChange(e); ok {
				change.rulesIndex = c.rulesIndex
				c.add(change)
			}
		case field == peek.Alarm, field >= peek.FirstAuth:
			if mayChangeRules(e) {
				c.rulesIndex = e.GetIndex()
			}
		}
	}
	return fenced
}

func (c *leaseChanges) add(change leaseChange) {
	if c.latest == nil {
		c.latest = make(map[lease.LeaseID]leaseChange)
	}
	c.log = append(c.log, change)
	c.latest[change.id] = change
}

// dropThrough forgets the changes up to and including index.
func (c *leaseChanges) dropThrough(index uint64) {
	for len(c.log) > 0 && c.log[0].index <= index {
		first := c.log[0]

		// The lease stays tracked if it has a later change.
		if c.latest[first.id].index == first.index {
			delete(c.latest, first.id)
		}
		c.log = c.log[1:]
	}
}

// dropFrom forgets the changes at index and later, which a new leader has overwritten.
func (c *leaseChanges) dropFrom(index uint64) {
	old := c.log
	if len(old) == 0 || old[len(old)-1].index < index {
		return
	}

	// The map is rebuilt, because an earlier change of a lease may become its last one again.
	c.log = nil
	c.latest = nil
	for _, change := range old {
		if change.index < index {
			c.add(change)
		}
	}
}

// last returns the last change of a lease. Its index is 0 if none is tracked.
func (c *leaseChanges) last(id lease.LeaseID) leaseChange {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest[id]
}

// lastOfAny returns the index of the last change of any lease, or 0 if none is tracked.
func (c *leaseChanges) lastOfAny() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.log) == 0 {
		return 0
	}
	return c.log[len(c.log)-1].index
}

// grantsAfter returns the last entry of the log, and the leases that entries after index grant.
func (c *leaseChanges) grantsAfter(index uint64) (last inherit.Position, granted []lease.LeaseID) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, change := range c.log {
		if change.index > index && change.revoker == nil {
			granted = append(granted, change.id)
		}
	}
	return inherit.Position{Term: c.term, Index: c.index}, granted
}

// firstOfTerm returns, at a leader, the index of the first entry of its term. Earlier changes may be
// untracked, because they precede a restart or are part of a snapshot.
func (c *leaseChanges) firstOfTerm() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.termStart
}

// mayChangeRules reports whether an entry about alarms, users or roles may do more than read them.
func mayChangeRules(e *raftpb.Entry) bool {
	var r pb.InternalRaftRequest
	if proto.Unmarshal(e.GetData(), &r) != nil {
		return true
	}

	switch {
	case r.Alarm != nil:
		return r.Alarm.GetAction() != pb.AlarmRequest_GET
	case r.Authenticate != nil, r.AuthStatus != nil:
		return false
	case r.AuthUserGet != nil, r.AuthUserList != nil, r.AuthRoleGet != nil, r.AuthRoleList != nil:
		return false
	}
	return true
}

// decodeLeaseChange decodes an entry that holds a grant or a revocation.
func decodeLeaseChange(e *raftpb.Entry) (leaseChange, bool) {
	var request pb.InternalRaftRequest
	if proto.Unmarshal(e.GetData(), &request) != nil {
		return leaseChange{}, false
	}

	change := leaseChange{index: e.GetIndex(), appended: time.Now()}
	if grant := request.GetLeaseGrant(); grant != nil {
		change.id = lease.LeaseID(grant.GetID())
		return change, true
	}

	// etcd checks the permissions of this user when it applies the revocation.
	header := request.GetHeader()
	change.id = lease.LeaseID(request.GetLeaseRevoke().GetID())
	change.revoker = &auth.AuthInfo{Username: header.GetUsername(), Revision: header.GetAuthRevision()}
	return change, true
}
