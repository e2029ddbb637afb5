//go:build patched

package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/cindex"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.uber.org/zap"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// openBackend opens a backend as the server does with the settings s. It holds a lease with ID 1,
// which was committed at consistent index 1.
func openBackend(t *testing.T, s etcdhook.Settings) (backend.Backend, cindex.ConsistentIndexer, string) {
	t.Helper()
	restoreSettings(t)
	if err := etcdhook.Configure(s); err != nil {
		t.Fatal(err)
	}
	cfg := config.ServerConfig{DataDir: t.TempDir(), Logger: zap.NewNop(), BackendBatchInterval: time.Hour, UnsafeNoFsync: true}
	if err := os.MkdirAll(cfg.SnapDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	index := cindex.NewConsistentIndex(nil)
	hooks := storage.NewBackendHooks(cfg.Logger, index)
	b := storage.OpenBackend(cfg, hooks)
	t.Cleanup(func() { b.Close() })
	schema.CreateMetaBucket(b.BatchTx())
	applyAt(b, index, 1, func(tx backend.BatchTx) {
		schema.UnsafeCreateLeaseBucket(tx)
		schema.MustUnsafePutLease(tx, &leasepb.Lease{ID: 1})
	})
	b.ForceCommit()
	return b, index, cfg.BackendPath()
}

func applyAt(b backend.Backend, index cindex.ConsistentIndexer, at uint64, change func(backend.BatchTx)) {
	tx := b.BatchTx()
	tx.LockInsideApply()
	defer tx.Unlock()
	index.SetConsistentIndex(at, 1)
	change(tx)
}

func revoke(tx backend.BatchTx) { schema.UnsafeDeleteLease(tx, &leasepb.Lease{ID: 1}) }

// expectFile checks what a crash would leave in the database at path.
func expectFile(t *testing.T, path string, index uint64, leases int) {
	t.Helper()
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	b := backend.NewDefaultBackend(zap.NewNop(), path)
	defer b.Close()
	gotIndex, _ := schema.ReadConsistentIndex(b.ReadTx())
	if got := len(schema.MustUnsafeGetAllLeases(b.ReadTx())); gotIndex != index || got != leases {
		t.Errorf("the file has index %d and %d leases, want %d and %d", gotIndex, got, index, leases)
	}
}

func TestRevocationIsCommittedWithItsConsistentIndex(t *testing.T) {
	for _, disabled := range [][]etcdhook.Feature{nil, {etcdhook.BatchRevocations}} {
		b, index, path := openBackend(t, etcdhook.Settings{Disable: disabled})
		applyAt(b, index, 2, revoke)
		if disabled == nil {
			expectFile(t, path, 1, 1)
			b.ForceCommit()
		}
		expectFile(t, path, 2, 0)
	}
}
