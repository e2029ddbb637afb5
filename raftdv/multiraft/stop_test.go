package multiraft

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestProgramLearnsThatReplicaWithOldLogHasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const damaged = 1
		c := newCluster(t, 3, nil)
		addEverywhere(c, 2)
		c[1].lead(damaged)
		awaitSleep(t, c)

		m := c[3]
		must(t, m.RemoveGroup(damaged))
		m.add(damaged, 1, 2, 3)
		poll.Until(t, "a Ready reports the loss", func() bool {
			return m.inspect(damaged, func(r *replica) bool { return errors.Is(r.err, ErrLostEntries) })
		})

		if err := m.Propose(t.Context(), damaged, []byte("a")); !errors.Is(err, ErrReplicaStopped) {
			t.Errorf("Propose returned %v, want ErrReplicaStopped", err)
		}
		if s := m.Stats(); s.Groups != 1 || s.Stopped != 1 {
			t.Errorf("the stats are %+v, want one running and one stopped replica", s)
		}
		m.proposeAll(1, "b")
		m.awaitAll(1, "b")
	})
}

// Whatever arrives as a snapshot for one group, the host keeps serving another.
func FuzzSnapshotMessage(f *testing.F) {
	for _, learners := range [][]uint64{nil, {1, 2}} {
		seed, err := proto.Marshal(&raftpb.Message{
			Type: raftpb.MsgSnap.Enum(),
			From: new(uint64(2)),
			To:   new(uint64(1)),
			Term: new(uint64(2)),
			Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
				Index:     new(uint64(5)),
				Term:      new(uint64(2)),
				ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}, Learners: learners},
			}},
		})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		message := new(raftpb.Message)
		if proto.Unmarshal(data, message) != nil {
			return
		}

		synctest.Test(t, func(t *testing.T) {
			m := newCluster(t, 1, nil)[1]
			m.add(1, 1, 2)
			_ = m.do(func(c *core.Core, now time.Duration) error {
				return c.ReceiveSnapshot(now, fabric.MemberID(message.GetFrom()), 1, message)
			})

			m.add(0, 1)
			m.proposeAll(1, "a")
			m.awaitAll(1, "a")
		})
	})
}
