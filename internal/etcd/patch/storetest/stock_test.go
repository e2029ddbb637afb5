//go:build patched

package storetest

import (
	"sync/atomic"
	"testing"
	"time"
	_ "unsafe" // for go:linkname
)

// hooksEnabled guards the hooks in package mvcc. The first patched store sets it for the whole process.
//
//go:linkname hooksEnabled go.etcd.io/etcd/server/v3/storage/mvcc.dvEnabled
var hooksEnabled atomic.Bool

// These are etcd's limits for lagging watchers.
var (
	//go:linkname batchRevisions go.etcd.io/etcd/server/v3/storage/mvcc.watchBatchMaxRevs
	batchRevisions int
	//go:linkname watchersPerPass go.etcd.io/etcd/server/v3/storage/mvcc.maxWatchersPerSync
	watchersPerPass int
	//go:linkname streamCapacity go.etcd.io/etcd/server/v3/storage/mvcc.chanBufLen
	streamCapacity int
	//go:linkname resyncPeriod go.etcd.io/etcd/server/v3/storage/mvcc.watchResyncPeriod
	resyncPeriod time.Duration
)

// lower changes one of those limits until the test ends. No store may be open.
func lower[T any](t *testing.T, limit *T, to T) {
	before := *limit
	*limit = to
	t.Cleanup(func() { *limit = before })
}

// asStock calls f with the hooks disabled. A store that f opens or restores gets etcd's own index, built by etcd's own
// code. No test of this package may therefore run in parallel with another.
func asStock(f func()) {
	defer hooksEnabled.Store(hooksEnabled.Swap(false))
	f()
}
