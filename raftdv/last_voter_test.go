package raftdv

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
)

// parseChange returns the change that text describes, such as "r1 l2 v3" to remove 1, demote 2 and add 3.
func parseChange(t *testing.T, text string) *raftpb.ConfChangeV2 {
	changes, err := raftpb.ConfChangesFromString(text)
	must(t, err)
	return &raftpb.ConfChangeV2{Changes: changes}
}

// reconfigure commits a change through member 1, and waits until that has applied it and left any joint configuration.
func (c *testCluster) reconfigure(cc raftpb.ConfChangeI) {
	c.t.Helper()
	m := c.members[1]
	before := m.appliedIndex()
	must(c.t, m.ProposeConfChange(c.t.Context(), cc))
	poll.Until(c.t, "the change is applied", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.applied > before && len(m.conf.GetVotersOutgoing()) == 0
	})
}

// wantVoters fails the test unless both the program and raft have the given voters.
func (m *testMember) wantVoters(t *testing.T, want ...uint64) {
	t.Helper()
	inRaft := m.Status().Config.Voters[0].Slice()

	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Equal(m.conf.GetVoters(), want) || !slices.Equal(inRaft, want) {
		t.Fatalf("member %d has the voters %v, and its raft %v, want %v", m.id, m.conf.GetVoters(), inRaft, want)
	}
}

func TestEveryMemberRejectsChangeThatLeavesNoVoter(t *testing.T) {
	explicit := parseChange(t, "r1")
	explicit.Transition = raftpb.ConfChangeTransitionJointExplicit.Enum()

	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2, Config{})
		c.reconfigure(parseChange(t, "r1 r2"))
		c.reconfigure(parseChange(t, "l1 l2"))
		c.members[1].wantVoters(t, 1, 2)

		c.reconfigure(parseChange(t, "l2"))
		c.reconfigure(changeOf(raftpb.ConfChangeRemoveNode, 1))
		c.reconfigure(changeOf(raftpb.ConfChangeAddLearnerNode, 1))
		c.reconfigure(parseChange(t, "r2 r1"))
		c.reconfigure(explicit)

		// The restart replays the changes.
		for round := range 2 {
			value := fmt.Sprint("round ", round)
			c.write(1, value)
			c.waitApplied(value)
			for _, m := range c.members {
				must(t, m.Err())
				m.wantVoters(t, 1)
			}
			for _, m := range c.members {
				m.stop()
				c.run(m, RestartNode)
			}
		}

		// The last voter can still be replaced in one change.
		c.write(1, "restarted")
		c.reconfigure(parseChange(t, "l1 v2"))
		c.write(2, "replaced")
		c.members[2].wantVoters(t, 2)
	})
}

// changeEntry returns a log entry with the change that text describes.
func changeEntry(t *testing.T, index, term uint64, text string) *raftpb.Entry {
	typ, data, err := raftpb.MarshalConfChange(parseChange(t, text))
	must(t, err)
	return &raftpb.Entry{Index: &index, Term: &term, Type: &typ, Data: data}
}

// The log is that of a member whose raft has panicked at the second entry.
func TestProgramLearnsThatStoredRemovalOfLastVoterIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rc, cfg := single(t)
		storage := rc.Storage.(*raft.MemoryStorage)
		save(storage, raft.Ready{
			HardState: &raftpb.HardState{Term: new(uint64(2)), Commit: new(uint64(2))},
			Entries:   []*raftpb.Entry{changeEntry(t, 1, 1, "v1"), changeEntry(t, 2, 2, "r1")},
		})
		n, err := RestartNode(rc, cfg)
		must(t, err)
		defer n.Stop()

		save(storage, <-n.Ready())
		_, err = n.TryApplyConfChange(parseChange(t, "v1"))
		must(t, err)
		conf, err := n.TryApplyConfChange(parseChange(t, "r1"))
		if !errors.Is(err, ErrLastVoter) || !slices.Equal(conf.GetVoters(), []uint64{1}) {
			t.Errorf("TryApplyConfChange returned %v and %v, want the voter 1 and ErrLastVoter", conf, err)
		}

		n.Advance()
		poll.Until(t, "raft has advanced", func() bool { return n.Status().Applied == 2 })
		must(t, n.Err())
	})
}
