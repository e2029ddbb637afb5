//go:build long

package scheduled

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/raftdv"
)

const (
	// snapshotSize is the size of the snapshot in bytes. It fills the window for other traffic for
	// more than a second.
	snapshotSize = 8 << 20
	// maxMarkedBytes bounds the marked traffic of the leader while it sends the snapshot.
	maxMarkedBytes = snapshotSize / 10
	// minWritesDuringSnapshot is the number of writes that must overlap with the transfer.
	minWritesDuringSnapshot = 100
	// downTime is how long the cluster writes while the follower is stopped.
	downTime = time.Second
)

// checkSnapshot restarts a follower that needs a snapshot. The snapshot must travel unmarked in the
// window for other traffic, and must not delay the writes at the leader.
func checkSnapshot(t *testing.T, n *scheduled.Network) {
	c := startCluster(t, n)
	before := c.standings()[0]
	leader := int(before.leader) - 1
	follower := (leader + 1) % members
	c.writeFor(startupTime, leader)

	// Until the follower has the snapshot, a commit waits for the other follower, whose slot is later
	// in the cycle. The baseline must have the same quorum.
	m := c.members[follower]
	m.stop()
	idle := c.writeFor(downTime, leader)
	c.members[leader].compact(t)

	capture := startCapture(t, n)
	node, err := netns.Inside(n.Path(follower), func() (*raftdv.Node, error) {
		return raftdv.RestartNode(c.raftConfig(follower), c.nodeConfig(follower))
	})
	check(t, err)
	m.start(t, node)

	// The follower's return changes the view, which pauses writes with or without a snapshot.
	joining := c.writeUntil(func() bool { return c.checkSettled() == nil }, leader)
	during := c.writeUntil(m.restored.Load, leader)
	after := c.standings()[leader]
	frames := capture.stop(t)

	t.Logf("while the follower is stopped: %v", idle)
	t.Logf("while it joins the view: %v", joining)
	t.Logf("while it receives the snapshot: %v", during)
	t.Logf("the slowest of those was write %d", 1+slices.Index(during, slices.Max(during)))

	if len(during) < minWritesDuringSnapshot {
		t.Errorf("only %d writes overlapped with the snapshot, want at least %d", len(during), minWritesDuringSnapshot)
	}
	if after.leader != before.leader || after.term != before.term {
		t.Errorf("the leader or term changed from %+v to %+v", before, after)
	}

	// The slowest writes are not compared, because all members share the CPU that copies the snapshot.
	checkLatencyKept(t, during, idle, 50, 90)

	var marked, unmarked int
	for _, f := range frames[leader] {
		switch {
		case f.pcp != 0:
			marked += f.size
		case f.isUnmarkedTCP() && otherWindow(n).contains(f.at):
			unmarked += f.size
		}
	}

	t.Logf("the leader sent %d marked bytes, and %d unmarked ones in the window for other traffic", marked, unmarked)
	if marked > maxMarkedBytes || unmarked < snapshotSize {
		t.Errorf("want at most %d marked bytes, and at least %d unmarked ones", maxMarkedBytes, snapshotSize)
	}
}

// compact replaces the member's committed entries by a snapshot of snapshotSize bytes.
func (m *member) compact(t *testing.T) {
	t.Helper()
	index := m.node.Status().GetCommit()
	voters := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}

	_, err := m.storage.CreateSnapshot(index, voters, make([]byte, snapshotSize))
	check(t, err)
	check(t, m.storage.Compact(index))
}
