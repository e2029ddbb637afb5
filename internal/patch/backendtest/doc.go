// Package backendtest tests the code that the patch adds to etcd's package storage/backend. The
// tests need the patched server:
//
//	go run ./internal/patch
//	go test -modfile=.build/go.mod -tags patched ./internal/patch/backendtest
package backendtest
