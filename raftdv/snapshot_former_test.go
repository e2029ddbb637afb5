package raftdv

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

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

// restart gives a member a new process at its old address.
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

// What a receiver says of a snapshot that the sender's former process began is not
// taken for the end of one that its present process sends.
func TestSnapshotOfFormerProcess(t *testing.T) {
	o := nodeOptions{config: Config{Fabrics: []string{FabricStream}, SnapshotWindow: minSnapshotWindow, NoRelays: true}}
	nodes := startNodes(t, o, o)
	onRoute(t, FabricStream, nodes...)
	a, b := nodes[0], nodes[1]
	taken, release := make(chan struct{}), make(chan struct{})
	var once sync.Once
	b.raft.update(func() {
		b.raft.process = func(_ context.Context, m *raftpb.Message) error {
			if m.GetSnapshot().GetMetadata().GetIndex() == 1 {
				once.Do(func() { close(taken) })
				<-release // a disk or a raft that takes a moment
			}
			return nil
		}
	})
	sendSnap(a, 2, 1, bytes.NewReader([]byte("old")), 3)
	select {
	case <-taken:
	case <-time.After(patience):
		t.Fatal("the first snapshot did not arrive")
	}
	a2 := restart(t, a, o, b)
	onRoute(t, FabricStream, a2, b)
	eventually(t, "snapshots go by frames", func() bool {
		p := a2.dv.peer(2)
		return p.control.Dialled() && p.said().Features&bootstrap.FeatureSnapshots != 0
	})
	const size = 16 << 20
	source := &pacedReader{Reader: bytes.NewReader(randomDB(size))}
	end := sendSnap(a2, 2, 2, source, size)
	eventually(t, "the second one is under way", func() bool { return source.read.Load() > 1<<20 })
	close(release)
	select {
	case ok := <-end:
		got := source.read.Load()
		b.raft.mu.Lock()
		arrived := b.raft.has(func(m *raftpb.Message) bool { return m.GetSnapshot().GetMetadata().GetIndex() == 2 })
		b.raft.mu.Unlock()
		eventually(t, "the end is reported", func() bool {
			a2.raft.mu.Lock()
			defer a2.raft.mu.Unlock()
			return len(a2.raft.snapshots[2]) > 0
		})
		a2.raft.mu.Lock()
		defer a2.raft.mu.Unlock()
		if !ok || !arrived || got < size {
			t.Errorf("ended with success=%v after %d of %d bytes were read; it reached the follower's raft: %v; the leader's was told %v (1: SnapshotFinish)",
				ok, got, size, arrived, a2.raft.snapshots[2])
		}
	case <-time.After(patience):
		t.Error("the second snapshot does not end")
	}
}

// The same when the sender's process dies in the middle: the receiver waits for the rest
// for SnapshotStall, and says so every second.
func TestSnapshotAfterKill(t *testing.T) {
	o := nodeOptions{config: Config{Fabrics: []string{FabricStream}, NoRelays: true}}
	nodes := startNodes(t, o, o)
	onRoute(t, FabricStream, nodes...)
	a, b := nodes[0], nodes[1]
	const size = 64 << 20
	db := randomDB(size)
	source := &pacedReader{Reader: bytes.NewReader(db)}
	m := snap.NewMessage(snapMsg(1, 2, 1), nil, size)
	m.ReadCloser = io.NopCloser(source) // without etcd's counter around it
	a.tr.SendSnapshot(m)
	eventually(t, "most of it is there", func() bool { return source.read.Load() > size*3/4 })
	a.dv.CutPeer(2) // a process that is killed says no farewell
	a2 := restart(t, a, o, b)
	onRoute(t, FabricStream, a2, b)
	eventually(t, "snapshots go by frames", func() bool {
		p := a2.dv.peer(2)
		return p.control.Dialled() && p.said().Features&bootstrap.FeatureSnapshots != 0
	})
	wantEnd(t, sendSnap(a2, 2, 2, &pacedReader{Reader: bytes.NewReader(db)}, size), true)
}

// A receiver that has ended, or does not know the sender, ends its snapshot at once: raft
// sends nothing else meanwhile. One whose process may live does not.
func TestSnapshotReceiverGone(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for name, c := range map[string]struct {
		err    error
		nobody bool
		ends   bool
	}{
		"nobody is there":          {refused, true, true},
		"only a way there is shut": {refused, false, false},
		"a stranger":               {bootstrap.ErrStranger, false, true},
		"another transport":        {bootstrap.ErrNotDV, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: Config{SnapshotStallTimeout: time.Hour}})[0]
			p := newPeer(n.dv, 2, types.MustNewURLs([]string{"http://127.0.0.1:1"})) // it does not dial by itself
			defer p.control.Stop()
			end := sendTo(n, p, 1)
			p.Failed(c.err, c.nobody)
			if ended := !endsOnlyNow(n, end); ended != c.ends {
				t.Errorf("the transfer ended: %v, want %v", ended, c.ends)
			}
		})
	}
}

// silentProcess is a process of a peer that takes every frame and says nothing.
type silentProcess struct {
	snapshotPeer
	incarnation uint64
}

func (p silentProcess) Incarnation() uint64        { return p.incarnation }
func (p silentProcess) Send(fabric.Outgoing) error { return nil }

// sendTo sends a snapshot to a process of a peer, and returns how it ended.
func sendTo(n *node, p *peer, incarnation uint64) <-chan error {
	end := make(chan error, 1)
	m := &snap.Message{Message: snapMsg(uint64(n.id), uint64(p.id), 1)}
	n.dv.snapshots.Send(silentProcess{snapshotPeer{p}, incarnation}, m, func(_ bool, err error) { end <- err })
	return end
}

// endsOnlyNow ends what is sent to member 2, and reports whether that was still under way.
func endsOnlyNow(n *node, end <-chan error) bool {
	now := errors.New("ended by the test")
	n.dv.snapshots.Forgotten(2, 0, now)
	return errors.Is(<-end, now)
}

// The process that answers a dial ends what was sent to the one before it, whether or not
// anybody tells the sender that it was forgotten.
func TestSnapshotEndsWithNextProcess(t *testing.T) {
	o := nodeOptions{config: Config{Fabrics: []string{FabricStream}, NoRelays: true, SnapshotStallTimeout: time.Hour}}
	nodes := startNodes(t, o, o)
	onRoute(t, FabricStream, nodes...)
	a, b := nodes[0], nodes[1]
	p := a.dv.peer(2)
	old, same := sendTo(a, p, p.incarnation()-1), sendTo(a, p, p.incarnation())
	b.conns.cut() // a dials again
	select {
	case <-old:
	case <-time.After(patience):
		t.Fatal("what went to the former process goes on")
	}
	if !endsOnlyNow(a, same) {
		t.Error("what goes to the process that answered has ended as well")
	}
}

// A receiver that is killed before it has read in the log who the sender is does not know
// it when it comes back, and one may come back as stock etcd: no frame reaches either. The
// snapshot has failed then, whatever SnapshotStall is, and the next one goes by rafthttp.
func TestSnapshotToForgetfulReceiver(t *testing.T) {
	o := nodeOptions{config: Config{Fabrics: []string{FabricStream}, NoRelays: true, SnapshotStallTimeout: time.Hour, RetryInterval: 50 * time.Millisecond}}
	for name, as := range map[string]nodeOptions{"stranger": o, "stock": {stock: true}} {
		t.Run(name, func(t *testing.T) {
			nodes := startNodes(t, o, o)
			onRoute(t, FabricStream, nodes...)
			a, b := nodes[0], nodes[1]
			const size = 32 << 20
			db := randomDB(size)
			source := &pacedReader{Reader: bytes.NewReader(db)}
			end := sendSnap(a, 2, 1, source, size)
			eventually(t, "some of it is there", func() bool { return source.read.Load() > size/4 })
			b.listener.Close()
			b.conns.cut() // a process that is killed says no farewell
			restart(t, b, as)
			wantEnd(t, end, false)
			wantEnd(t, sendSnap(a, 2, 2, bytes.NewReader(db), size), true)
		})
	}
}

// pacedReader is a database that takes its time.
type pacedReader struct {
	io.Reader
	read atomic.Int64
}

func (r *pacedReader) Read(b []byte) (int, error) {
	time.Sleep(2 * time.Millisecond)
	n, err := r.Reader.Read(b)
	r.read.Add(int64(n))
	return n, err
}

// A snapshot within its message that no fabric takes is reported: raft sends nothing more
// to that follower otherwise.
func TestSnapshotMessageIsReported(t *testing.T) {
	n := newNode(t, 1, nodeOptions{})
	n.start(t, nodeOptions{config: Config{RequireFabric: true, SnapshotStallTimeout: 300 * time.Millisecond}})
	t.Cleanup(n.stop)
	n.tr.AddPeer(2, []string{"http://127.0.0.1:1"})
	n.tr.Send([]*raftpb.Message{snapMsg(1, 2, 9)})
	eventually(t, "raft is told that the snapshot is lost", func() bool {
		n.raft.mu.Lock()
		defer n.raft.mu.Unlock()
		return slices.Contains(n.raft.snapshots[2], raft.SnapshotFailure)
	})
}
