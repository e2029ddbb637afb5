//go:build e2e

package raftdv

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/internal/transport/snapshot"
)

// The test sends many megabytes, which takes seconds under the race detector.
func TestPlainStorageSendsSnapshotLargerThanMessageLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		leader := c.members[1]
		data := bytes.Repeat([]byte("abc"), snapshot.MaxMessage/3+1)

		leader.mu.Lock()
		_, err := leader.storage.CreateSnapshot(leader.applied, leader.conf, data)
		must(t, err)
		must(t, leader.storage.Compact(leader.applied))
		leader.mu.Unlock()

		joiner := c.add(4)
		c.write(4, "joined")
		got, err := joiner.storage.Snapshot()
		must(t, err)
		if !bytes.Equal(got.GetData(), data) {
			t.Errorf("the new member has a snapshot of %d bytes, want the leader's %d", len(got.GetData()), len(data))
		}
	})
}
