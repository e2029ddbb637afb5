package guard

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

// errChangeUnapplied refuses a snapshot, which the leader then sends again.
var errChangeUnapplied = errors.New("the snapshot is refused until this member has applied an earlier member change: " +
	"check whether its disk is slow or it is defragmenting")

// stepSnapshot passes a snapshot to raft once the apply loop has no member change left. Raft takes the voters from a
// snapshot at once, and an older change that was applied afterwards would alter them for good.
//
// It waits for at most an election timeout, because other messages can be queued behind the snapshot.
func (n *Node) stepSnapshot(ctx context.Context, m *raftpb.Message) error {
	poll := time.NewTicker(changePollInterval)
	defer poll.Stop()

	deadline := time.Now().Add(n.electionTimeout)
	for {
		last := !time.Now().Before(deadline)
		if err := n.trySnapshot(ctx, m, last); last || !errors.Is(err, errChangeUnapplied) {
			return err
		}
		if !chans.Await(ctx, poll.C) {
			return ctx.Err()
		}
	}
}

// trySnapshot passes m to raft if that is safe now. last is true if stepSnapshot has waited as long as it can.
func (n *Node) trySnapshot(ctx context.Context, m *raftpb.Message, last bool) error {
	n.restoring.Lock()
	defer n.restoring.Unlock()

	status := n.Status()
	ignored := status.ID == raft.None || m.GetSnapshot().GetMetadata().GetIndex() <= status.GetCommit()

	// Until raft is advanced to its commit index, a Ready can hold a change that BeginReady has not seen. A raft loop
	// that is still behind at the last try is almost certainly syncing, and so past BeginReady.
	seen := status.Applied >= status.GetCommit() || last
	if ignored || (seen && n.isApplied(n.committed.Load())) {
		return n.Node.Step(ctx, m)
	}
	return errChangeUnapplied
}
