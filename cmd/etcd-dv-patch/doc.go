// Etcd-dv-patch prepares a module that embeds etcd for a build with the features of etcd-dv.
//
// It writes a patched copy of etcd's server to the directory .build, together with a copy of go.mod
// that uses it. Run it inside the module before each build:
//
//	go get -tool github.com/raftdv/dv/cmd/etcd-dv-patch
//	go tool etcd-dv-patch
//	go build -modfile=.build/go.mod
//
// It follows a replace directive for the server. It fails if etcd has changed a declaration that raftdv
// replaces or relies on, and prints each such change with the code that it may affect. With -ignore-pins it
// prints the same, but continues. In a clone of raftdv, -accept-pins records the changes as reviewed.
//
// The -diff flag prints every change to the server and its purpose, and -edits writes those to etcd's own
// files to a file. Other programs that embed the server, such as etcd's own tests, can share the copy: -out
// writes another module file, and -require and -replace add to it.
//
// See docs/library/embedding.md for a complete program.
package main
