package guard

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/etcd/client/pkg/v3/types"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/leadertest"
)

// A testLeader is also the server and the links of its guard.
type testLeader struct {
	*leadertest.Leader
	log     *observer.ObservedLogs // of the guard
	relayed []types.ID
}

func (l *testLeader) DependsOnRelay(id types.ID) bool { return slices.Contains(l.relayed, id) }

// newTestLeader returns the leader of the voters 1 to size. Unless guarded is set, it uses the plain
// node of raft, as stock etcd does.
func newTestLeader(t *testing.T, size uint64, guarded bool, down ...uint64) *testLeader {
	l := &testLeader{Leader: leadertest.New(t, size, down...)}
	if guarded {
		core, logged := observer.New(zap.WarnLevel)
		l.log = logged

		cfg := leadertest.Config()
		cfg.StrictReconfigCheck = true
		cfg.Logger = zap.New(core)

		guard := &Node{Node: l.Node}
		guard.Connect(cfg, l, l)
		l.Node = guard
	}

	l.Elect()
	return l
}

// propose proposes a member change in the background, and returns a channel for the result.
func (l *testLeader) propose(typ raftpb.ConfChangeType, id uint64) <-chan error {
	result := make(chan error, 1)
	go func() { result <- l.Node.ProposeConfChange(l.T.Context(), &raftpb.ConfChange{Type: &typ, NodeId: &id}) }()
	return result
}

// loggedChanges returns the number of member changes in the log, including those of the bootstrap.
func (l *testLeader) loggedChanges() (n int) {
	entries, err := l.Storage.Entries(1, l.LastIndex()+1, math.MaxUint64)
	l.Check(err)

	for _, e := range entries {
		if e.GetType() == raftpb.EntryConfChange {
			n++
		}
	}
	return n
}

// withAndWithoutGuard runs a test in virtual time. The run without the guard is its negative control.
func withAndWithoutGuard(t *testing.T, test func(t *testing.T, guarded bool)) {
	for name, guarded := range map[string]bool{"guarded": true, "plain raft": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, guarded) })
		})
	}
}

func TestLeaderHoldsMemberChangeUntilPreviousOneIsApplied(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, guarded bool) {
		l := newTestLeader(t, 5, guarded)
		l.Stalled = true
		l.propose(raftpb.ConfChangeRemoveNode, 5)
		l.Run(leadertest.Tick)

		second := l.propose(raftpb.ConfChangeRemoveNode, 4)
		l.Run(3 * time.Second)
		if held := l.loggedChanges() == 6; held != guarded {
			t.Fatalf("the second change was held: %v, want %v", held, guarded)
		}

		before := l.Node.Status().GetCommit()
		l.Check(l.Node.Propose(t.Context(), []byte("write")))
		l.Run(0)
		if l.Node.Status().GetCommit() == before {
			t.Error("no write was committed while the change was held")
		}

		l.Stalled = false
		l.Run(time.Second)
		l.Check(<-second)
		if voters := l.Node.Status().Config.Voters.IDs(); len(voters) != 3 {
			t.Errorf("the voters are %v, want both changes applied", voters)
		}
	})
}

// A follower can apply a change and forward the next one while the leader still waits for its disk.
func TestMemberChangeSucceedsIfItArrivesBeforeLeaderAdvances(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, guarded bool) {
		l := newTestLeader(t, 5, guarded)
		l.propose(raftpb.ConfChangeRemoveNode, 5)
		for committed := false; !committed; {
			rd := <-l.Node.Ready()
			l.Begin(&rd)
			committed = len(rd.CommittedEntries) > 0
			if committed {
				l.Apply()
				l.propose(raftpb.ConfChangeRemoveNode, 4)
				time.Sleep(leadertest.Tick)
			}
			l.Finish(&rd)
		}

		l.Run(time.Second)
		if succeeded := l.loggedChanges() == 7; succeeded != guarded {
			t.Errorf("the second change succeeded: %v, want %v", succeeded, guarded)
		}
	})
}

func TestHeldMemberChangeIsAbandonedAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 5, true)
		l.Stalled = true
		l.propose(raftpb.ConfChangeRemoveNode, 5)
		l.Run(leadertest.Tick)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := l.Node.ProposeConfChange(ctx, &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(4))})

		l.Stalled = false
		l.Run(time.Second)
		if !errors.Is(err, context.DeadlineExceeded) || l.loggedChanges() != 6 {
			t.Errorf("got error %v and %d changes in the log, want a timeout and 6", err, l.loggedChanges())
		}
	})
}

// The member may be the only one that can win.
func TestDeposedLeaderCampaignsWithVotersThatAreOneChangeOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true)
		l.Stalled = true
		l.propose(raftpb.ConfChangeAddNode, 4)
		l.Run(leadertest.Tick)
		l.Depose(raftpb.EntryNormal)

		l.Run(5 * time.Second)
		if !l.Leads() {
			t.Error("the member was not elected")
		}
	})
}

func TestDeposedLeaderDoesNotCampaignWithVotersThatAreTwoChangesOld(t *testing.T) {
	for name, size := range map[string]uint64{"five voters": 5, "the only voter": 1} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutGuard(t, func(t *testing.T, guarded bool) {
				l := newTestLeader(t, size, guarded)
				l.Stalled = true
				l.propose(raftpb.ConfChangeAddNode, size+1)
				l.Run(leadertest.Tick)
				l.Depose(raftpb.EntryConfChange)

				l.Check(l.Node.Step(t.Context(), &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(2))}))
				l.Run(5 * time.Second)
				if l.Leads() == guarded {
					t.Fatalf("the member was elected: %v, want %v", l.Leads(), !guarded)
				}

				l.Stalled = false
				l.Run(5 * time.Second)
				if !l.Leads() {
					t.Error("the member was not elected after it had applied the change")
				}
			})
		})
	}
}

func TestLeaderRefusesMemberChangeThatWouldCostTheQuorum(t *testing.T) {
	const add, remove, addLearner = raftpb.ConfChangeAddNode, raftpb.ConfChangeRemoveNode, raftpb.ConfChangeAddLearnerNode
	for name, c := range map[string]struct {
		voters uint64
		down   []uint64
		typ    raftpb.ConfChangeType
		id     uint64
		want   error
	}{
		"removal from three healthy voters":   {voters: 3, typ: remove, id: 2},
		"removal of the voter that is down":   {voters: 3, down: []uint64{3}, typ: remove, id: 3},
		"removal of a live voter of three":    {voters: 3, down: []uint64{3}, typ: remove, id: 2, want: servererrors.ErrUnhealthy},
		"removal of a live voter of four":     {voters: 4, down: []uint64{4}, typ: remove, id: 2},
		"addition to one voter":               {voters: 1, typ: add, id: 2},
		"addition to three healthy voters":    {voters: 3, typ: add, id: 4},
		"addition while one of three is down": {voters: 3, down: []uint64{3}, typ: add, id: 4, want: servererrors.ErrUnhealthy},
		"addition of a learner":               {voters: 3, down: []uint64{3}, typ: addLearner, id: 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newTestLeader(t, c.voters, true, c.down...)
				result := l.propose(c.typ, c.id)
				l.Run(2 * time.Second)

				if err := <-result; !errors.Is(err, c.want) {
					t.Errorf("ProposeConfChange() = %v, want %v", err, c.want)
				}
				if appended := l.loggedChanges() > int(c.voters); appended != (c.want == nil) {
					t.Errorf("the change was appended: %v, want the opposite", appended)
				}
			})
		})
	}
}

func TestVoterThatHasNotStartedDoesNotCountTowardsTheQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 2, true, 3, 4)
		first := l.propose(raftpb.ConfChangeAddNode, 3)
		l.Run(0)
		l.Check(<-first)

		second := l.propose(raftpb.ConfChangeAddNode, 4)
		l.Run(2 * time.Second)
		if err := <-second; !errors.Is(err, servererrors.ErrUnhealthy) {
			t.Errorf("the second addition returned %v, want ErrUnhealthy", err)
		}
	})
}

func TestLearnerIsPromotedOnlyOverDirectLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true)
		change := func(typ raftpb.ConfChangeType) error {
			result := l.propose(typ, 4)
			l.Run(2 * time.Second)
			return <-result
		}
		l.Check(change(raftpb.ConfChangeAddLearnerNode))

		l.relayed = []types.ID{4}
		if err := change(raftpb.ConfChangeAddNode); !errors.Is(err, servererrors.ErrLearnerNotReady) {
			t.Errorf("the promotion of a relayed learner returned %v, want ErrLearnerNotReady", err)
		}
		if n := l.log.FilterMessageSnippet("rejecting promote learner").Len(); n != 1 {
			t.Errorf("the refusal was logged %d times, want once", n)
		}

		l.relayed = nil
		l.Check(change(raftpb.ConfChangeAddNode))

		// A member that depends on a relay can still be removed.
		l.relayed = []types.ID{4}
		l.Check(change(raftpb.ConfChangeRemoveNode))
	})
}

// Raft panics when it applies the removal of the last voter.
func TestLeaderRefusesToRemoveLastVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 1, true)
		before := l.loggedChanges()

		if err := <-l.propose(raftpb.ConfChangeRemoveNode, 1); !errors.Is(err, servererrors.ErrNotEnoughStartedMembers) {
			t.Errorf("the removal of the last voter returned %v, want ErrNotEnoughStartedMembers", err)
		}
		l.Check(<-l.propose(raftpb.ConfChangeRemoveNode, 2))

		l.Run(leadertest.Tick)
		if added := l.loggedChanges() - before; added != 1 {
			t.Errorf("the log gained %d member changes, want only the removal of the other member", added)
		}
	})
}

// A stalledServer never applies an entry.
type stalledServer struct{}

func (stalledServer) ApplyWait(uint64) <-chan struct{} { return nil }

func TestChangesAreTrackedInEveryPartOfReady(t *testing.T) {
	changes := []*raftpb.Entry{
		{Type: raftpb.EntryConfChange.Enum(), Index: new(uint64(10))},
		{Type: raftpb.EntryConfChange.Enum(), Index: new(uint64(11))},
	}
	readys := map[string]*raft.Ready{
		"committed, but not delivered yet": {Entries: changes, HardState: &raftpb.HardState{Commit: new(uint64(11))}},
		"appended before a restart":        {CommittedEntries: changes},
	}
	for name, rd := range readys {
		n := &Node{server: stalledServer{}}
		rd.Messages = []*raftpb.Message{{Type: raftpb.MsgVote.Enum()}}
		n.BeginReady(rd)
		if len(rd.Messages) > 0 {
			t.Errorf("the member campaigns with two unapplied changes that were %s", name)
		}
	}
}
