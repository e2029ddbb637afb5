// Package waltest tests the code that the patch adds to etcd's package storage/wal. The tests need the
// patched server:
//
//	go run ./cmd/etcd-dv-patch
//	go test -modfile=.build/go.mod -tags patched ./internal/etcd/patch/waltest
package waltest
