package storage

import (
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvNewBackend replaces backend.New.
func dvNewBackend(cfg backend.BackendConfig) backend.Backend {
	if !etcdhook.Current().Uses(etcdhook.BatchRevocations) {
		return backend.New(cfg)
	}
	return backend.DVNewBatching(cfg, schema.Lease)
}
