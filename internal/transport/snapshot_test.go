package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

func snapMsg(from, to, index uint64) *raftpb.Message {
	return &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(from), To: new(to), Term: new(uint64(5)),
		Snapshot: &raftpb.Snapshot{Data: []byte("membership"), Metadata: &raftpb.SnapshotMetadata{
			Index: new(index), Term: new(uint64(5)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}},
		}},
	}
}

func randomDB(size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(size)}).Read(b)
	return b
}

// sendSnap sends a database as etcd does. The returned channel reports whether the transfer
// succeeded.
func sendSnap(n *node, to, index uint64, db io.Reader, size int) <-chan bool {
	m := snap.NewMessage(snapMsg(uint64(n.id), to, index), nil, int64(size))
	// Use db directly, because the byte-counting wrapper that snap.NewMessage adds must not be
	// closed during a read.
	m.ReadCloser = io.NopCloser(db)
	n.tr.SendSnapshot(m)
	return m.CloseNotify()
}

func wantEnd(t testing.TB, end <-chan bool, want bool) {
	t.Helper()
	select {
	case got := <-end:
		if got != want {
			t.Fatalf("the transfer ended with success=%v, want %v", got, want)
		}
	case <-time.After(poll.Timeout):
		t.Fatal("the transfer did not end")
	}
}

// wantSaved checks that the receiver's snapshotter saved db.
func wantSaved(t *testing.T, n *node, index uint64, db []byte) {
	t.Helper()
	file, err := snap.New(n.logger, n.snapDir).DBFilePath(index)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, db) {
		t.Fatalf("the saved file (%d bytes) differs from the database that was sent (%d bytes)", len(got), len(db))
	}
}

// onlyFabric returns a Config that lists a single fabric.
func onlyFabric(t testing.TB, name string) (c Config) {
	if name == mesh.FabricShm {
		c = withShm(t)
	}
	c.Network.Fabrics = []string{name}
	return c
}

func TestSnapshotArrivesOverEveryFabric(t *testing.T) {
	t.Parallel()

	for _, route := range hostFabrics {
		t.Run(route, func(t *testing.T) {
			o := nodeOptions{config: onlyFabric(t, route)}
			o.config.SnapshotWindow = minSnapshotWindow
			nodes := startNodes(t, o, o)
			onRoute(t, route, nodes...)
			for i, size := range []int{0, 1, snapshot.Chunk, snapshot.Chunk + 1, 3 << 20, 3<<20 + 7} {
				db, index := randomDB(size), uint64(i+1)
				wantEnd(t, sendSnap(nodes[0], 2, index, bytes.NewReader(db), size), true)
				wantSaved(t, nodes[1], index, db)
				nodes[1].raft.wait(t, "raft has the snapshot", func() bool {
					return nodes[1].raft.has(func(m *raftpb.Message) bool { return m.GetSnapshot().GetMetadata().GetIndex() == index })
				})
			}
			nodes[0].raft.wait(t, "all transfers are reported as finished", func() bool {
				s := nodes[0].raft.snapshots[2]
				return len(s) == 6 && !slices.Contains(s, raft.SnapshotFailure)
			})
		})
	}
}

// A program with a small state can embed the whole snapshot in the message.
func TestEmbeddedSnapshotArrives(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		nodes[0].tr.Send([]*raftpb.Message{snapMsg(1, 2, 9)})
		nodes[1].raft.wait(t, "raft has the snapshot", func() bool {
			return nodes[1].raft.has(func(m *raftpb.Message) bool { return m.GetSnapshot().GetMetadata().GetIndex() == 9 })
		})
		nodes[0].raft.wait(t, "the transfer is reported as finished", func() bool {
			return slices.Equal(nodes[0].raft.snapshots[2], []raft.SnapshotStatus{raft.SnapshotFinish})
		})
	})
}

// A failure at either end of a transfer is reported to the sender.
func TestSnapshotFailuresReachSender(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]

		// The receiver's raft rejects the snapshot.
		b.raft.update(func() { b.raft.process = func(context.Context, *raftpb.Message) error { return errRefusedByTest } })
		wantEnd(t, sendSnap(a, 2, 1, strings.NewReader("db"), 2), false)
		a.raft.wait(t, "the failure is reported", func() bool { return slices.Contains(a.raft.snapshots[2], raft.SnapshotFailure) })
		b.raft.update(func() { b.raft.process = nil })

		// The receiver's disk fails.
		os.RemoveAll(b.snapDir)
		wantEnd(t, sendSnap(a, 2, 2, strings.NewReader("db"), 2), false)
		if err := os.MkdirAll(b.snapDir, 0o700); err != nil {
			t.Fatal(err)
		}

		// The sender's source fails.
		wantEnd(t, sendSnap(a, 2, 3, io.MultiReader(strings.NewReader("d"), failingReader{}), 1<<20), false)
		if left, _ := os.ReadDir(b.snapDir); len(left) > 0 {
			poll.Until(t, "the receiver removes the partial file", func() bool {
				left, _ := os.ReadDir(b.snapDir)
				return len(left) == 0
			})
		}

		// The receiver is not a peer.
		wantEnd(t, sendSnap(a, 99, 4, strings.NewReader("db"), 2), false)
	})
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("injected read error") }

// loseSnapshot simulates the loss of a snapshot frame to member 2 on the given fabric.
func loseSnapshot(n *node, by *network.Fabric) {
	n.dv.snapshots.settled(by, &fabric.Resolution{To: 2, Ticket: 1, Err: fabric.ErrLost})
}

// bulkFrames returns the number of frames that a fabric has sent in the bulk lane.
func bulkFrames(r *network.Fabric) (frames uint64) {
	for _, l := range r.Port.(fabric.StatsReporter).Stats(nil) {
		frames += l.Lane[fabric.LaneBulk].Sent
	}
	return frames
}

// rejectControlStreams rejects incoming control streams, so that the member cannot send frames to its peers.
func rejectControlStreams(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == network.Path {
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// A member that can receive frames but cannot send them gets its snapshot over rafthttp.
func TestSnapshotUsesRafthttpOnOneWayLink(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		config := Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}, DisableRelays: true}, SnapshotStallTimeout: time.Hour}
		nodes := startNodes(t, nodeOptions{config: config}, nodeOptions{config: config, wrap: rejectControlStreams})
		a, b := nodes[0], nodes[1]
		poll.Until(t, "frames flow in one direction only", func() bool {
			return a.dv.peer(2).routeName() == mesh.FabricStream && b.dv.peer(1).routeName() == metrics.Rafthttp
		})
		poll.Until(t, "rafthttp is connected", func() bool { return !a.tr.ActiveSince(2).IsZero() })
		db := randomDB(1 << 20)
		wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(db), len(db)), true)
		wantSaved(t, b, 1, db)

		if (snapshotPeer{b.dv.peer(1), &b.dv.driver}).CanReply() {
			t.Error("CanReply() = true for a receiver that cannot respond")
		}
	})
}

// After a receiver fails to respond to a snapshot, the next snapshot uses rafthttp, and later ones
// use frames again.
func TestUnansweredSnapshotMakesOnlyTheNextOneUseRafthttp(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{config: Config{SnapshotStallTimeout: 6 * time.Second}}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		p := a.dv.peer(2)
		b.dv.peer(1).links.Pause(true) // b drops all incoming frames.
		wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(randomDB(100)), 100), false)
		b.dv.peer(1).links.Pause(false)
		for i, want := range []bool{false, true, true} {
			if got := p.canSendSnapshotFrames(); got != want {
				t.Errorf("snapshot %d after the failure: uses frames = %v, want %v", i+1, got, want)
			}
		}
		wantEnd(t, sendSnap(a, 2, 2, bytes.NewReader(randomDB(100)), 100), true)
	})
}

// stuckSource is a reader that blocks until it is closed.
type stuckSource struct {
	asked  chan struct{} // signaled when Read is called
	closed chan struct{}
	once   sync.Once
}

func (s *stuckSource) Read([]byte) (int, error) {
	s.asked <- struct{}{}
	<-s.closed
	return 0, io.ErrClosedPipe
}
func (s *stuckSource) Close() error { s.once.Do(func() { close(s.closed) }); return nil }

// A transfer whose source blocks must end after SnapshotStallTimeout, or when the peer is removed.
func TestSnapshotWithBlockedSourceFails(t *testing.T) {
	for name, stall := range map[string]time.Duration{"stall": 300 * time.Millisecond, "stop": time.Hour} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{config: Config{SnapshotStallTimeout: stall}}, nodeOptions{})
			onRoute(t, mesh.FabricStream, nodes...)
			a := nodes[0]
			m := snap.NewMessage(snapMsg(1, 2, 1), nil, 100)
			source := &stuckSource{asked: make(chan struct{}, 1), closed: make(chan struct{})}
			// Use the source directly, without the byte-counting wrapper that snap.NewMessage adds.
			m.ReadCloser = source
			a.tr.SendSnapshot(m)
			select {
			case <-source.asked: // The transfer is now blocked.
			case <-time.After(poll.Timeout):
				t.Fatal("the snapshot did not begin")
			}
			if name == "stop" {
				a.tr.RemovePeer(2)
			}
			wantEnd(t, m.CloseNotify(), false)
		})
	}
}

// When messages use udp, snapshots use the stream fabric. They use udp only if the stream is not
// listed, is down, or has lost snapshot frames.
func TestSnapshotsPreferTCPStreamOverUDP(t *testing.T) {
	t.Parallel()

	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	onRoute(t, mesh.FabricUDP, nodes...)
	a := nodes[0]
	p, stream := a.dv.peer(2), a.dv.ports.stream()
	poll.Until(t, "the stream is up", func() bool { return a.dv.isUp(p.id, stream.Index) })
	db := randomDB(3*snapshot.Chunk + 1)
	wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(db), len(db)), true)
	wantSaved(t, nodes[1], 1, db)
	if udp := a.dv.ports.list[0]; bulkFrames(udp) != 0 || bulkFrames(stream) < 5 {
		t.Errorf("%d snapshot frames were sent over %s and %d over the stream, want 0 and at least 5",
			bulkFrames(udp), udp.Name, bulkFrames(stream))
	}
	onRoute(t, mesh.FabricUDP, nodes...)
	want := func(what, name string) {
		t.Helper()
		if r := (snapshotPeer{p, &a.dv.driver}).port(fabric.LaneBulk, 1000); r == nil || r.Name != name {
			t.Errorf("%s: snapshot port = %v, want %s", what, r, name)
		}
	}
	want("all links up", mesh.FabricStream)
	link := func(up bool) {
		a.dv.driver.input(func(m *engine.Engine, now endpoint.Instant) { m.Link(now, p.member, stream.Index, up) })
	}
	link(false)
	want("stream down", mesh.FabricUDP)
	link(true)
	loseSnapshot(a, a.dv.ports.list[0])
	want("udp has lost frames", mesh.FabricStream)
	loseSnapshot(a, stream)
	want("the stream has lost frames", mesh.FabricUDP)

	for _, lane := range []fabric.Lane{fabric.LaneControl, fabric.LaneBulk} {
		f := fabric.Outgoing{Prefix: [][]byte{{0}}, Lane: lane}
		if err := (snapshotPeer{p, &a.dv.driver}).Send(f); err != nil {
			t.Errorf("lane %v: %v", lane, err)
		}
		a.dv.CutPeer(2)
		if err := (snapshotPeer{p, &a.dv.driver}).Send(f); !errors.Is(err, fabric.ErrLinkDown) {
			t.Errorf("lane %v: Send() after CutPeer = %v, want ErrLinkDown", lane, err)
		}
		a.dv.MendPeer(2)
	}

	o := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricUDP}}}}
	nodes = startNodes(t, o, o)
	onRoute(t, mesh.FabricUDP, nodes...)
	a = nodes[0]
	p = a.dv.peer(2)
	poll.Until(t, "the stream is up", func() bool { return nodes[0].dv.isUp(p.id, nodes[0].dv.ports.stream().Index) })
	want("streams are not listed", mesh.FabricUDP)
}
