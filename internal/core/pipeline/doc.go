// Package pipeline lets a raft Ready loop continue while its write-ahead log syncs.
//
// A [Core] wraps a raft.RawNode that has AsyncStorageWrites enabled, and presents it to an ordinary
// synchronous Ready loop such as etcd's. Most Readys only extend the log and advance the commit
// index. Such a Ready is pipelined: its entries are queued for a writer, and the loop proceeds to
// send messages and apply committed entries. Only the acknowledgments of the new entries, including
// the leader's own, wait for the sync. Every other Ready waits until the queue is empty, and the
// loop then writes it as it always did.
//
// A Core is a deterministic state machine without goroutines, clocks or I/O. etcd-dv drives it from
// package internal/etcd/raftnode, and the simulator drives the same code. See
// docs/design/etcd-patch.md#the-write-pipeline for the design.
//
// # Invariants
//
//   - W1. No acknowledgment reaches a peer or the local raft before the entries that it covers are
//     synced.
//   - W2. Queued writes only append to the log, and never change the term or the vote. The loop's
//     own writes never overlap with them.
//   - W3. If the caller waits for [Core.AppliedWrite] before it makes its state machine durable, the
//     state machine on disk is never ahead of the log on disk because of a queued write.
//   - W4. A member whose disk hangs stops its Ready loop after maxWriteTicks ticks, so it loses
//     leadership as it would without the pipeline. If the disk was only slow, the loop makes its own
//     writes for the next backoffTicks ticks.
//
// # Duties of the caller
//
//  1. Serialize all calls.
//  2. Pass messages to [Core.Step] and ticks to [Core.Tick]. Use [Core.Raft] for all other inputs.
//  3. Handle each result of [Core.Ready] as usual, but call [Core.Save] where the loop would write
//     the hard state and entries. Then pause the loop, including its ticks, while [Core.Blocked] is
//     true. If Save returned false, write and sync the Ready.
//  4. Append the entries to raft's in-memory storage, and call [Core.Advance].
//  5. After every input, call [Core.NextWrite]. Write and sync its result, and call [Core.Written].
//  6. Wait for [Core.Flush] before adding anything else to the log file, such as a snapshot record.
package pipeline
