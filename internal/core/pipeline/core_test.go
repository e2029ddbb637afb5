package pipeline

import (
	"io"
	"log"
	"math"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A member is member 1 of three, whose Ready loop, disk and peers are played by the test.
type member struct {
	*Core
	t       *testing.T
	now     time.Duration
	log     *raft.MemoryStorage
	blocked *raft.Ready // the Ready at which the loop waits, or nil
	sent    []*raftpb.Message
	states  []raft.ReadState
	applied uint64
	commit  uint64 // commit index on disk
}

// newMember returns a member whose log ends with index 1 of term 1.
func newMember(t *testing.T) *member {
	t.Helper()
	m := &member{t: t, log: raft.NewMemoryStorage(), applied: 1}
	m.check(m.log.ApplySnapshot(snapshot(1, 1)))
	m.check(m.log.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))}))
	var err error
	m.Core, err = New(&raft.Config{
		ID: 1, ElectionTick: 10, HeartbeatTick: 1, Storage: m.log, Applied: 1, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 256,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	m.check(err)
	return m
}

// newFollower returns a member that follows member 2 in term 1.
func newFollower(t *testing.T) *member {
	m := newMember(t)
	m.receive(appendOf(1, 1, 1, 1))
	m.take(raftpb.MsgAppResp)
	return m
}

// newLeader returns a member that leads term 2 and has committed index 2 at all members.
func newLeader(t *testing.T) *member {
	m := newMember(t)
	m.check(m.Raft().Campaign())
	m.run()
	m.receive(message(raftpb.MsgVoteResp, 2, 2, 0))
	m.receive(message(raftpb.MsgAppResp, 2, 2, 2))
	m.receive(message(raftpb.MsgAppResp, 3, 2, 2))
	if m.sent = nil; m.applied != 2 {
		t.Fatalf("the new leader has applied index %d, want 2", m.applied)
	}
	return m
}

func snapshot(index, term uint64) *raftpb.Snapshot {
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}}
}

func message(typ raftpb.MessageType, from, term, index uint64) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: &from, To: new(uint64(1)), Term: &term, Index: &index}
}

// appendOf returns an append of member 2, the leader of term, with one entry for each of entryTerms.
func appendOf(term, prevIndex, prevTerm, commit uint64, entryTerms ...uint64) *raftpb.Message {
	m := message(raftpb.MsgApp, 2, term, prevIndex)
	m.LogTerm, m.Commit = &prevTerm, &commit
	for i, t := range entryTerms {
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(prevIndex + 1 + uint64(i)), Term: &t})
	}
	return m
}

func proposal(term uint64, size int) *raftpb.Message {
	m := message(raftpb.MsgProp, 1, term, 0)
	m.Entries = []*raftpb.Entry{{Data: make([]byte, size)}}
	return m
}

func (m *member) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *member) receive(msg *raftpb.Message) {
	m.t.Helper()
	m.check(m.Step(msg))
	m.run()
}

// run runs the Ready loop until it is idle or blocked. Queued entries are written only by sync, but
// a write of the commit index alone completes at once.
func (m *member) run() {
	for {
		if m.blocked == nil {
			rd, ok := m.Ready(m.now)
			if !ok {
				return
			}
			m.blocked = &rd
			m.Save()
		}
		if m.HasWrite() && len(m.queued.Entries) == 0 {
			m.write()
		}
		if m.Blocked() {
			return
		}
		rd := m.blocked
		if !raft.IsEmptySnap(rd.Snapshot) {
			m.check(m.log.ApplySnapshot(rd.Snapshot))
		}
		m.check(m.log.Append(rd.Entries))
		m.blocked, m.sent, m.states = nil, append(m.sent, rd.Messages...), append(m.states, rd.ReadStates...)
		m.applied += uint64(len(rd.CommittedEntries))
		m.Advance()
	}
}

// write completes the write in progress, or else the next one.
func (m *member) write() {
	m.NextWrite()
	m.commit = max(m.commit, m.writing.HardState.GetCommit())
	m.Written()
}

func (m *member) sync() {
	m.write()
	m.run()
}

// take returns the sent messages of one type, and forgets all sent messages.
func (m *member) take(typ raftpb.MessageType) []*raftpb.Message {
	sent := m.sent
	m.sent = nil
	return slices.DeleteFunc(sent, func(msg *raftpb.Message) bool { return msg.GetType() != typ })
}

func (m *member) wantAcks(want ...uint64) {
	m.t.Helper()
	var got []uint64
	for _, msg := range m.take(raftpb.MsgAppResp) {
		got = append(got, msg.GetIndex())
	}
	if !slices.Equal(got, want) {
		m.t.Errorf("acknowledged indexes %v, want %v", got, want)
	}
}

func TestFollowerAcknowledgesEachEntryAfterItsOwnSync(t *testing.T) {
	m := newFollower(t)
	m.receive(appendOf(1, 1, 1, 1, 1))
	m.NextWrite()
	m.receive(appendOf(1, 2, 1, 1)) // The response to an empty append also acknowledges index 2.
	m.receive(appendOf(1, 2, 1, 1, 1))
	m.wantAcks()
	m.sync()
	m.wantAcks(2, 2)
	m.sync()
	m.wantAcks(3)
	m.receive(appendOf(1, 3, 1, 3))
	m.wantAcks(3)
}

func TestFollowerAppliesAndAnswersHeartbeatsDuringSync(t *testing.T) {
	m := newFollower(t)
	m.receive(appendOf(1, 1, 1, 2, 1, 1))
	m.NextWrite()
	m.receive(message(raftpb.MsgHeartbeat, 2, 1, 0))
	if got := len(m.take(raftpb.MsgHeartbeatResp)); got != 1 || m.applied != 2 {
		t.Errorf("sent %d heartbeat responses and applied index %d, want 1 and 2", got, m.applied)
	}
}

func TestLeaderCountsItselfOnlyAfterItsSync(t *testing.T) {
	m := newLeader(t)
	m.receive(proposal(0, 1))
	if got := len(m.take(raftpb.MsgApp)); got != 2 {
		t.Errorf("sent %d appends before the sync, want 2", got)
	}
	if m.receive(message(raftpb.MsgAppResp, 2, 2, 3)); m.applied != 2 {
		t.Fatal("the leader committed an entry that only one member has synced")
	}
	if m.sync(); m.applied != 3 {
		t.Error("the leader did not commit an entry that two members have synced")
	}
}

func TestAppliedWriteCoversEntriesThatOnlyFollowersHaveSynced(t *testing.T) {
	m := newLeader(t)
	m.receive(proposal(0, 1))
	m.NextWrite()
	m.receive(proposal(0, 1))
	if !m.IsWritten(m.AppliedWrite()) {
		t.Error("the state machine has to wait for entries that it has not applied")
	}
	var writes []uint64
	for index := uint64(3); index <= 4; index++ {
		m.receive(message(raftpb.MsgAppResp, 2, 2, index))
		if m.receive(message(raftpb.MsgAppResp, 3, 2, index)); m.applied != index {
			t.Fatalf("applied index %d, want %d", m.applied, index)
		}
		writes = append(writes, m.AppliedWrite())
	}
	for i, w := range writes {
		before := m.IsWritten(w)
		if m.sync(); before || !m.IsWritten(w) {
			t.Errorf("index %d: IsWritten is %v before its sync and %v after it", i+3, before, m.IsWritten(w))
		}
	}
}

func TestCommitIndexAloneIsWrittenOnlyByFlush(t *testing.T) {
	m := newFollower(t)
	m.receive(appendOf(1, 1, 1, 1, 1))
	m.sync()
	if m.receive(appendOf(1, 2, 1, 2)); m.commit == 2 {
		t.Error("a change of the commit index caused a write")
	}
	w := m.Flush()
	if m.IsWritten(w) || !m.HasWrite() {
		t.Fatal("Flush did not request a write")
	}
	if m.write(); m.commit != 2 || !m.IsWritten(w) {
		t.Errorf("the commit index on disk is %d, want 2", m.commit)
	}
}

func TestUnusualReadyWaitsForQueuedWrites(t *testing.T) {
	vote := message(raftpb.MsgVote, 3, 2, 9)
	vote.LogTerm = new(uint64(1))
	snap := message(raftpb.MsgSnap, 2, 1, 0)
	snap.Snapshot = snapshot(9, 1)
	change := appendOf(1, 3, 1, 1, 1)
	change.Entries[0].Type = raftpb.EntryConfChange.Enum()
	for name, msg := range map[string]*raftpb.Message{"vote": vote, "snapshot": snap, "configuration change": change, "new term": appendOf(2, 3, 1, 1, 2)} {
		t.Run(name, func(t *testing.T) {
			m := newFollower(t)
			m.receive(appendOf(1, 1, 1, 1, 1))
			m.NextWrite()
			m.receive(appendOf(1, 2, 1, 1, 1))
			m.receive(msg)
			for range 2 {
				if m.blocked == nil || m.Pipelined() || len(m.sent) > 0 {
					t.Fatal("the loop did not wait for the queued writes")
				}
				m.sync()
			}
			if len(m.sent) != 3 || m.sent[0].GetIndex() != 2 || m.sent[1].GetIndex() != 3 {
				t.Errorf("sent %v, want both earlier acknowledgments and then the response", m.sent)
			}
		})
	}
}

func TestEntryThatReplacesSyncedEntryWaitsForItsOwnSync(t *testing.T) {
	m := newFollower(t)
	m.receive(appendOf(1, 1, 1, 1, 1, 1, 1))
	m.sync()
	m.receive(appendOf(2, 1, 1, 1))
	m.wantAcks(4, 1)
	before := m.Stats().Synchronous
	if m.receive(appendOf(2, 1, 1, 1, 2)); m.Stats().Synchronous != before+1 {
		t.Error("a Ready that truncates the log was pipelined")
	}
	m.wantAcks(2)
	m.receive(appendOf(2, 2, 2, 1, 2))
	m.wantAcks()
	m.sync()
	m.wantAcks(3)
}

func TestLoopStopsWhileDiskIsFarBehind(t *testing.T) {
	for name, delay := range map[string]func(*member){
		"time": func(m *member) {
			for range maxWriteTicks {
				m.Tick()
			}
			m.run()
		},
		"size": func(m *member) { m.receive(proposal(0, maxQueuedBytes)) },
	} {
		m := newLeader(t)
		m.receive(proposal(0, 1))
		m.NextWrite()
		m.Tick()
		if m.run(); m.blocked != nil {
			t.Fatalf("%s: the loop stopped after one tick", name)
		}
		if delay(m); m.blocked == nil || m.Stats().Stalls != 1 {
			t.Errorf("%s: the loop did not stop", name)
		}
		if m.sync(); m.blocked != nil {
			t.Errorf("%s: the loop did not continue after the sync", name)
		}
	}
}

func TestReadysAreNotPipelinedForSomeTimeAfterStall(t *testing.T) {
	m := newLeader(t)
	m.receive(proposal(0, 1))
	m.NextWrite()
	for range maxWriteTicks {
		m.Tick()
	}
	m.run()
	m.sync()
	for tick := range backoffTicks + 1 {
		m.receive(proposal(0, 1))
		if pipelined := m.Stats().Unsynced > 0; pipelined != (tick == backoffTicks) {
			t.Fatalf("%d ticks after the stall, pipelined = %v", tick, pipelined)
		}
		m.Tick()
	}
}

func TestLeaderSendsConsecutiveProposalsOfItsTermInOneAppend(t *testing.T) {
	m := newLeader(t)
	for _, term := range []uint64{0, 2, 0, 1} {
		m.check(m.Step(proposal(term, 1)))
	}
	m.run()
	if got := m.take(raftpb.MsgApp); len(got) != 2 || len(got[0].Entries) != 3 {
		t.Errorf("sent %v, want three entries in one append for each follower", got)
	}
}

func TestProposalIsNotBatchedIfRaftWouldDropIt(t *testing.T) {
	m := newLeader(t)
	m.check(m.Step(proposal(0, 1)))
	m.Raft().TransferLeader(2)
	if err := m.Step(proposal(0, 1)); err != raft.ErrProposalDropped {
		t.Errorf("Step() = %v during a leadership transfer, want %v", err, raft.ErrProposalDropped)
	}
	if m.run(); m.Stats().Unsynced != 1 {
		t.Errorf("appended %d entries, want the one that preceded the transfer", m.Stats().Unsynced)
	}
}

// read begins a read, and returns its round and the heartbeats that were sent for it.
func (m *member) read() (round uint64, heartbeats []*raftpb.Message) {
	round = m.Read()
	m.run()
	return round, m.take(raftpb.MsgHeartbeat)
}

func (m *member) confirm(heartbeat *raftpb.Message) []ReadIndex {
	resp := message(raftpb.MsgHeartbeatResp, 2, 2, 0)
	resp.Context = heartbeat.Context
	m.receive(resp)
	return m.ReadIndexes()
}

func TestReadWaitsForPacedRoundThatBeginsAfterIt(t *testing.T) {
	m := newLeader(t)
	first, early := m.read()
	second, none := m.read()
	if len(early) != 2 || len(none) != 0 || second != first+1 || m.Deadline() != minRoundInterval {
		t.Fatalf("rounds %d and %d sent %d and %d heartbeats, with deadline %v", first, second, len(early), len(none), m.Deadline())
	}
	m.now = minRoundInterval
	third, late := m.read()
	if third != second || len(late) != 2 || m.Deadline() != math.MaxInt64 {
		t.Fatalf("round %d sent %d heartbeats while round %d was in flight, want round %d and 2", third, len(late), first, second)
	}
	if got := m.confirm(early[0]); !slices.Equal(got, []ReadIndex{{first, 2}}) {
		t.Errorf("the first heartbeat gave %v, want only the first round", got)
	}
	if got := m.confirm(late[0]); !slices.Equal(got, []ReadIndex{{second, 2}}) {
		t.Errorf("the second heartbeat gave %v, want the second round", got)
	}
}

func TestReadyContainsOnlyCallersOwnReadStates(t *testing.T) {
	m := newLeader(t)
	m.Raft().ReadIndex([]byte(roundPrefix))
	_, heartbeats := m.read()
	if m.confirm(heartbeats[len(heartbeats)-1]); len(m.states) != 1 || string(m.states[0].RequestCtx) != roundPrefix {
		t.Errorf("the loop received %v, want only its own read state", m.states)
	}
}

func TestReadIsAbandonedWithoutLeadership(t *testing.T) {
	m := newLeader(t)
	inFlight, _ := m.read()
	m.receive(appendOf(3, 2, 2, 2))
	later, _ := m.read()
	if got := m.ReadIndexes(); !slices.Equal(got, []ReadIndex{{inFlight, 0}, {later, 0}}) {
		t.Errorf("got %v, want both rounds without an index", got)
	}
}

func TestUnansweredRoundsAreBoundedAndSlowDown(t *testing.T) {
	m := newLeader(t)
	for range maxRounds + 1 {
		m.read()
		m.now += minRoundInterval
	}
	if got := m.ReadIndexes(); !slices.Equal(got, []ReadIndex{{1, 0}}) {
		t.Errorf("got %v, want the oldest round abandoned", got)
	}
	if _, heartbeats := m.read(); len(heartbeats) > 0 {
		t.Error("the interval between rounds has not grown")
	}
}
