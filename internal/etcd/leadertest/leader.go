package leadertest

import (
	"io"
	"log"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// These are etcd's default timers.
const (
	Tick            = 100 * time.Millisecond
	ElectionTicks   = 10
	ElectionTimeout = ElectionTicks * Tick
)

// Config returns a server's configuration with those timers.
func Config() config.ServerConfig {
	return config.ServerConfig{TickMs: uint(Tick.Milliseconds()), ElectionTicks: ElectionTicks}
}

// A Leader is member 1 of a cluster, in the virtual time of [synctest.Test]. It drives raft as etcd's leader does:
// it advances raft whether or not the committed entries have been applied. The other members accept whatever it
// sends, unless they are down.
type Leader struct {
	T *testing.T
	// Node is the node that the leader drives. A test may replace it with a wrapper.
	Node    raft.Node
	Storage *raft.MemoryStorage

	Fetched map[uint64]uint64 // the highest index that a member acknowledges, if it has a limit
	Stalled bool              // the apply loop makes no progress
	Sent    []*raftpb.Message

	down      []uint64
	applied   wait.WaitTime
	unapplied []*raftpb.Entry // committed entries that wait for the apply loop
}

// New returns member 1 of the voters 1 to size, before its election. The members in down never respond.
func New(t *testing.T, size uint64, down ...uint64) *Leader {
	l := &Leader{T: t, Storage: raft.NewMemoryStorage(), applied: wait.NewTimeList(), down: down}
	var peers []raft.Peer
	for id := range size {
		peers = append(peers, raft.Peer{ID: id + 1})
	}

	l.Node = raft.StartNode(&raft.Config{
		ID:              1,
		ElectionTick:    ElectionTicks,
		HeartbeatTick:   1,
		Storage:         l.Storage,
		MaxSizePerMsg:   math.MaxUint64,
		MaxInflightMsgs: 16,
		CheckQuorum:     true,
		PreVote:         true,
		Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}, peers)
	t.Cleanup(l.Node.Stop)
	return l
}

// Elect runs until the member has been elected.
func (l *Leader) Elect() {
	l.Run(3 * ElectionTimeout)
	if !l.Leads() {
		l.T.Fatal("member 1 was not elected")
	}
}

// Check fails the test if err is not nil.
func (l *Leader) Check(err error) {
	l.T.Helper()
	if err != nil {
		l.T.Fatal(err)
	}
}

// LastIndex returns the index of the last entry that the member has stored.
func (l *Leader) LastIndex() uint64 {
	last, err := l.Storage.LastIndex()
	l.Check(err)
	return last
}

// ApplyWait returns a channel that is closed when the entry at index has been applied.
func (l *Leader) ApplyWait(index uint64) <-chan struct{} { return l.applied.Wait(index) }

// Leads reports whether the member is the leader.
func (l *Leader) Leads() bool { return l.Node.Status().RaftState == raft.StateLeader }

// Run lets d pass, and handles all Readys.
func (l *Leader) Run(d time.Duration) {
	for range d / Tick {
		l.handleReadys()
		time.Sleep(Tick)
		l.Node.Tick()
	}
	l.handleReadys()
}

func (l *Leader) handleReadys() {
	for {
		l.Apply()
		synctest.Wait()
		select {
		case rd := <-l.Node.Ready():
			l.Begin(&rd)
			l.Finish(&rd)
		default:
			return
		}
	}
}

// Begin handles the first half of rd: it passes the committed entries to the apply loop, and sends the messages.
// Before that it calls the node's method BeginReady, if there is one.
func (l *Leader) Begin(rd *raft.Ready) {
	if n, ok := l.Node.(interface{ BeginReady(*raft.Ready) }); ok {
		n.BeginReady(rd)
	}
	l.unapplied = append(l.unapplied, rd.CommittedEntries...)
	l.Sent = append(l.Sent, rd.Messages...)
}

// Finish stores the entries of rd, advances raft, and lets the other members respond.
func (l *Leader) Finish(rd *raft.Ready) {
	l.Check(l.Storage.Append(rd.Entries))
	if rd.SoftState != nil && rd.RaftState != raft.StateLeader {
		l.Apply() // etcd's other members apply member changes before they advance.
	}
	l.Node.Advance()
	for _, m := range rd.Messages {
		l.respond(m)
	}
}

func (l *Leader) respond(m *raftpb.Message) {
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
	if limit, ok := l.Fetched[m.GetTo()]; ok {
		index = min(index, limit)
	}
	l.Check(l.Node.Step(l.T.Context(), &raftpb.Message{Type: &typ, From: m.To, To: m.From, Term: m.Term, Index: &index}))
}

// Apply applies the committed entries, unless the apply loop is stalled.
func (l *Leader) Apply() {
	if l.Stalled {
		return
	}
	for _, e := range l.unapplied {
		if e.GetType() == raftpb.EntryConfChange {
			var cc raftpb.ConfChange
			l.Check(proto.Unmarshal(e.GetData(), &cc))
			l.Node.ApplyConfChange(&cc)
		}
		l.applied.Trigger(e.GetIndex())
	}
	l.unapplied = nil
}

// Depose makes member 2 the leader of the next term. It appends one entry of the given type, which it
// does not commit, and then fails.
func (l *Leader) Depose(typ raftpb.EntryType) {
	term := l.Node.Status().GetTerm()
	last := l.LastIndex()

	l.Check(l.Node.Step(l.T.Context(), &raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Term:    new(term + 1),
		LogTerm: &term,
		Index:   &last,
		Entries: []*raftpb.Entry{{Type: &typ, Term: new(term + 1), Index: new(last + 1)}},
	}))
	l.Run(0)
	l.Sent = nil
}
