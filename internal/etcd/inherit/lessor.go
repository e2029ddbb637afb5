package inherit

import (
	"context"
	"net/http"
	"sync"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/base/chans"
)

// Patched is etcd's lessor with the methods that internal/etcd/patch/_overlay/lease adds.
type Patched interface {
	lease.Lessor
	DVEnable()
	DVUpdateExpiries(update func(id lease.LeaseID, expiry time.Time) time.Time)
}

// A Position identifies an entry of the log.
type Position struct {
	Term  uint64
	Index uint64
}

// Member describes the role and the log of the local member.
type Member interface {
	// Leads reports whether the raft loop has published this member as the leader.
	Leads() bool
	// Follows reports whether the raft loop has published another member as the leader.
	Follows() bool
	// Confirms reports whether all voters take part in confirming leaders (invariant L1).
	Confirms() bool
	// BeginsTerm reports whether the entry that is being applied is the first of the log's last term, and
	// returns the entry before it.
	BeginsTerm() (previous Position, ok bool)
	// Unapplied returns the last entry of the log, and the leases whose grants may not be applied yet. ok is
	// false if those are unknown.
	Unapplied() (last Position, grants []lease.LeaseID, ok bool)
}

// Config connects a Lessor to the other members. All fields are required.
type Config struct {
	// ElectionTimeout is the shortest silence after which stock etcd replaces a leader.
	ElectionTimeout time.Duration
	// RequestTimeout is etcd's request timeout, within which a transfer of leadership ends.
	RequestTimeout time.Duration
	// Peers carries requests to the other members.
	Peers http.RoundTripper
	// PeerURLs returns the peer URLs of a member, or nil if the cluster has no such member.
	PeerURLs func(types.ID) []string
	// Interruption reports whether a fast election has begun because the leader of the term was silent or
	// unable to receive, and since when it was.
	Interruption func(term uint64) (began time.Time, ok bool)
	Logger       *zap.Logger
}

// A Lessor wraps etcd's lessor, and passes the expiries of leases from one leader to the next. It is safe for
// concurrent use.
type Lessor struct {
	Patched
	cfg       Config
	member    Member
	following following
	transfers transfers

	// mu guards the fields below. It is held while etcd's lessor is promoted or demoted and while its
	// expiries are saved or replaced, but never during a renewal, which may wait for a demotion.
	mu       sync.Mutex
	promoted bool
	epoch    uint64          // counts the promotions and demotions
	demoted  chans.Broadcast // wakes the successor's request at each call of Demote
	saved    *savedExpiries  // the result of the last demotion, or nil
	pending  *inheritance    // the inheritance that this leader waits for, or nil
}

// New returns a Lessor that the server must use in place of inner, which must not be promoted.
func New(inner Patched, member Member, cfg Config) *Lessor {
	inner.DVEnable()
	registerMetrics()
	return &Lessor{Patched: inner, cfg: cfg, member: member}
}

// Promote restarts all TTLs, and asks the previous leader for the remaining times if they may be inherited.
// The apply loop of a leader calls it for every empty entry.
func (l *Lessor) Promote(extend time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// The raft loop may have called Demote since the apply loop checked the role.
	if !l.member.Leads() {
		return
	}

	l.beginEpoch(true)
	l.Patched.Promote(extend)
	if previous, ok := l.member.BeginsTerm(); ok {
		l.beginInheritance(previous)
	}
}

// Demote saves the expiries for the next leader, and demotes etcd's lessor. The raft loop calls it at every
// change of role or leader, unless this member leads.
func (l *Lessor) Demote() {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.demoted.Wake()

	// etcd's Demote visits every lease even at a follower, which would delay its vote or its campaign.
	if !l.promoted {
		return
	}

	l.beginEpoch(false)
	l.save()
	l.Patched.Demote()
}

// beginEpoch abandons all that belongs to the previous promotion or demotion. The caller must hold l.mu.
func (l *Lessor) beginEpoch(promoted bool) {
	l.epoch++
	l.promoted = promoted
	l.saved = nil
	if l.pending != nil {
		l.pending.cancel()
		l.pending = nil
	}
}

// Grant grants a lease. Its ID may be that of a revoked lease, whose expiry it must not inherit.
func (l *Lessor) Grant(id lease.LeaseID, ttl int64) (*lease.Lease, error) {
	if l.Lookup(id) == nil {
		l.promise(id, fullTTL)
	}
	return l.Patched.Grant(id, ttl)
}

// Renew renews a lease. After lease.ErrNotPrimary, etcd repeats the renewal at the current leader.
func (l *Lessor) Renew(id lease.LeaseID) (int64, error) {
	epoch := l.promise(id, fullTTL)
	ttl, err := l.Patched.Renew(id)

	// etcd's Renew can succeed after a demotion, too late for the next leader to learn of it.
	if err == nil && !l.isCurrent(epoch) {
		return -1, lease.ErrNotPrimary
	}
	return ttl, err
}

// BeginReport must be called before the remaining time of a lease is read for a client. It waits for a
// pending inheritance, until an election timeout after the promotion or until ctx is done.
//
// The caller must then read the time and call valid. If that returns false, the lease may expire earlier, and
// the client must not get the result.
func (l *Lessor) BeginReport(ctx context.Context, id lease.LeaseID) (valid func() bool) {
	l.mu.Lock()
	pending := l.pending
	l.mu.Unlock()

	if pending != nil {
		wait, cancel := context.WithDeadline(ctx, pending.began.Add(l.cfg.ElectionTimeout))
		defer cancel()
		chans.Await(wait, pending.done)

		// A client that has given up is told nothing, so its lease need not keep the restarted TTL.
		if ctx.Err() != nil {
			return func() bool { return false }
		}
	}

	epoch := l.promise(id, remainingTime)
	return func() bool { return l.isCurrent(epoch) }
}

// promise protects a lease from a pending inheritance, before a client is told when it expires. The protection
// lasts for the epoch that promise returns.
func (l *Lessor) promise(id lease.LeaseID, p promise) (epoch uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.pending != nil {
		l.pending.record(id, p)
	}
	return l.epoch
}

func (l *Lessor) isCurrent(epoch uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epoch == epoch
}
