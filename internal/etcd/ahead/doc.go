// Package ahead lets etcd apply committed writes while its raft loop syncs later entries.
//
// The raft loop handles one Ready at a time, and syncs the WAL inside it. Raft reports a commit only in the
// next Ready, so the answer to a write would wait for the sync of later, unrelated entries. etcd's apply loop
// is idle meanwhile, and [Applier.ApplyUntil] uses that time. Raft still delivers the same entries later, and
// etcd skips them, as it does after a restart. The raft loop and the contents of the log do not change.
//
// These invariants hold:
//
//  1. An entry is applied ahead only if raft knows that it is committed, and it is on this member's disk.
//  2. Only puts, deletions and transactions are applied ahead.
//  3. No snapshot is taken or sent, and the log is not compacted, until raft has delivered every applied entry
//     and the raft loop has saved that Ready.
//  4. After a shutdown, the commit index in the WAL covers every entry that the process has applied ahead.
//     After a crash it need not, which is also true of stock etcd.
//
// See docs/design/requests.md#applying-ahead.
package ahead
