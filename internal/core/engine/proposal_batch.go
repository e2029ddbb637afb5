package engine

import "github.com/raftdv/dv/internal/core/wire"

// A busy follower collects its attempts in a batch, so that they share a datagram and a system call. The batch holds
// finished frames, which have their term, number and port. To every other rule, such a frame is therefore one that
// the caller of Engine.Propose has been slow to send.
const (
	// busyAttempts is the number of open attempts beyond which further ones are batched.
	busyAttempts = 4
	// overloadAttempts is the number beyond which they are not batched either. Batches would then only move the queue
	// to the leader's apply loop, whose backlog makes etcd refuse writes.
	overloadAttempts = 128
	// maxBatchedAttempts is the number of attempts at which a batch is sent without waiting for the caller.
	maxBatchedAttempts = 64
	// maxBatchableBytes is the size of the largest attempt that is batched. Larger ones fill several datagrams.
	maxBatchableBytes = 4 << 10
)

// addToBatch takes the frame of a new attempt, and appends the frames that must be sent now to dst.
func (q *Proposals) addToBatch(f Frame, dst []Frame) []Frame {
	// A frame that does not wait takes the batch along. Otherwise it could overtake a write that its client has
	// abandoned, and that write would replace it.
	q.batch = append(q.batch, f)
	if len(q.batch) == maxBatchedAttempts || !q.mayWait(&f) {
		return q.TakeBatch(dst)
	}
	return dst
}

// mayWait reports whether the attempt in f may wait for others.
func (q *Proposals) mayWait(f *Frame) bool {
	// Ordered proposals need no batch, because their caller sends all that are due together.
	if q.cfg.OrderProposals || len(q.retries.open) <= busyAttempts || len(q.retries.open) > overloadAttempts {
		return false
	}

	// A frame without a number may be meant for rafthttp, where it would share nothing.
	return f.Proposal.Number != 0 && wire.EntriesSize(f.M) <= maxBatchableBytes
}

// Batched returns the number of attempts that wait to share a send. The caller whose Engine.Propose has begun a batch
// should let the requests that are ready make their proposals, and must then call TakeBatch.
func (q *Proposals) Batched() int { return len(q.batch) }

// TakeBatch appends the frames of the batched attempts to dst, and the caller treats them like a result of
// Engine.Send. There may be none, because Engine.Send and Engine.Propose can take the batch too.
func (q *Proposals) TakeBatch(dst []Frame) []Frame {
	dst = append(dst, q.batch...)
	clear(q.batch)
	q.batch = q.batch[:0]
	return dst
}
