package lease

import (
	"slices"
	"sync/atomic"
	"time"
)

// dvEnabled guards the hook in this package, which cannot import package hooks. Only DVEnable sets it.
var dvEnabled atomic.Bool

// DVEnable enables the hook in this package for all lessors of the process.
func (*lessor) DVEnable() { dvEnabled.Store(true) }

// DVUpdateExpiries sets the expiry of each lease to the result of update, which must not call the lessor. It
// does nothing unless the lessor is promoted.
func (le *lessor) DVUpdateExpiries(update func(id LeaseID, expiry time.Time) time.Time) {
	le.mu.Lock()
	defer le.mu.Unlock()
	if !le.isPrimary() {
		return
	}

	// Whoever writes an expiry holds both le.mu and expiryMu, so either suffices to read it.
	for id, l := range le.leaseMap {
		expiry := update(id, l.expiry)
		if expiry.Equal(l.expiry) {
			continue
		}

		l.expiryMu.Lock()
		l.expiry = expiry
		l.expiryMu.Unlock()
		le.leaseExpiredNotifier.RegisterOrUpdate(&LeaseWithTime{id: id, time: expiry})
	}
}

// dvPresort sorts leases by their expiry. Promote's own sort reads the clock twice for each comparison, and
// needs only one pass over leases that are sorted already. The caller must hold the lessor's mu.
func dvPresort(leases []*Lease) {
	slices.SortFunc(leases, func(a, b *Lease) int { return a.expiry.Compare(b.expiry) })
}
