package udp

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// rowBlocker is a handler that blocks in Row for one member.
type rowBlocker struct {
	*recorder
	of      fabric.MemberID
	gate    chan struct{}
	release func() // unblocks Row
}

func (h *rowBlocker) Row(from fabric.MemberID, row fabric.Row) {
	h.recorder.Row(from, row)
	if from == h.of {
		<-h.gate
	}
}

func TestHandlerBlockedOnStateUpdateDoesNotStallOtherPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := blockInRow(t, time.Millisecond)
		h.await(t, "the frame of the other peer", func() bool { return h.byPeer[3] == 1 })
	})
}

// This is the negative control of TestHandlerBlockedOnStateUpdateDoesNotStallOtherPeers. If the blocked
// reader goroutine is never replaced, frames from other peers must not be delivered.
func TestHandlerBlockedOnStateUpdateStallsOtherPeersIfWatchdogIsDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := blockInRow(t, time.Hour)
		time.Sleep(time.Second) // Allow time for a wrong delivery.
		h.mu.Lock()
		served := h.byPeer[3]
		h.mu.Unlock()
		if served > 0 {
			t.Error("negative control: a frame was delivered although the reader was not replaced")
		}
		h.release()
		h.await(t, "the frame of the other peer", func() bool { return h.byPeer[3] == 1 })
	})
}

// blockInRow starts a port whose handler blocks on a row from member 2, and then makes member 3
// send a frame.
func blockInRow(t *testing.T, after time.Duration) *rowBlocker {
	h := &rowBlocker{recorder: newRecorder(), of: 2, gate: make(chan struct{})}
	h.release = sync.OnceFunc(func() { close(h.gate) })
	network := newMemoryNet()
	center := mustPort(t, Config{Self: 1, Listen: "127.0.0.1:0", stuckAfter: after}, h, network)
	t.Cleanup(func() {
		h.release()
		center.Close()
	})
	ports := map[fabric.MemberID]*Port{}
	for _, id := range []fabric.MemberID{2, 3} {
		r := newRecorder()
		ports[id] = mustPort(t, Config{Self: id, Listen: "127.0.0.1:0"}, r, network)
		t.Cleanup(func() { ports[id].Close() })
		at, there := testKeys(1, id, 1, 1, 0)
		at.Addr, there.Addr = ports[id].LocalAddr(), center.LocalAddr()
		if err := errors.Join(center.Connect(id, at), ports[id].Connect(1, there)); err != nil {
			t.Fatal(err)
		}
		r.await(t, "up", r.isUp)
	}
	time.Sleep(time.Second) // Let the calls of Link finish, so that the reader delivers the row.
	if err := ports[2].Publish(fabric.Row{Owner: 2, Incarnation: 1, Version: 1}, []fabric.MemberID{1}); err != nil {
		t.Fatal(err)
	}
	h.await(t, "the row", func() bool { return len(h.rows) == 1 })
	if err := ports[3].Send([]fabric.Outgoing{frameTo(1, fabric.LaneAppend, "hello", 1)}); err != nil {
		t.Fatal(err)
	}
	return h
}
