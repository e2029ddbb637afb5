// Package transport is a peer transport for go.etcd.io/raft. It implements rafthttp.Transporter for
// etcd 3.7 and later, and works with any program built on raft.
//
// Messages travel over fabrics: UDP, TCP streams, shared memory or RDMA. For each peer, the
// transport uses the best fabric that works, and relays through other members if none does.
// Optional features speed up elections, reads and writes, and detect rolled-back or Byzantine
// members; see [Config].
//
// # Migrating from rafthttp
//
// [Transport] has the same exported fields as rafthttp.Transport, so only the import and the type
// name change. Peers that still run rafthttp ("stock" peers) are reached through an inner
// rafthttp.Transport. Members can therefore be switched one at a time, in either direction.
//
// The transport differs from rafthttp in these ways:
//
//   - Send copies its messages, so the caller may modify them once it returns.
//   - Losses are reported to raft from a goroutine of the transport, never from within Send.
//   - Raft.Process is called on the goroutine that received the message. While it blocks, the
//     sending peer runs out of flow-control credit, drops messages and reports the loss; rafthttp
//     drops them at the receiver instead. Forwarded proposals have their own queue and goroutine.
//   - A message is rejected if its From field does not match the member that sent it.
//   - The program's own HTTP requests between members can use the same routes as raft's messages,
//     including relays; see [Transport.RoundTripper].
//
// # The caller's duties
//
// Every program must do the following, as with rafthttp:
//
//  1. Set the exported fields of a [Transport] and call [Transport.Start].
//  2. Serve [Transport.Handler] at the member's peer URLs.
//  3. Call [Transport.AddPeer], [Transport.UpdatePeer] and [Transport.RemovePeer] as the
//     configuration changes.
//  4. Pass the messages of every Ready to [Transport.Send].
//  5. Stop the member when Transport.ErrorC receives an error, and call [Transport.Stop] at the
//     end.
//
// The optional features add duties. Neglecting the duties of an enabled feature can break
// linearizability or commit an entry twice.
//
//  6. For Elections, QuorumReads, EarlyCommit, ConfirmLeader or Audit, set Config.Members. Set
//     Config.ElectionTimeout, PreVote and CheckQuorum to match raft, and use ReadOnlySafe.
//  7. For QuorumReads, EarlyCommit, ConfirmLeader, LogPosition, Audit or ProposalID, call
//     [Transport.Stored] for every Ready as soon as it is durable.
//  8. For QuorumReads or EarlyCommit, call [Transport.Read] before every linearizable read,
//     including at the leader.
//  9. For EarlyCommit, delay every other linearizable response until the applied index reaches
//     [Transport.Floor].
//  10. For ConfirmLeader, call [Transport.Fence] before writing a Ready that contains a
//     configuration change, or an entry that would make an earlier leader's answers wrong.
//  11. For ProposalID, propose through [Transport.Propose], and follow the rules in the
//     documentation of Config.ProposalID.
//  12. For RollbackRecover with a StateHandler, verify the state machine and call
//     [Transport.SetUnverified].
//
// Calling [Transport.CatchUp] before each proposal is optional. It avoids writes that would time
// out after a restart or a stall. The directory docs/examples/kv contains a complete program.
//
// # Implementation
//
// All protocol decisions are made by a pure state machine in internal/engine. This package connects
// it to raft, the network and the disk. Start reading at components.go, which lists each component
// with its file.
package transport
