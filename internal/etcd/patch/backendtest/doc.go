// Package backendtest tests the code that the patch adds to etcd's package storage/backend. The
// tests need the patched server:
//
//	go run ./internal/etcd/patch
//	go test -modfile=.build/go.mod -tags patched ./internal/etcd/patch/backendtest
package backendtest
