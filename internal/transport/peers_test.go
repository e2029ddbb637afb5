package transport

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// A program built on raft.RawNode may guard raft, its configuration and the transport's peers with
// one lock. As with rafthttp, it must be able to remove a peer while a proposal from that peer is
// waiting for the lock.
func TestRemovePeerDoesNotWaitForProcess(t *testing.T) {
	for name, stock := range map[string]bool{"rafthttp": true, "raftdv": false} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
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
	peertest.Virtual(t, func(t *testing.T) {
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
		peertest.RunVirtual(t, name, func(t *testing.T) {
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

// etcd calls RemoveAllPeers and AddPeer after it has applied a snapshot.
func TestSnapshotKeepsTheConnectionsOfUnchangedPeers(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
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

		for from, to := range map[*node]*node{a: unchanged, unchanged: a} {
			from.tr.Send([]*raftpb.Message{proposalMsg(from, to, "prompt")})
			time.Sleep(10 * time.Millisecond)
			if n := to.proposed()["prompt"]; n != 1 {
				t.Errorf("member %s has received the proposal %d times, want once", to.id, n)
			}
		}
		if links := a.dv.peer(moved).links; links.URLs()[0] != newURL || links.Dialed() {
			t.Error("the member that has moved is still reached at its former URL")
		}
		if a.dv.peer(removed) != nil {
			t.Error("the removed member is still a peer")
		}
	})
}
