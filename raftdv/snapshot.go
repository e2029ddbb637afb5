package raftdv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// A SnapshotStreamer is a raft.Storage whose snapshots are streams of any size. A [Node] or a
// multiraft.Host uses these methods if the storage has them, and then never calls its Snapshot method.
// Any other storage sends and receives its snapshots in raftpb.Snapshot.Data, up to 1 GiB. The members
// of one group may use either form, because both carry the same bytes.
//
// A received snapshot is installed in two steps. SaveSnapshot stores it next to the current state, which
// may take long. Raft then either accepts it, and it becomes the Snapshot of a Ready, with its name in
// Data. The program makes it the current state, which should be quick. Or raft ignores it, and
// DiscardSnapshot is called. If the Node or Host stops, neither may happen, so a program deletes the
// saved snapshots that are left over when it starts.
//
// The methods are called on goroutines of their own, concurrently with each other and with the Ready
// loop, and delay neither heartbeats nor other transfers. They must return soon after ctx is done,
// because Stop and RemoveGroup wait for them.
type SnapshotStreamer interface {
	// OpenSnapshot returns a snapshot to send to a follower. It must cover the compacted part of the log.
	// Its size need not be known, but the transfer fails if data takes 15s to yield the next 64 KiB.
	//
	// data is closed once, when the transfer has ended or in order to interrupt a Read, as *os.File and
	// *io.PipeReader allow. The follower needs the entries after the snapshot's index for longer than that, so
	// compact the log only as far as [Node.Compactable] or the Host's method of that name allows.
	//
	// After raft.ErrSnapshotTemporarilyUnavailable or an error of data, the transfer is tried again.
	// Any other error stops the Node, or the replica of a Host, as does an error of Storage.Snapshot.
	OpenSnapshot(ctx context.Context) (meta *raftpb.SnapshotMetadata, data io.ReadCloser, err error)

	// SaveSnapshot stores a snapshot from the leader without changing the current state. It returns a name
	// of the program's choice, such as that of a temporary file, which must differ from the names of all
	// other saved snapshots. The name never leaves this member.
	//
	// The snapshot must be durable before the program advances the Ready that installs it. It is best to
	// sync it here, where that delays nothing else.
	//
	// data returns an error other than io.EOF if the transfer fails, which may happen if SaveSnapshot reads
	// less than 64 KiB in 15s. If SaveSnapshot returns an error, it must leave nothing behind. The leader
	// then tries again.
	SaveSnapshot(ctx context.Context, meta *raftpb.SnapshotMetadata, data io.Reader) (name []byte, err error)

	// DiscardSnapshot deletes a saved snapshot that will not appear in a Ready.
	DiscardSnapshot(name []byte)
}

// The two interfaces have the same methods.
var (
	_ snapshot.Streamer = SnapshotStreamer(nil)
	_ SnapshotStreamer  = snapshot.Streamer(nil)
)

// snapshots holds the state of a Node's snapshots. Each one is read or saved on a goroutine of its own.
type snapshots struct {
	wg       sync.WaitGroup        // the goroutines that send or discard a snapshot
	received chan receivedSnapshot // to Node.run, which passes them to raft
	catchUps catchUps              // what the receivers of snapshots, and other followers, need of the log

	// saved maps a *raftpb.Message to its *snapshot.Saved while the message passes through the
	// transport. The goroutine that deletes the element owns the snapshot.
	saved sync.Map
	// offered lists the saved snapshots that raft has got since its last Ready. Node.run owns it.
	offered []*snapshot.Saved
}

// A receivedSnapshot is a MsgSnap on its way to raft. saved is nil if the message contains the data.
type receivedSnapshot struct {
	message *raftpb.Message
	saved   *snapshot.Saved
}

// sendSnapshot sends the storage's snapshot in place of the placeholder in the MsgSnap m.
func (n *Node) sendSnapshot(m *raftpb.Message) {
	n.snapshots.catchUps.beginTransfer(m.GetTo())
	defer n.snapshots.catchUps.endTransfer(m.GetTo())

	src, err := snapshot.Open(n.ctx, n.storage)
	if err != nil {
		if !errors.Is(err, raft.ErrSnapshotTemporarilyUnavailable) {
			n.fail(fmt.Errorf("raftdv: %w", err))
		}
		n.raft.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
		return
	}
	defer src.Close()
	n.snapshots.catchUps.opened(m.GetTo(), src.Metadata.GetIndex())

	// This member has been replaced since, and the follower's log must not be ahead of its term.
	if src.Metadata.GetTerm() > m.GetTerm() {
		n.raft.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
		return
	}

	// The program reports the result of the message that plain raft would have made.
	if n.cfg.Fallback && !n.transport.TakesSnapshots(types.ID(m.GetTo())) {
		whole := &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: m.Term, Snapshot: src.Whole}
		n.outbox.add([]*raftpb.Message{whole})
		return
	}

	// The transport reports the result to raft, and never asks a Node to use rafthttp.
	ended := make(chan struct{})
	head := n.cluster.describeSnapshot(m, src.Metadata)
	n.transport.SendDatabase(src.Message(head), func(error) { close(ended) }, nil)
	<-ended
}

// receiveSnapshot saves a snapshot, and passes its message through step, which leads to offerSnapshot
// unless the transport drops or holds the message.
func (n *Node) receiveSnapshot(ctx context.Context, in *snapshot.Incoming, step func() error) error {
	saved, err := in.Save(ctx, n.storage)
	if err != nil {
		return err
	}
	if saved == nil {
		return step()
	}

	n.snapshots.saved.Store(in.Message, saved)
	err = step()
	if _, unclaimed := n.snapshots.saved.LoadAndDelete(in.Message); unclaimed {
		saved.Discard()
	}
	return err
}

// offerSnapshot passes a MsgSnap to Node.run. A snapshot replaces raft's configuration at once. It must
// wait until no Ready is outstanding, or the program could apply an older configuration change on top of it.
func (n *Node) offerSnapshot(ctx context.Context, m *raftpb.Message) (err error) {
	s := receivedSnapshot{message: m}
	if _, streams := n.storage.(SnapshotStreamer); streams {
		saved, ok := n.snapshots.saved.LoadAndDelete(m)
		if !ok {
			// The transport has held the message during an election, and the snapshot is discarded.
			// The leader sends another one if this member still needs it.
			return nil
		}
		s.saved = saved.(*snapshot.Saved)
	}

	// The program may call Step from its Ready loop, for which Node.run may be waiting. If a snapshot is
	// queued already, this one is dropped, and the leader sends another if this member still needs it.
	if n.cfg.Fallback {
		chans.Offer(n.snapshots.received, s)
		return nil
	}

	select {
	case n.snapshots.received <- s:
		return nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-n.ctx.Done():
		err = raft.ErrStopped
	}

	if s.saved != nil {
		s.saved.Discard()
	}
	return err
}

// stepSnapshot passes a received snapshot to raft. It records the snapshot's note first, so that the
// epoch is known when the snapshot appears in a Ready.
func (n *Node) stepSnapshot(s receivedSnapshot) error {
	if s.saved != nil {
		n.snapshots.offered = append(n.snapshots.offered, s.saved)
	}

	if err := n.cluster.receiveSnapshot(s.message); err != nil {
		return err
	}

	n.raft.drain() // The messages that preceded the snapshot go first.
	n.raft.step(s.message)
	return nil
}

// settle discards the offered snapshots other than that of raft's next Ready, which may be nil.
func (s *snapshots) settle(accepted *raftpb.Snapshot) {
	for _, saved := range s.offered {
		if !saved.Is(accepted) {
			s.wg.Go(saved.Discard)
		}
	}
	s.offered = nil
}

// startSnapshots starts the transfers that the MsgSnaps in msgs ask for, and returns the other messages.
func (n *Node) startSnapshots(msgs []*raftpb.Message) []*raftpb.Message {
	isSnapshot := func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgSnap }
	if !slices.ContainsFunc(msgs, isSnapshot) {
		return msgs
	}

	for _, m := range msgs {
		if isSnapshot(m) {
			n.snapshots.wg.Go(func() { n.sendSnapshot(m) })
		}
	}
	return slices.DeleteFunc(slices.Clone(msgs), isSnapshot) // Raft still refers to the Ready.
}
