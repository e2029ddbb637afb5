// Patch makes an etcd server whose peer transport can be replaced.
//
// etcd builds its rafthttp.Transport itself and has no hook to replace it.
// The module cache is read-only to Go's overlays too, so patch copies
// go.etcd.io/etcd/server/v3, at the version that go.mod names, to an ignored
// folder and changes what edits.go lists: the server hands its transport to
// dvplug.New and tells dvplug before it proposes. It says what it has stored, and reads through dvplug.Read.
//
// A new leader gives leases more time, and answers about them and snapshots wait for what followers may know early (dvplug.Lessor).
// A leader that has stood still asks whether it still leads before it touches a lease (dvplug.Ticks).
//
// HandleDebug, HandleServices and ServeMetrics show the transport's state and serve its admin API on the
// listeners of metrics and clients, under their protection.
//
// It refuses a server that does not look exactly as it is known. A copy of go.mod with a replacement goes beside it:
//
//	go run ./internal/patch
//	go build -modfile=.build/go.mod ./cmd/etcd-dv
//
// The copy is keyed by the server's version and checksum and by the generator
// itself, so a run with nothing to do takes a fraction of a second. Runs at
// the same time wait for each other, and every file appears whole or not at
// all.
//
// Programs outside of this module that embed the etcd server (its own test
// trees, for one) are built with the same copy: -out writes another module
// file, -require and -replace add to it.
package main
