//go:build patched

package storetest

import (
	"sync/atomic"
	_ "unsafe" // for go:linkname
)

// hooksEnabled guards the hooks in package mvcc. The first patched store sets it for the whole process.
//
//go:linkname hooksEnabled go.etcd.io/etcd/server/v3/storage/mvcc.dvEnabled
var hooksEnabled atomic.Bool

// asStock calls f with the hooks disabled. A store that f opens or restores gets etcd's own index, built by etcd's own
// code. No test of this package may therefore run in parallel with another.
func asStock(f func()) {
	defer hooksEnabled.Store(hooksEnabled.Swap(false))
	f()
}
