package storage

import (
	"sync/atomic"

	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// A dvLogWaiter holds the function that was passed to DVSetAwaitLog.
type dvLogWaiter = atomic.Pointer[func()]

// DVSetAwaitLog makes every commit of a backend with these hooks call wait, after the content of
// the transaction is fixed and before any of it is written. The function must return once the WAL
// has synced every entry that was handed to apply before the call, and must need none of the
// server's locks. DVSetAwaitLog may be called while the backend runs.
func (bh *BackendHooks) DVSetAwaitLog(wait func()) { bh.dvAwaitLog.Store(&wait) }

// DVAwaitLog calls the function that was passed to DVSetAwaitLog, if any.
func (bh *BackendHooks) DVAwaitLog() {
	if wait := bh.dvAwaitLog.Load(); wait != nil {
		(*wait)()
	}
}

// dvNewBackend replaces backend.New.
func dvNewBackend(cfg backend.BackendConfig) backend.Backend {
	s := etcdhook.Current()
	batch := s.Uses(etcdhook.BatchRevocations)
	pipeline := s.Pipeline == etcdhook.SwitchOn
	switch {
	case !pipeline && !batch:
		return backend.New(cfg)
	case !pipeline:
		return backend.DVNewBatching(cfg, schema.Lease)
	}

	var o backend.DVOptions
	if batch {
		o.BatchDeletes = schema.Lease
	}
	// Only etcd's tests open a backend without hooks.
	if cfg.Hooks != nil {
		o.AwaitLog = cfg.Hooks.DVAwaitLog
	}
	return backend.DVNewPipelined(cfg, o)
}
