// Package lessortest tests the code that the patch adds to etcd's package lease. The
// tests need the patched server:
//
//	go run ./cmd/etcd-dv-patch
//	go test -modfile=.build/go.mod -tags patched ./internal/etcd/patch/lessortest
package lessortest
