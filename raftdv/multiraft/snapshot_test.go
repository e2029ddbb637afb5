package multiraft

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport/snapshot"
)

// A host receives only a few snapshots at a time. Those of a stopped host must not keep out the ones
// of its successor until they stall.
func TestExitOfSenderEndsItsSnapshotsAtTheReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c[3].add(0)
		time.Sleep(time.Second)

		// begin starts a transfer to host 3 that never gets any data, and returns the error if it is refused.
		begin := func(from uint64) error {
			source, _ := io.Pipe()
			head := &raftpb.Message{
				Type:     raftpb.MsgSnap.Enum(),
				From:     &from,
				To:       new(uint64(3)),
				Term:     new(uint64(1)),
				Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{}},
			}
			m := &snapshot.Message{Message: head, ReadCloser: source, TotalSize: snapshot.UnknownSize}

			ended := make(chan error, 1)
			n := &c[from].network
			n.transfers.Send(n.peer(3), m, func(_ bool, err error) { ended <- err })
			select {
			case err := <-ended:
				return err
			case <-time.After(100 * time.Millisecond):
				return nil
			}
		}

		must(t, begin(1))
		for open := 1; begin(1) == nil; open++ {
			if open == 100 {
				t.Fatal("host 3 accepts any number of snapshots")
			}
		}

		c[1].stop()
		time.Sleep(time.Second)
		must(t, begin(2))
	})
}
