package raftdv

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
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
	"github.com/raftdv/dv/raftdv/internal/metrics"
	"github.com/raftdv/dv/raftdv/internal/snapshot"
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

// sendSnap sends a database as etcd does and returns how it ended.
func sendSnap(n *node, to, index uint64, db io.Reader, size int) <-chan bool {
	m := snap.NewMessage(snapMsg(uint64(n.id), to, index), nil, int64(size))
	m.ReadCloser = io.NopCloser(db) // without etcd's counter, which must not be closed while it is read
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
	case <-time.After(2 * patience):
		t.Fatal("the transfer did not end")
	}
}

// wantSaved checks the file that the receiver's snapshotter made.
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
		t.Fatalf("saved %d bytes, which are not the %d that were sent", len(got), len(db))
	}
}

// onlyFabric is a configuration with one fabric.
func onlyFabric(t testing.TB, name string) (c Config) {
	if name == FabricShm {
		c = withShm(t)
	}
	c.Fabrics = []string{name}
	return c
}

func TestSnapshotArrives(t *testing.T) {
	for _, route := range DefaultFabrics("/") {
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
			nodes[0].raft.wait(t, "the ends are reported", func() bool {
				s := nodes[0].raft.snapshots[2]
				return len(s) == 6 && !slices.Contains(s, raft.SnapshotFailure)
			})
		})
	}
}

// A program whose state fits a message sends the snapshot as one.
func TestSnapshotInMessage(t *testing.T) {
	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	onRoute(t, FabricUDP, nodes...)
	nodes[0].tr.Send([]*raftpb.Message{snapMsg(1, 2, 9)})
	nodes[1].raft.wait(t, "raft has the snapshot", func() bool {
		return nodes[1].raft.has(func(m *raftpb.Message) bool { return m.GetSnapshot().GetMetadata().GetIndex() == 9 })
	})
	nodes[0].raft.wait(t, "the end is reported", func() bool {
		return slices.Equal(nodes[0].raft.snapshots[2], []raft.SnapshotStatus{raft.SnapshotFinish})
	})
}

// What the receiver says against a snapshot reaches the sender's raft.
func TestSnapshotFails(t *testing.T) {
	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	onRoute(t, FabricUDP, nodes...)
	a, b := nodes[0], nodes[1]
	t.Run("receiver's raft", func(t *testing.T) {
		b.raft.update(func() { b.raft.process = func(context.Context, *raftpb.Message) error { return errRefusedByTest } })
		defer b.raft.update(func() { b.raft.process = nil })
		wantEnd(t, sendSnap(a, 2, 1, strings.NewReader("db"), 2), false)
		a.raft.wait(t, "failure is reported", func() bool { return slices.Contains(a.raft.snapshots[2], raft.SnapshotFailure) })
	})
	t.Run("receiver's disk", func(t *testing.T) {
		os.RemoveAll(b.snapDir)
		wantEnd(t, sendSnap(a, 2, 2, strings.NewReader("db"), 2), false)
		if err := os.MkdirAll(b.snapDir, 0o700); err != nil {
			t.Fatal(err)
		}
	})
	t.Run("sender's source", func(t *testing.T) {
		wantEnd(t, sendSnap(a, 2, 3, io.MultiReader(strings.NewReader("d"), failingReader{}), 1<<20), false)
		if left, _ := os.ReadDir(b.snapDir); len(left) > 0 {
			eventually(t, "the receiver drops what it has", func() bool {
				left, _ := os.ReadDir(b.snapDir)
				return len(left) == 0
			})
		}
	})
	wantEnd(t, sendSnap(a, 99, 4, strings.NewReader("db"), 2), false)
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("disk on fire") }

// slowReader lets a test act while a snapshot is under way.
type slowReader struct {
	io.Reader
	at     int
	action func()
	read   int
}

func (s *slowReader) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	s.read += n
	if s.action != nil && s.read >= s.at {
		s.action()
		s.action = nil
	}
	return n, err
}

// A snapshot goes on after its connections were cut in the middle, and after
// the route changed.
func TestSnapshotResumes(t *testing.T) {
	for _, route := range DefaultFabrics("/") {
		t.Run(route, func(t *testing.T) {
			o := nodeOptions{config: onlyFabric(t, route)}
			o.config.SnapshotWindow = minSnapshotWindow
			nodes := startNodes(t, o, o)
			onRoute(t, route, nodes...)
			a, b := nodes[0], nodes[1]
			db := randomDB(4 << 20)
			cut := func() { a.conns.cut(); b.conns.cut() } // udp and shm follow
			end := sendSnap(a, 2, 1, &slowReader{Reader: bytes.NewReader(db), at: 1 << 20, action: cut}, len(db))
			wantEnd(t, end, true)
			wantSaved(t, b, 1, db)
		})
	}
	t.Run("path changes", func(t *testing.T) {
		o := nodeOptions{config: Config{SnapshotWindow: minSnapshotWindow}}
		nodes := startNodes(t, o, o)
		onRoute(t, FabricUDP, nodes...)
		a, b := nodes[0], nodes[1]
		loseSnapshot(a, a.dv.stream()) // so that it begins by udp
		db := randomDB(4 << 20)
		var udp uint64
		end := sendSnap(a, 2, 1, &slowReader{Reader: bytes.NewReader(db), at: 1 << 20, action: func() {
			udp = bulkFrames(a.dv.ports[0])
			a.dv.ports[0].session.Disconnect(2)
		}}, len(db))
		wantEnd(t, end, true)
		wantSaved(t, b, 1, db)
		if stream := bulkFrames(a.dv.stream()); udp == 0 || stream == 0 {
			t.Errorf("%d frames went by udp, %d by the stream: want some by each", udp, stream)
		}
	})
}

// loseSnapshot has a fabric lose a frame of a snapshot to member 2.
func loseSnapshot(n *node, by *fabricPort) {
	(&receiver{t: n.dv, port: by}).snapshotSettled(&fabric.Resolution{To: 2, Ticket: 1, Err: fabric.ErrLost})
}

// bulkFrames counts what a fabric took for its only peer.
func bulkFrames(r *fabricPort) (frames uint64) {
	for _, l := range r.port.(fabric.StatsReporter).Stats(nil) {
		frames += l.Lane[fabric.LaneBulk].Sent
	}
	return frames
}

// deafTo keeps a member from being dialled: what it says by frames arrives nowhere.
func deafTo(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == bootstrap.Path {
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// A member whose answers cannot arrive gets its snapshot by rafthttp. Frames reach it
// all the same.
func TestSnapshotOneWay(t *testing.T) {
	config := Config{Fabrics: []string{FabricStream}, SnapshotStallTimeout: time.Hour, NoRelays: true}
	nodes := startNodes(t, nodeOptions{config: config}, nodeOptions{config: config, wrap: deafTo})
	a, b := nodes[0], nodes[1]
	eventually(t, "frames go one way", func() bool {
		return a.dv.peer(2).routeName() == FabricStream && b.dv.peer(1).routeName() == metrics.Rafthttp
	})
	eventually(t, "rafthttp goes", func() bool { return !a.tr.ActiveSince(2).IsZero() })
	db := randomDB(1 << 20)
	wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(db), len(db)), true)
	wantSaved(t, b, 1, db)

	if (snapshotPeer{b.dv.peer(1)}).Answerable() {
		t.Error("the receiver takes snapshots that it cannot answer")
	}
}

// A receiver that never answered is sent the next snapshot by rafthttp, and the
// one after that by frames again.
func TestSnapshotUnanswered(t *testing.T) {
	nodes := startNodes(t, nodeOptions{config: Config{SnapshotStallTimeout: 6 * time.Second}}, nodeOptions{})
	onRoute(t, FabricUDP, nodes...)
	a, b := nodes[0], nodes[1]
	p := a.dv.peer(2)
	b.dv.peer(1).paused.Store(true) // it drops what comes
	wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(randomDB(100)), 100), false)
	b.dv.peer(1).paused.Store(false)
	for i, want := range []bool{false, true, true} {
		if got := p.takesSnapshots(); got != want {
			t.Errorf("%d snapshots later: by frames %v, want %v", i+1, got, want)
		}
	}
	wantEnd(t, sendSnap(a, 2, 2, bytes.NewReader(randomDB(100)), 100), true)
}

// stuckSource gives nothing until it is closed.
type stuckSource struct {
	asked  chan struct{} // holds one
	closed chan struct{}
	once   sync.Once
}

func (s *stuckSource) Read([]byte) (int, error) {
	s.asked <- struct{}{}
	<-s.closed
	return 0, io.ErrClosedPipe
}
func (s *stuckSource) Close() error { s.once.Do(func() { close(s.closed) }); return nil }

// A database that gives nothing holds up neither raft nor the transport's end.
func TestSnapshotSourceStuck(t *testing.T) {
	for name, stall := range map[string]time.Duration{"stall": 300 * time.Millisecond, "stop": time.Hour} {
		t.Run(name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{config: Config{SnapshotStallTimeout: stall}}, nodeOptions{})
			onRoute(t, FabricUDP, nodes...)
			a := nodes[0]
			m := snap.NewMessage(snapMsg(1, 2, 1), nil, 100)
			source := &stuckSource{asked: make(chan struct{}, 1), closed: make(chan struct{})}
			m.ReadCloser = source // without etcd's counter around it
			a.tr.SendSnapshot(m)
			select {
			case <-source.asked: // the receiver waits
			case <-time.After(patience):
				t.Fatal("the snapshot did not begin")
			}
			if name == "stop" {
				a.tr.RemovePeer(2)
			}
			wantEnd(t, m.CloseNotify(), false)
		})
	}
}

// Where messages go by datagrams, snapshots go by streams; by datagrams where those are
// not listed, not up, or have lost some of one.
func TestSnapshotRoad(t *testing.T) {
	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	onRoute(t, FabricUDP, nodes...)
	a := nodes[0]
	p, stream := a.dv.peer(2), a.dv.stream()
	eventually(t, "the stream is up", func() bool { return p.isUp(stream.index) })
	db := randomDB(3*snapshot.Chunk + 1)
	wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(db), len(db)), true)
	wantSaved(t, nodes[1], 1, db)
	if udp := a.dv.ports[p.route.Load()]; udp.name != FabricUDP || bulkFrames(udp) != 0 || bulkFrames(stream) < 5 {
		t.Errorf("%d frames of a snapshot went by %s, %d by the stream; want 0 and 5 or more", bulkFrames(udp), udp.name, bulkFrames(stream))
	}
	want := func(what, name string) {
		t.Helper()
		if r := (snapshotPeer{p}).port(fabric.LaneBulk, 1000); r == nil || r.name != name {
			t.Errorf("%s: a snapshot goes by %v, want %s", what, r, name)
		}
	}
	want("all is well", FabricStream)
	link := func(up bool) {
		a.dv.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Link(now, p.member, stream.index, up) })
	}
	link(false)
	want("there is none", FabricUDP)
	link(true)
	loseSnapshot(a, a.dv.ports[0])
	want("udp has lost frames", FabricStream)
	loseSnapshot(a, stream)
	want("the stream has lost frames", FabricUDP)

	for _, lane := range []fabric.Lane{fabric.LaneControl, fabric.LaneBulk} {
		f := fabric.Outgoing{Patch: [][]byte{{0}}, Lane: lane}
		if err := (snapshotPeer{p}).Send(f); err != nil {
			t.Errorf("lane %v: %v", lane, err)
		}
		a.dv.CutPeer(2)
		if err := (snapshotPeer{p}).Send(f); !errors.Is(err, fabric.ErrLinkDown) {
			t.Errorf("lane %v: %v for a frame to a peer that is cut off", lane, err)
		}
		a.dv.MendPeer(2)
	}

	o := nodeOptions{config: Config{Fabrics: []string{FabricUDP}}}
	nodes = startNodes(t, o, o)
	onRoute(t, FabricUDP, nodes...)
	p = nodes[0].dv.peer(2)
	eventually(t, "the stream is up", func() bool { return p.isUp(nodes[0].dv.stream().index) })
	want("streams are not listed", FabricUDP)
}
