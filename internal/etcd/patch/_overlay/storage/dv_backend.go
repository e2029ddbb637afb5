package storage

import (
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// dvNewBackend replaces backend.New.
func dvNewBackend(cfg backend.BackendConfig) backend.Backend {
	dvhooks.CheckFence(cfg.Logger, cfg.Path)
	if !dvhooks.BatchesRevocations() {
		return backend.New(cfg)
	}
	return backend.DVNewBatching(cfg, schema.Lease)
}
