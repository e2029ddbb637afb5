package raftdv

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// forgetWrite lets members 1 and 3 commit the value "acknowledged" while member 2 is down. It then stops member 1,
// and starts the others, member 3 from an old log. It returns once they have had time for several elections.
func (c *testCluster) forgetWrite() {
	t := c.t
	m := c.members[3]
	old := copyLog(t, m.storage)

	// The idle members exchange their positions.
	c.write(1, "remembered")
	c.waitApplied("remembered")
	time.Sleep(5 * time.Second)

	c.members[2].stop()
	c.write(1, "acknowledged")
	c.members[1].stop()
	m.stop()

	m.storage = old
	c.run(m, RestartNode)
	time.Sleep(3 * time.Second) // The query ends without an answer.
	c.run(c.members[2], RestartNode)
	c.wantWaitingFor(1)
}

func copyLog(t *testing.T, s *raft.MemoryStorage) *raft.MemoryStorage {
	hard, _, err := s.InitialState()
	must(t, err)
	entries, err := s.Entries(1, hard.GetCommit()+1, 1<<30)
	must(t, err)

	old := raft.NewMemoryStorage()
	must(t, old.Append(entries))
	must(t, old.SetHardState(&raftpb.HardState{Term: hard.Term, Vote: hard.Vote, Commit: hard.Commit}))
	return old
}

func (c *testCluster) wantWaitingFor(voters ...fabric.MemberID) {
	c.t.Helper()
	time.Sleep(10 * time.Second)
	for _, id := range []uint64{2, 3} {
		if lead := c.members[id].Status().Lead; lead != raft.None {
			c.t.Fatalf("member %d follows member %d, which lacks an acknowledged write", id, lead)
		}
	}

	rollbacks := c.members[3].State().Rollbacks
	if len(rollbacks) != 1 || !slices.Equal(rollbacks[0].WaitsFor, voters) {
		c.t.Fatalf("member 3 reports %+v, want a rollback that waits for %v", rollbacks, voters)
	}
}

func (c *testCluster) waitRecovered() {
	c.t.Helper()
	poll.Until(c.t, "member 3 no longer withholds its vote", func() bool {
		rollbacks := c.members[3].State().Rollbacks
		return len(rollbacks) == 0 || rollbacks[0].Recovered
	})
}

func TestRolledBackMemberWaitsForTheVoterThatHasItsLostWrite(t *testing.T) {
	for name, cfg := range map[string]Config{
		"defaults":    {},
		"all options": {EarlyCommit: true, QuorumReads: true, OrderedDelivery: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, cfg)
				c.forgetWrite()

				// The rollback outlasts a restart, even if the peer that revealed it is down.
				c.members[2].stop()
				c.members[3].stop()
				c.run(c.members[3], RestartNode)
				c.wantWaitingFor(1, 2)
				c.run(c.members[2], RestartNode)
				c.wantWaitingFor(1)

				c.run(c.members[1], RestartNode)
				c.waitApplied("acknowledged")
				c.waitRecovered()
			})
		})
	}
}

func TestClusterGoesOnWithoutTheAwaitedVoterIfDetectionIsTurnedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		c.forgetWrite()
		delete(c.members, 1)

		m := c.members[3]
		for _, disable := range []bool{true, false} {
			m.stop()
			c.cfg.DisableRollbackDetection = disable
			c.run(m, RestartNode)

			value := fmt.Sprint("detection is disabled: ", disable)
			c.write(2, value)
			c.waitApplied(value)
		}
		c.waitRecovered()
	})
}
