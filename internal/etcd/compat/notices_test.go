package compat

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestOnlyARemovedMemberStopsWhileNoNewConnectionIsPossible(t *testing.T) {
	for name, removed := range map[string]bool{"removed": true, "disconnected": false} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{}, nodeOptions{})
			a := nodes[0]
			b := nodes[1]
			time.Sleep(2 * settleTime)
			a.listener.Close()
			b.listener.Close()

			if removed {
				a.raft.remove(b.id)
			}
			a.tr.RemovePeer(b.id)
			time.Sleep(time.Second)
			if stops := len(b.errorC) > 0; stops != removed {
				t.Errorf("the member was told to stop: %v, want %v", stops, removed)
			}
		})
	}
}

func TestRemovalNoticeExpires(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		a := nodes[0]
		b := nodes[1]
		time.Sleep(2 * settleTime)

		a.link(b.id).peer.Notify(removedNotice, removalTimeout)
		time.Sleep(removalMemory)
		a.srv.Close()
		a.stop()

		time.Sleep(settleTime)
		if len(b.errorC) > 0 {
			t.Errorf("the member was told to stop: %v", <-b.errorC)
		}
	})
}
