package guard

import (
	"context"
	"errors"
	"io"
	"log"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/etcd/server/v3/config"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

const (
	testTick          = 100 * time.Millisecond
	testElectionTicks = 10
)

// A testLeader is member 1 of a cluster, in virtual time. It drives raft as etcd's leader does: it
// advances raft whether or not the committed entries have been applied. The other members accept
// whatever it sends, unless they are down.
type testLeader struct {
	t       *testing.T
	node    raft.Node
	guard   *Node // nil with the plain node of raft
	storage *raft.MemoryStorage
	applied wait.WaitTime
	log     *observer.ObservedLogs // of the guard

	down      []uint64
	fetched   map[uint64]uint64 // the highest index that a member acknowledges, if it has a limit
	relayed   []types.ID
	stalled   bool            // the apply loop makes no progress
	unapplied []*raftpb.Entry // committed entries that wait for the apply loop
	sent      []*raftpb.Message

	requests   atomic.Int32 // for a transfer, as the transport counts them
	byOperator atomic.Bool  // the operator has made the latest
}

func (l *testLeader) ApplyWait(index uint64) <-chan struct{} { return l.applied.Wait(index) }

func (l *testLeader) DependsOnRelay(id types.ID) bool { return slices.Contains(l.relayed, id) }

func (l *testLeader) BeginTransferRequest(_ context.Context, _ uint64, byOperator bool) (end func()) {
	l.byOperator.Store(byOperator)
	l.requests.Add(1)
	return func() { l.requests.Add(-1) }
}

// newTestLeader returns the leader of the voters 1 to size. Unless guarded is set, it uses the plain
// node of raft, as stock etcd does.
func newTestLeader(t *testing.T, size uint64, guarded bool, down ...uint64) *testLeader {
	l := &testLeader{t: t, storage: raft.NewMemoryStorage(), applied: wait.NewTimeList(), down: down}
	var peers []raft.Peer
	for id := range size {
		peers = append(peers, raft.Peer{ID: id + 1})
	}

	l.node = raft.StartNode(&raft.Config{
		ID:              1,
		ElectionTick:    testElectionTicks,
		HeartbeatTick:   1,
		Storage:         l.storage,
		MaxSizePerMsg:   math.MaxUint64,
		MaxInflightMsgs: 16,
		CheckQuorum:     true,
		PreVote:         true,
		Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}, peers)
	t.Cleanup(l.node.Stop)
	if guarded {
		l.guard = &Node{Node: l.node}
		l.node = l.guard

		core, logged := observer.New(zap.WarnLevel)
		l.log = logged
		l.guard.Connect(config.ServerConfig{
			TickMs:              uint(testTick.Milliseconds()),
			ElectionTicks:       testElectionTicks,
			StrictReconfigCheck: true,
			Logger:              zap.New(core),
		}, l, l)
	}

	l.run(3 * time.Second)
	if !l.leads() {
		t.Fatal("member 1 was not elected")
	}
	return l
}

func (l *testLeader) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *testLeader) leads() bool { return l.node.Status().RaftState == raft.StateLeader }

// run lets d pass, and handles all Readys.
func (l *testLeader) run(d time.Duration) {
	for range d / testTick {
		l.handleReadys()
		time.Sleep(testTick)
		l.node.Tick()
	}
	l.handleReadys()
}

func (l *testLeader) handleReadys() {
	for {
		l.apply()
		synctest.Wait()
		select {
		case rd := <-l.node.Ready():
			l.begin(&rd)
			l.finish(&rd)
		default:
			return
		}
	}
}

func (l *testLeader) begin(rd *raft.Ready) {
	if l.guard != nil {
		l.guard.BeginReady(rd)
	}
	l.unapplied = append(l.unapplied, rd.CommittedEntries...)
	l.sent = append(l.sent, rd.Messages...)
}

func (l *testLeader) finish(rd *raft.Ready) {
	l.check(l.storage.Append(rd.Entries))
	if rd.SoftState != nil && rd.RaftState != raft.StateLeader {
		l.apply() // etcd's other members apply member changes before they advance.
	}
	l.node.Advance()
	for _, m := range rd.Messages {
		l.respond(m)
	}
}

func (l *testLeader) respond(m *raftpb.Message) {
	responses := map[raftpb.MessageType]raftpb.MessageType{
		raftpb.MsgPreVote:   raftpb.MsgPreVoteResp,
		raftpb.MsgVote:      raftpb.MsgVoteResp,
		raftpb.MsgApp:       raftpb.MsgAppResp,
		raftpb.MsgHeartbeat: raftpb.MsgHeartbeatResp,
	}
	typ, ok := responses[m.GetType()]
	if !ok || slices.Contains(l.down, m.GetTo()) {
		return
	}
	index := m.GetIndex() + uint64(len(m.Entries))
	if limit, ok := l.fetched[m.GetTo()]; ok {
		index = min(index, limit)
	}
	l.check(l.node.Step(l.t.Context(), &raftpb.Message{Type: &typ, From: m.To, To: m.From, Term: m.Term, Index: &index}))
}

func (l *testLeader) apply() {
	if l.stalled {
		return
	}
	for _, e := range l.unapplied {
		if e.GetType() == raftpb.EntryConfChange {
			var cc raftpb.ConfChange
			l.check(proto.Unmarshal(e.GetData(), &cc))
			l.node.ApplyConfChange(&cc)
		}
		l.applied.Trigger(e.GetIndex())
	}
	l.unapplied = nil
}

// propose proposes a member change in the background, and returns a channel for the result.
func (l *testLeader) propose(typ raftpb.ConfChangeType, id uint64) <-chan error {
	result := make(chan error, 1)
	go func() { result <- l.node.ProposeConfChange(l.t.Context(), &raftpb.ConfChange{Type: &typ, NodeId: &id}) }()
	return result
}

// loggedChanges returns the number of member changes in the log, including those of the bootstrap.
func (l *testLeader) loggedChanges() (n int) {
	last, err := l.storage.LastIndex()
	l.check(err)
	entries, err := l.storage.Entries(1, last+1, math.MaxUint64)
	l.check(err)

	for _, e := range entries {
		if e.GetType() == raftpb.EntryConfChange {
			n++
		}
	}
	return n
}

// depose makes member 2 the leader of the next term. It appends one entry of the given type, which it
// does not commit, and then fails.
func (l *testLeader) depose(typ raftpb.EntryType) {
	term := l.node.Status().GetTerm()
	last, err := l.storage.LastIndex()
	l.check(err)

	l.check(l.node.Step(l.t.Context(), &raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Term:    new(term + 1),
		LogTerm: &term,
		Index:   &last,
		Entries: []*raftpb.Entry{{Type: &typ, Term: new(term + 1), Index: new(last + 1)}},
	}))
	l.run(0)
	l.sent = nil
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
		l.stalled = true
		l.propose(raftpb.ConfChangeRemoveNode, 5)
		l.run(testTick)

		second := l.propose(raftpb.ConfChangeRemoveNode, 4)
		l.run(3 * time.Second)
		if held := l.loggedChanges() == 6; held != guarded {
			t.Fatalf("the second change was held: %v, want %v", held, guarded)
		}

		before := l.node.Status().GetCommit()
		l.check(l.node.Propose(t.Context(), []byte("write")))
		l.run(0)
		if l.node.Status().GetCommit() == before {
			t.Error("no write was committed while the change was held")
		}

		l.stalled = false
		l.run(time.Second)
		l.check(<-second)
		if voters := l.node.Status().Config.Voters.IDs(); len(voters) != 3 {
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
			rd := <-l.node.Ready()
			l.begin(&rd)
			committed = len(rd.CommittedEntries) > 0
			if committed {
				l.apply()
				l.propose(raftpb.ConfChangeRemoveNode, 4)
				time.Sleep(testTick)
			}
			l.finish(&rd)
		}

		l.run(time.Second)
		if succeeded := l.loggedChanges() == 7; succeeded != guarded {
			t.Errorf("the second change succeeded: %v, want %v", succeeded, guarded)
		}
	})
}

func TestHeldMemberChangeIsAbandonedAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 5, true)
		l.stalled = true
		l.propose(raftpb.ConfChangeRemoveNode, 5)
		l.run(testTick)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := l.node.ProposeConfChange(ctx, &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(4))})

		l.stalled = false
		l.run(time.Second)
		if !errors.Is(err, context.DeadlineExceeded) || l.loggedChanges() != 6 {
			t.Errorf("got error %v and %d changes in the log, want a timeout and 6", err, l.loggedChanges())
		}
	})
}

// The member may be the only one that can win.
func TestDeposedLeaderCampaignsWithVotersThatAreOneChangeOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true)
		l.stalled = true
		l.propose(raftpb.ConfChangeAddNode, 4)
		l.run(testTick)
		l.depose(raftpb.EntryNormal)

		l.run(5 * time.Second)
		if !l.leads() {
			t.Error("the member was not elected")
		}
	})
}

func TestDeposedLeaderDoesNotCampaignWithVotersThatAreTwoChangesOld(t *testing.T) {
	for name, size := range map[string]uint64{"five voters": 5, "the only voter": 1} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutGuard(t, func(t *testing.T, guarded bool) {
				l := newTestLeader(t, size, guarded)
				l.stalled = true
				l.propose(raftpb.ConfChangeAddNode, size+1)
				l.run(testTick)
				l.depose(raftpb.EntryConfChange)

				l.check(l.node.Step(t.Context(), &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(2))}))
				l.run(5 * time.Second)
				if l.leads() == guarded {
					t.Fatalf("the member was elected: %v, want %v", l.leads(), !guarded)
				}

				l.stalled = false
				l.run(5 * time.Second)
				if !l.leads() {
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
				l.run(2 * time.Second)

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
		l.run(0)
		l.check(<-first)

		second := l.propose(raftpb.ConfChangeAddNode, 4)
		l.run(2 * time.Second)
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
			l.run(2 * time.Second)
			return <-result
		}
		l.check(change(raftpb.ConfChangeAddLearnerNode))

		l.relayed = []types.ID{4}
		if err := change(raftpb.ConfChangeAddNode); !errors.Is(err, servererrors.ErrLearnerNotReady) {
			t.Errorf("the promotion of a relayed learner returned %v, want ErrLearnerNotReady", err)
		}
		if n := l.log.FilterMessageSnippet("rejecting promote learner").Len(); n != 1 {
			t.Errorf("the refusal was logged %d times, want once", n)
		}

		l.relayed = nil
		l.check(change(raftpb.ConfChangeAddNode))

		// A member that depends on a relay can still be removed.
		l.relayed = []types.ID{4}
		l.check(change(raftpb.ConfChangeRemoveNode))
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
		l.check(<-l.propose(raftpb.ConfChangeRemoveNode, 2))

		l.run(testTick)
		if added := l.loggedChanges() - before; added != 1 {
			t.Errorf("the log gained %d member changes, want only the removal of the other member", added)
		}
	})
}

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
		n := &Node{server: &testLeader{applied: wait.NewTimeList()}}
		rd.Messages = []*raftpb.Message{{Type: raftpb.MsgVote.Enum()}}
		n.BeginReady(rd)
		if len(rd.Messages) > 0 {
			t.Errorf("the member campaigns with two unapplied changes that were %s", name)
		}
	}
}
