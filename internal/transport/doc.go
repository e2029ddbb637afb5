// Package transport is a peer transport for one group of go.etcd.io/raft. The public package raftdv
// starts it with [Open]. etcd-dv starts it through package compat, which adds etcd's own transport,
// rafthttp, as a [Fallback] for peers that run unmodified etcd ("stock" peers). This package does not
// depend on etcd's server or API.
//
// Messages travel over the links of package mesh: UDP, TCP streams, shared memory or RDMA. For each
// peer, the transport uses the best fabric that works, and relays through other members if none does.
// Optional features speed up elections, reads and writes, and detect rolled-back or Byzantine
// members; see [Config]. The program's own HTTP requests between members can use the same routes as
// raft's messages; see [Transport.RoundTripper].
//
// # The caller's duties
//
// Every caller must do the following:
//
//  1. Call [Open], or set the exported fields of a [Transport] and call [Transport.Start].
//  2. After Start, serve [Transport.Handler] at the member's peer URLs. Open does that itself.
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
//  10. For ConfirmLeader, call [Transport.FenceTerm] before writing the first entries of a term, and
//     [Transport.Fence] before writing a Ready that contains a configuration change, or an entry that
//     would make an earlier leader's answers wrong.
//  11. For ProposalID, propose through [Transport.Propose], and follow the rules in the
//     documentation of Config.ProposalID.
//
// Calling [Transport.CatchUp] before each proposal is optional. It avoids writes that would time
// out after a restart or a stall.
//
// # Implementation
//
// All protocol decisions are made by a pure state machine in internal/core/engine. This package connects
// it to raft, the network and the disk. Start reading at components.go, which lists each component
// with its file.
package transport
