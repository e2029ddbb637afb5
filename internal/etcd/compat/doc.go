// Package compat adapts the transport to etcd's server. It is separate from
// internal/transport, so that other programs do not depend on the server.
//
// A [Transport] implements rafthttp.Transporter. It runs etcd's own transport, rafthttp, as the
// fallback for peers that no fabric reaches, such as those that run unmodified etcd. Members can
// therefore be switched one at a time, in either direction.
//
// The code that depends on rafthttp's behavior is in this package, and internal/etcd/patch pins that behavior:
//
//   - fallback.go starts rafthttp, and adds and pauses its peers.
//   - server.go dials and checks peers as rafthttp does.
//   - demand.go decides when rafthttp runs for a peer, and link.go follows that peer's state.
//   - handler.go serves rafthttp's endpoints, auth.go authenticates what arrives, and receive.go passes it on.
//   - posts.go remembers where unauthenticated messages came from, and notices.go tells a peer what it would
//     otherwise learn from rafthttp's connections.
//   - log.go and link.go keep rafthttp's log messages truthful.
//
// A Transport differs from rafthttp in these ways:
//
//   - Send copies its messages, so the caller may modify them once it returns.
//   - Losses are reported to raft from a goroutine of the transport, never from within Send.
//   - Raft.Process is called on the goroutine that received the message. While it blocks, the
//     sending peer runs out of flow-control credit, drops messages and reports the loss; rafthttp
//     drops them at the receiver instead. Forwarded proposals have their own queue and goroutine.
//   - RemoveAllPeers keeps the connections to the members that etcd is about to add again.
//   - A message is rejected if its From field does not match the member that sent it, also on
//     rafthttp's own streams.
package compat
