package leases

import (
	"cmp"
	"context"
	"sync"

	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/lease"
)

// maxPermissions bounds each of the two generations of remembered permissions.
const maxPermissions = 1 << 17

// A DatabaseLock is the lock that the server holds exclusively while it defragments or replaces its database.
type DatabaseLock interface {
	TryRLock() bool
	RUnlock()
}

// PermitRenewal replaces etcd's check that the client that ctx identifies may renew a lease, and has the same errors.
//
// That check reads the user from the database, and thus waits for a whole defragmentation. Meanwhile, PermitRenewal
// repeats its last answer for the user and the lease, unless users or roles have changed since. It then overlooks the
// keys that were attached after that answer.
func (l *Lessor) PermitRenewal(ctx context.Context, id lease.LeaseID, database DatabaseLock) error {
	users := l.server.AuthStore()
	revision := users.Revision()
	if !users.IsAuthEnabled() {
		return nil
	}

	who, err := l.server.AuthInfoFromCtx(ctx)
	if err != nil || who == nil {
		return cmp.Or(err, auth.ErrUserEmpty)
	}
	forAll := permission{user: *who, revision: revision, lease: lease.NoLease}
	forLease := permission{user: *who, revision: revision, lease: id}

	// The lock keeps a defragmentation from beginning during the check.
	if database.TryRLock() {
		defer database.RUnlock()
	} else if l.permissions.has(forAll) || l.permissions.has(forLease) || len(l.keysOf(id)) == 0 {
		return nil
	}

	isAdmin := users.IsAdminPermitted(who) == nil
	l.permissions.set(forAll, isAdmin)
	if isAdmin {
		return nil
	}

	err = l.mayWriteKeys(who, id)
	if err == nil && users.Revision() != revision {
		err = auth.ErrAuthOldRevision
	}
	l.permissions.set(forLease, err == nil && id != lease.NoLease)
	return err
}

func (l *Lessor) mayWriteKeys(who *auth.AuthInfo, id lease.LeaseID) error {
	for _, key := range l.keysOf(id) {
		if err := l.server.AuthStore().IsPutPermitted(who, []byte(key)); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lessor) keysOf(id lease.LeaseID) []string {
	if found := l.Lookup(id); found != nil {
		return found.Keys()
	}
	return nil
}

// A permission lets a user renew a lease, or every lease if that is lease.NoLease.
type permission struct {
	user     auth.AuthInfo
	revision uint64 // of the users and roles
	lease    lease.LeaseID
}

// permissions remembers at least the last maxPermissions permissions that were set. The zero value is ready for use,
// and its methods may be called concurrently.
type permissions struct {
	mu     sync.Mutex
	recent map[permission]bool
	older  map[permission]bool
}

func (p *permissions) has(key permission) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.recent[key] || p.older[key]
}

func (p *permissions) set(key permission, permitted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	delete(p.older, key)
	if !permitted {
		delete(p.recent, key)
		return
	}

	if p.recent == nil || len(p.recent) == maxPermissions {
		p.older = p.recent
		p.recent = map[permission]bool{}
	}
	p.recent[key] = true
}
