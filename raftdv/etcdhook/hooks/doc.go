// Package hooks is what the patched etcd server calls. Programs must not use it, and it may change in any version. It
// is exported only because that server is another module, which cannot import internal packages. Programs that embed
// etcd use [github.com/raftdv/dv/raftdv/etcdhook].
//
// Each server has a [Member], whose methods are the hooks and which holds their state. They reach etcd through the
// interface [Server]. config.go configures the member's transport, and node.go shows how the server's calls reach raft.
package hooks
