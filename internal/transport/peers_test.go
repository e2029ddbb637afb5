package transport

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/network"
)

// A program built on raft.RawNode may guard raft, its configuration and the transport's peers with
// one lock. As with rafthttp, it must be able to remove a peer while a proposal from that peer is
// waiting for the lock.
func TestRemovePeerDoesNotWaitForProcess(t *testing.T) {
	for name, stock := range map[string]bool{"rafthttp": true, "raftdv": false} {
		runVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{stock: stock}, nodeOptions{stock: stock})
			a, b := nodes[0], nodes[1]
			poll.Until(t, "both members are active", func() bool {
				return a.tr.ActivePeers() == 1 && b.tr.ActivePeers() == 1
			})
			if !stock {
				// Wait for the connection, because messages that rafthttp posts during the
				// handshake may be rejected.
				onRoute(t, mesh.FabricStream, nodes...)
			}
			unlocked := make(chan struct{}) // A mutex would stop the virtual clock.
			waits := make(chan struct{}, 1)
			b.raft.update(func() {
				b.raft.process = func(_ context.Context, m *raftpb.Message) error {
					if m.GetType() == raftpb.MsgProp {
						waits <- struct{}{}
						<-unlocked
					}
					return nil
				}
			})
			a.tr.Send([]*raftpb.Message{
				{Type: raftpb.MsgProp.Enum(), From: new(uint64(1)), To: new(uint64(2)), Entries: []*raftpb.Entry{{Data: []byte("x")}}},
			})
			<-waits
			done := make(chan struct{})
			// Remove the peer while its proposal is blocked, as a program does that applies a
			// configuration change under its lock.
			go func() { b.tr.RemovePeer(1); close(done) }()
			select {
			case <-done:
			case <-time.After(3 * time.Second):
				t.Error("deadlock: RemovePeer waits for Process, which waits for the caller's lock")
			}
			close(unlocked)
			<-done
		})
	}
}

// RemovePeer must not wait for a ReportUnreachable call that is blocked on the caller's lock.
func TestRemovePeerDoesNotWaitForReportUnreachable(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{config: Config{RequireFabric: true}})
		t.Cleanup(n.stop)
		r := &lockedRaft{recorder: n.raft, entered: make(chan struct{}, 1), unlocked: make(chan struct{})}
		n.dv.raft = r // Replacing the field is safe, because the transport has not used it yet.
		n.tr.AddPeer(2, []string{"http://127.0.0.1:1"})
		n.tr.Send([]*raftpb.Message{beatMsg(1, 2, 1)})
		<-r.entered
		done := make(chan struct{})
		go func() { n.tr.RemovePeer(2); close(done) }()
		select {
		case <-done:
		case <-time.After(3 * time.Second):
			t.Error("deadlock: RemovePeer waits for ReportUnreachable, which waits for the caller's lock")
		}
		close(r.unlocked)
		<-done
	})
}

type lockedRaft struct {
	*recorder
	unlocked chan struct{}
	entered  chan struct{}
}

func (r *lockedRaft) ReportUnreachable(uint64) {
	select {
	case r.entered <- struct{}{}:
	default:
	}
	<-r.unlocked
}

// A leader that joined while a member was down must be able to reach that member, which learns of
// the leader only from its messages.
func TestLeaderReachesMemberThatDoesNotKnowIt(t *testing.T) {
	for name, o := range map[string]nodeOptions{"rafthttp": {stock: true}, "auto": {}, "require": {config: Config{RequireFabric: true}}} {
		runVirtual(t, name, func(t *testing.T) {
			nodes := startUnconnected(t, o, o)
			leader, away := nodes[0], nodes[1]
			leader.tr.AddPeer(2, []string{away.url})
			poll.Until(t, "a message arrives", func() bool {
				leader.tr.Send([]*raftpb.Message{appendMsg(1, 2, 7, "add member 1")})
				away.raft.mu.Lock()
				defer away.raft.mu.Unlock()
				return len(away.raft.got) > 0
			})
		})
	}
}

// With RequireFabric, rafthttp is used only while the peer does not know this member. Afterwards
// its streams must no longer be dialed, because the peer would answer each dial with 404 and log a
// warning.
func TestRafthttpFallbackStopsOncePeerLearnsOfThisMember(t *testing.T) {
	for name, meet := range map[string]func(t *testing.T, a, b *node){
		"b learns of a": func(t *testing.T, a, b *node) {
			a.tr.AddPeer(b.id, []string{b.url})
			poll.Until(t, "a sees that b does not know it", func() bool {
				return a.dv.peer(b.id).rafthttp.unknownToPeer.Load()
			})
			b.tr.AddPeer(a.id, []string{a.url}) // as when b applies the configuration change
		},
		"b removes a and adds it again": func(t *testing.T, a, b *node) {
			a.tr.AddPeer(b.id, []string{b.url})
			b.tr.AddPeer(a.id, []string{a.url})
			onRoute(t, mesh.FabricStream, a, b)
			b.dv.RemovePeer(a.id)
			time.Sleep(5 * time.Millisecond)
			b.tr.AddPeer(a.id, []string{a.url})
		},
	} {
		runVirtual(t, name, func(t *testing.T) {
			var dials atomic.Int64
			o := nodeOptions{config: Config{RequireFabric: true}, wrap: func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if strings.HasPrefix(r.URL.Path, "/raft/stream") {
						dials.Add(1)
					}
					h.ServeHTTP(w, r)
				})
			}}
			nodes := startUnconnected(t, o, o)
			meet(t, nodes[0], nodes[1])
			time.Sleep(settleTime + 500*time.Millisecond)
			onRoute(t, mesh.FabricStream, nodes...)
			before := dials.Load()
			time.Sleep(2 * time.Second)
			if n := dials.Load() - before; n > 0 {
				t.Errorf("rafthttp streams were dialed %d times in 2s although both members use %s", n, mesh.FabricStream)
			}
		})
	}
}

// With RequireFabric, a peer that does not know this member may restart as stock etcd or with an
// incompatible release. The temporary use of rafthttp must end then.
func TestRequireFabricStopsRafthttpToIncompatiblePeer(t *testing.T) {
	for name, answer := range map[string]http.HandlerFunc{
		"stock": http.NotFound,
		"incompatible": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Dv-Wire", "98-99")
			// Package bootstrap sends this response for an incompatible version.
			http.Error(w, "no wire version in common", http.StatusPreconditionFailed)
		},
	} {
		runVirtual(t, name, func(t *testing.T) {
			var foreign atomic.Bool
			o := nodeOptions{config: Config{RequireFabric: true}, wrap: func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if foreign.Load() && r.URL.Path == network.Path {
						answer(w, r)
						return
					}
					h.ServeHTTP(w, r)
				})
			}}
			nodes := startUnconnected(t, o, o)
			a, b := nodes[0], nodes[1]
			a.tr.AddPeer(b.id, []string{b.url})
			poll.Until(t, "a sees that b does not know it", func() bool {
				return a.dv.peer(b.id).rafthttp.unknownToPeer.Load()
			})
			foreign.Store(true)
			poll.Until(t, "a stops using rafthttp", func() bool {
				return !a.dv.peer(b.id).rafthttp.unknownToPeer.Load()
			})
		})
	}
}

// The rafthttp fallback must work when ServerStats and LeaderStats are nil.
func TestServerAndLeaderStatsMayBeNil(t *testing.T) {
	tr, _ := WithRafthttp(&rafthttp.Transport{
		ID:        1,
		URLs:      types.MustNewURLs([]string{"http://127.0.0.1:1"}),
		ClusterID: 1,
		Raft:      newRecorder(),
		ErrorC:    make(chan error, 1),
	}, Config{})
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	defer tr.Stop()
	tr.AddPeer(2, []string{"http://127.0.0.1:1"})
	tr.Send([]*raftpb.Message{{Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(2))}})
}

// etcd calls RemoveAllPeers and AddPeer after it has applied a snapshot.
func TestSnapshotKeepsTheConnectionsOfUnchangedPeers(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := startNodes(t, make([]nodeOptions, 4)...)
		onRoute(t, mesh.FabricStream, nodes...)
		time.Sleep(2 * settleTime)
		for _, n := range nodes {
			n.listener.Close()
		}

		const moved, removed = 3, 4
		const newURL = "http://127.0.0.1:1"
		a := nodes[0]
		unchanged := nodes[1]
		a.raft.update(func() { a.raft.removed[removed] = true })
		a.tr.RemoveAllPeers()
		a.tr.AddPeer(unchanged.id, []string{unchanged.url})
		a.tr.AddPeer(moved, []string{newURL})

		expectPromptDelivery(t, a, unchanged)
		expectPromptDelivery(t, unchanged, a)
		if links := a.dv.peer(moved).links; links.URLs()[0] != newURL || links.Dialed() {
			t.Error("the member that has moved is still reached at its former URL")
		}
		if a.dv.peer(removed) != nil {
			t.Error("the removed member is still a peer")
		}
	})
}

func TestOnlyARemovedMemberStopsWhileNoNewConnectionIsPossible(t *testing.T) {
	for name, removed := range map[string]bool{"removed": true, "disconnected": false} {
		runVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{}, nodeOptions{})
			a := nodes[0]
			b := nodes[1]
			time.Sleep(2 * settleTime)
			a.listener.Close()
			b.listener.Close()

			a.raft.update(func() { a.raft.removed[uint64(b.id)] = removed })
			a.tr.RemovePeer(b.id)
			time.Sleep(time.Second)
			if stops := len(b.errorC) > 0; stops != removed {
				t.Errorf("the member was told to stop: %v, want %v", stops, removed)
			}
		})
	}
}

func TestRemovalNoticeExpires(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		a := nodes[0]
		b := nodes[1]
		time.Sleep(2 * settleTime)

		a.dv.peer(b.id).notify(removedNotice, removalTimeout)
		time.Sleep(removalMemory)
		a.srv.Close()
		a.stop()

		time.Sleep(settleTime)
		if len(b.errorC) > 0 {
			t.Errorf("the member was told to stop: %v", <-b.errorC)
		}
	})
}
