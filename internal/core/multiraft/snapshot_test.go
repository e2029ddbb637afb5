package multiraft

import (
	"errors"
	"io"
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
)

// transfer carries out a transfer of a host.
func (c *cluster) transfer(from fabric.MemberID, t *Transfer) {
	c.t.Helper()
	snap, err := t.Storage.Snapshot()
	m := c.hosts[from].SnapshotOpened(c.now, t, snap.GetMetadata(), err)
	if m == nil {
		c.t.Fatalf("the snapshot of group %d is not to be sent", t.Group)
	}

	c.must(c.hosts[t.To].ReceiveSnapshot(c.now, from, t.Group, m))
	c.must(c.hosts[t.To].stores[t.Group].ApplySnapshot(m.Snapshot))
	c.hosts[from].SnapshotSent(c.now, t, 0, true)
}

// newLaggingCluster returns a cluster in which host 1 leads all groups, and the others need snapshots.
func newLaggingCluster(t *testing.T, groups ID) *cluster {
	c := newCluster(t, 0)
	for g := range groups {
		c.add(1, g+1, storeAt(5, 1, 2, 3))
		c.add(2, g+1, newStore())
		c.add(3, g+1, newStore())
	}
	c.run(time.Second)
	return c
}

func TestSnapshotsAreLimitedForEachReceiver(t *testing.T) {
	const groups = 10
	c := newLaggingCluster(t, groups)
	h := c.hosts[1]

	// The transfers to host 2 never end.
	started := map[fabric.MemberID]int{}
	for range groups {
		for _, transfer := range h.Snapshots() {
			started[transfer.To]++
			if transfer.To == 3 {
				c.transfer(1, transfer)
			}
		}
		c.run(0)
	}

	if started[2] != h.cfg.MaxSnapshots || started[3] != groups {
		t.Errorf("the transfers started are %v, want %d to host 2 and %d to host 3",
			started, h.cfg.MaxSnapshots, groups)
	}
}

func TestWaitingSnapshotsAreSentAfterReceiverWasRemovedAndAdded(t *testing.T) {
	c := newLaggingCluster(t, 1)
	h := c.hosts[1]
	h.RemovePeer(c.now, 3)
	h.AddPeer(c.now, 3)
	c.run(2 * time.Second)

	if got := len(h.Snapshots()); got != 2 {
		t.Errorf("%d transfers were started, want one to each follower", got)
	}
}

func TestSnapshotIsNotSentByReplicaThatNoLongerLeads(t *testing.T) {
	c := newLaggingCluster(t, 1)
	h := c.hosts[1]
	transfers := h.Snapshots()
	c.transfer(1, transfers[0])
	c.run(time.Second)
	c.must(h.TransferLeadership(c.now, 1, transfers[0].To))
	c.run(time.Second)

	snap, err := transfers[1].Storage.Snapshot()
	if m := h.SnapshotOpened(c.now, transfers[1], snap.GetMetadata(), err); m != nil {
		t.Errorf("the former leader sends %v", m)
	}
}

func TestOnlyLastingSnapshotErrorStopsReplica(t *testing.T) {
	c := newLaggingCluster(t, 1)
	h := c.hosts[1]
	for _, transfer := range h.Snapshots() {
		h.SnapshotOpened(c.now, transfer, nil, raft.ErrSnapshotTemporarilyUnavailable)
		h.SnapshotSent(c.now, transfer, 0, false)
	}
	c.run(2 * time.Second)

	again := h.Snapshots()
	if len(again) != 2 {
		t.Fatalf("%d transfers were started again, want 2", len(again))
	}
	h.SnapshotOpened(c.now, again[0], nil, io.ErrUnexpectedEOF)
	if _, err := h.Status(1); !errors.Is(err, ErrReplicaStopped) || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Status returned %v, want a replica that the storage's error has stopped", err)
	}
}
