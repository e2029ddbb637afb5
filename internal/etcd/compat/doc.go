// Package compat adapts the transport to etcd's server. It is separate from
// internal/transport, so that other programs do not depend on the server.
//
// A [Transport] implements rafthttp.Transporter. It runs etcd's own transport, rafthttp, as the
// fallback for peers that no fabric reaches, such as those that run unmodified etcd. Members can
// therefore be switched one at a time, in either direction. Package transport decides when the
// fallback is used and whether a message is authentic. This package speaks rafthttp's HTTP protocol,
// and converts etcd's snapshot and statistics types.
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
