package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// restart replaces a member with a new incarnation at the same address.
func restart(t *testing.T, n *node, o nodeOptions, peers ...*node) *node {
	t.Helper()
	addr := n.listener.Addr().String()
	n.stop()
	again := &node{id: n.id, raft: newRecorder(), errorC: make(chan error, 4), snapDir: t.TempDir()}
	again.listen(t, addr, o)
	again.start(t, o)
	t.Cleanup(again.stop)
	for _, p := range peers {
		again.tr.AddPeer(p.id, []string{p.url})
	}
	return again
}

// The receiver's response to a snapshot from the sender's previous incarnation must not complete a
// snapshot from the current incarnation.
func TestStaleSnapshotResponseIsIgnoredAfterRestart(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		o := nodeOptions{
			config: Config{
				Network:        mesh.Config{Fabrics: []string{mesh.FabricStream}, DisableRelays: true},
				SnapshotWindow: minSnapshotWindow,
			},
		}
		nodes := startNodes(t, o, o)
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		taken, release := make(chan struct{}), make(chan struct{})
		var once sync.Once
		b.raft.update(func() {
			b.raft.process = func(_ context.Context, m *raftpb.Message) error {
				if m.GetSnapshot().GetMetadata().GetIndex() == 1 {
					once.Do(func() { close(taken) })
					<-release // simulates a slow disk or raft
				}
				return nil
			}
		})
		sendSnap(a, 2, 1, bytes.NewReader([]byte("old")), 3)
		select {
		case <-taken:
		case <-time.After(poll.Timeout):
			t.Fatal("the first snapshot did not arrive")
		}
		a2 := restart(t, a, o, b)
		onRoute(t, mesh.FabricStream, a2, b)
		poll.Until(t, "snapshots can be sent as frames", func() bool {
			p := a2.dv.peer(2)
			return p.links.Dialed() && p.isIntroduced()
		})
		const size = 4 << 20
		source := &pacedReader{Reader: bytes.NewReader(randomDB(size))}
		end := sendSnap(a2, 2, 2, source, size)
		poll.Until(t, "the second snapshot is in progress", func() bool { return source.read.Load() > 1<<20 })
		close(release)
		select {
		case ok := <-end:
			got := source.read.Load()
			b.raft.mu.Lock()
			arrived := b.raft.has(func(m *raftpb.Message) bool { return m.GetSnapshot().GetMetadata().GetIndex() == 2 })
			b.raft.mu.Unlock()
			poll.Until(t, "the result is reported", func() bool {
				a2.raft.mu.Lock()
				defer a2.raft.mu.Unlock()
				return len(a2.raft.snapshots[2]) > 0
			})
			a2.raft.mu.Lock()
			defer a2.raft.mu.Unlock()
			if !ok || !arrived || got < size {
				t.Errorf(
					"the transfer ended with success=%v after %d of %d bytes; reached the follower's raft: %v; reported to the leader: %v (1 is SnapshotFinish)",
					ok,
					got,
					size,
					arrived,
					a2.raft.snapshots[2],
				)
			}
		case <-time.After(poll.Timeout):
			t.Error("the second snapshot did not finish")
		}
	})
}

// The sender is killed during a transfer. Its next incarnation must be able to send a snapshot
// while the receiver is still waiting for the rest of the old one.
func TestSnapshotSucceedsAfterSenderIsKilled(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		o := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}, DisableRelays: true}}}
		o.config.SnapshotWindow = minSnapshotWindow
		nodes := startNodes(t, o, o)
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		const size = 4 << 20
		db := randomDB(size)
		source := &pacedReader{Reader: bytes.NewReader(db)}
		m := snap.NewMessage(snapMsg(1, 2, 1), nil, size)
		// Use the source directly, without the byte-counting wrapper that snap.NewMessage adds.
		m.ReadCloser = io.NopCloser(source)
		a.tr.SendSnapshot(m)
		poll.Until(t, "most of the snapshot has been sent", func() bool { return source.read.Load() > size*3/4 })
		a.dv.CutPeer(2) // Cut the link first, because a killed process could not notify its peer either.
		a2 := restart(t, a, o, b)
		onRoute(t, mesh.FabricStream, a2, b)
		poll.Until(t, "snapshots can be sent as frames", func() bool {
			p := a2.dv.peer(2)
			return p.links.Dialed() && p.isIntroduced()
		})
		wantEnd(t, sendSnap(a2, 2, 2, &pacedReader{Reader: bytes.NewReader(db)}, size), true)
	})
}

// A transfer fails immediately if the receiver has exited or does not know the sender, because raft
// sends nothing else to that follower in the meantime. It continues if the receiver may still be
// alive.
func TestSnapshotFailsWhenReceiverIsGone(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for name, c := range map[string]struct {
		err    error
		nobody bool
		ends   bool
	}{
		"process exited":                        {refused, true, true},
		"dial refused but process may be alive": {refused, false, false},
		"receiver does not know the sender":     {network.ErrUnknownMember, false, true},
		"receiver uses another transport":       {network.ErrNoMesh, false, true},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: Config{SnapshotStallTimeout: time.Hour}})[0]
			// The peer is not started, so it does not dial.
			p := n.dv.newPeer(2, types.MustNewURLs([]string{"http://127.0.0.1:1"}))
			defer p.links.Remove()
			end := sendTo(n, p, 1)
			n.dv.newControlHandler(p).Failed(c.err, c.nobody)
			if ended := !abortTransfer(n, end); ended != c.ends {
				t.Errorf("transfer ended = %v, want %v", ended, c.ends)
			}
		})
	}
}

// silentProcess is an incarnation of a peer that accepts every frame and never responds.
type silentProcess struct {
	snapshotPeer
	incarnation uint64
}

func (p silentProcess) Incarnation() uint64        { return p.incarnation }
func (p silentProcess) Send(fabric.Outgoing) error { return nil }

// sendTo sends a snapshot to one incarnation of a peer. The returned channel receives the result.
func sendTo(n *node, p *peer, incarnation uint64) <-chan error {
	end := make(chan error, 1)
	m := &snap.Message{Message: snapMsg(uint64(n.id), uint64(p.id), 1)}
	n.dv.snapshots.transfers.Send(silentProcess{snapshotPeer{p, &n.dv.driver}, incarnation},
		&snapshot.Message{Message: m.Message, ReadCloser: m.ReadCloser, TotalSize: m.TotalSize},
		func(_ bool, err error) { end <- err })
	return end
}

// abortTransfer aborts all transfers to member 2, and reports whether the given transfer was still in
// progress.
func abortTransfer(n *node, end <-chan error) bool {
	now := errors.New("ended by the test")
	n.dv.snapshots.transfers.CancelSends(2, 0, now)
	return errors.Is(<-end, now)
}

// When a new incarnation responds to a dial, transfers to earlier incarnations fail even if the
// receiver never rejects them.
func TestSnapshotFailsWhenReceiverRestarts(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		o := nodeOptions{
			config: Config{
				Network:              mesh.Config{Fabrics: []string{mesh.FabricStream}, DisableRelays: true},
				SnapshotStallTimeout: time.Hour,
			},
		}
		nodes := startNodes(t, o, o)
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		p := a.dv.peer(2)
		old, same := sendTo(a, p, p.incarnation()-1), sendTo(a, p, p.incarnation())
		b.conns.cut() // Closing the connections makes member a dial again.
		select {
		case <-old:
		case <-time.After(poll.Timeout):
			t.Fatal("the transfer to the previous incarnation is still running")
		}
		if !abortTransfer(a, same) {
			t.Error("the transfer to the current incarnation was aborted too")
		}
	})
}

// A killed receiver may restart without knowing the sender, or as stock etcd. Frames reach it in
// neither case, so the transfer must fail without waiting for SnapshotStallTimeout, and the next
// snapshot must use rafthttp.
func TestSnapshotUsesRafthttpWhenRestartedReceiverDoesNotKnowSender(t *testing.T) {
	o := nodeOptions{
		config: Config{
			Network: mesh.Config{
				Fabrics:       []string{mesh.FabricStream},
				DisableRelays: true,
				RetryInterval: 50 * time.Millisecond,
			},
			SnapshotStallTimeout: time.Hour,
		},
	}
	for name, as := range map[string]nodeOptions{"stranger": o, "stock": {stock: true}} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, o, o)
			onRoute(t, mesh.FabricStream, nodes...)
			a, b := nodes[0], nodes[1]
			const size = 4 << 20
			db := randomDB(size)
			source := &pacedReader{Reader: bytes.NewReader(db)}
			end := sendSnap(a, 2, 1, source, size)
			poll.Until(t, "part of the snapshot has been sent", func() bool { return source.read.Load() > size/4 })
			b.listener.Close()
			b.conns.cut() // Cut the connections first, because a killed process could not notify its peer either.
			restart(t, b, as)
			wantEnd(t, end, false)
			wantEnd(t, sendSnap(a, 2, 2, bytes.NewReader(db), size), true)
		})
	}
}

// pacedReader is a slow reader that counts the bytes read.
type pacedReader struct {
	io.Reader
	read atomic.Int64
}

func (r *pacedReader) Read(b []byte) (int, error) {
	time.Sleep(32 * time.Millisecond)
	n, err := r.Reader.Read(b)
	r.read.Add(int64(n))
	return n, err
}

// If no fabric can carry a snapshot that is embedded in its message, the failure must be reported.
// Otherwise raft would send nothing more to that follower.
func TestUnsendableSnapshotIsReportedAsFailed(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{config: Config{RequireFabric: true, SnapshotStallTimeout: 300 * time.Millisecond}})
		t.Cleanup(n.stop)
		n.tr.AddPeer(2, []string{"http://127.0.0.1:1"})
		n.tr.Send([]*raftpb.Message{snapMsg(1, 2, 9)})
		poll.Until(t, "the failure is reported to raft", func() bool {
			n.raft.mu.Lock()
			defer n.raft.mu.Unlock()
			return slices.Contains(n.raft.snapshots[2], raft.SnapshotFailure)
		})
	})
}

// Without the abort frame, the receiver would keep the transfer open until it stalls.
func TestStopAbortsSnapshotsBeforeItClosesTheLinks(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var aborted atomic.Bool
		nodes := startNodes(t, nodeOptions{}, nodeOptions{logged: func(e zapcore.Entry) error {
			if e.Message == "failed to receive database snapshot" {
				aborted.Store(true)
			}
			return nil
		}})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]

		source, _ := io.Pipe() // A read blocks until the transfer is canceled.
		m := &snapshot.Message{Message: snapMsg(1, 2, 1), ReadCloser: source, TotalSize: 1 << 20}
		a.dv.SendDatabase(m, func(error) {
			time.Sleep(time.Second)
			if open := b.dv.peer(a.id).links.Dialed(); !open || !aborted.Load() {
				t.Errorf("link open = %v, receiver aborted = %v, want both", open, aborted.Load())
			}
		}, nil)

		time.Sleep(time.Second)
		a.tr.Stop()
	})
}
