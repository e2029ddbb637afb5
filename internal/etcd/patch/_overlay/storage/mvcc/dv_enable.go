package mvcc

import (
	"sync/atomic"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
)

var (
	// dvEnabled guards the hooks in this package, which cannot import package hooks. It is set before a
	// store opens, because opening one can resume a compaction.
	dvEnabled atomic.Bool
	// dvHashing is set if the index must also hold the hashes of the records.
	dvHashing atomic.Bool
)

// DVNewUnchecked is like New, with the hooks that do not belong to the data check.
func DVNewUnchecked(lg *zap.Logger, b backend.Backend, le lease.Lessor, cfg StoreConfig) WatchableKV {
	dvEnabled.Store(true)
	s := newWatchableStore(lg, b, le, cfg)
	s.dvStart(nil)
	return s.dvCatchUp
}
