package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
)

func newAuditedEngine(t *testing.T) *testEngine {
	p := newTestEngine(t, 3, func(c *Config) { arbitrated(c); c.Audit = true }, 1, 2)
	p.elect(1, 2, 3)
	p.pass(promptRuns.Interval)
	return p
}

// The engine must emit one batch at a time and limit the input that waits for the next batch.
func TestBacklogOfSlowAuditorIsBounded(t *testing.T) {
	p := newAuditedEngine(t)
	if p.Take().Audit == nil {
		t.Fatal("the engine emitted no audit batch")
	}
	entry, packet := []*raftpb.Entry{{Data: make([]byte, 1<<20)}}, make([]byte, audit.MaxMessage)
	for range 1000 {
		p.Stored(p.now(), nil, entry)
		p.Audit.sentFrame(1, 1, entry[0].Data)
		p.Audit.Frame(p.now(), 1, packet, true)
	}
	p.Audit.Frame(p.now(), 2, packet, true)
	if p.pass(100 * ms); p.Take().Audit != nil {
		t.Fatal("the engine emitted a second batch before Audited was called")
	}
	p.Audited(p.now(), &audit.Output{})
	p.pass(ms)

	in := p.Take().Audit
	if len(in.Facts) != maxFactBytes>>20 || len(in.Packets) != maxPacketBytes/audit.MaxMessage+1 {
		t.Errorf("batch has %d facts and %d packets, want exactly as many as the limits allow", len(in.Facts), len(in.Packets))
	}

	// The auditor must know that it has missed entries, or it would compare a log that no longer exists.
	if len(in.Entries) > maxFactBytes>>20 || !in.LogReplaced {
		t.Errorf("batch has %d entries and LogReplaced = %v, want at most %d and true",
			len(in.Entries), in.LogReplaced, maxFactBytes>>20)
	}
}

func TestRaftMessagesDoNotShowThatPeersStatementsCanArrive(t *testing.T) {
	e, _ := newStrictFollower(t)
	e.pass(time.Second)
	e.claims(2, raftpb.MsgHeartbeat)

	if heardAt := e.Audit.byPeer.of(2).heardAt; heardAt != 0 {
		t.Errorf("the peer counts as heard at %v", heardAt)
	}
}

func TestMemberJudgesAnElectionOnlyOnceItHasCaughtUp(t *testing.T) {
	const commit = 10
	for name, tc := range map[string]struct {
		answers bool
		applied uint64
		stored  []*raftpb.Entry
		lags    bool
	}{
		"caught up":     {answers: true, applied: commit},
		"hung disk":     {applied: commit, lags: true},
		"stalled apply": {answers: true, applied: commit - 1, lags: true},
		"inflated commit index": {
			answers: true,
			applied: 2,
			stored: []*raftpb.Entry{
				{Term: new(uint64(claimedTerm)), Index: new(uint64(3))},
				{Term: new(uint64(claimedTerm)), Index: new(uint64(4))},
			},
		},
	} {
		a := newAuditedEngine(t).Audit
		a.configured(&election.Members{Applied: tc.applied})

		// A later append must not move the mark, or a member would always lag under load.
		for _, index := range []uint64{commit, 2 * commit} {
			m := newMessage(raftpb.MsgApp, 2, 3, claimedTerm, nil)
			m.Commit = &index
			a.received(a.peers.get(2), m)
		}
		a.stored(tc.stored, termClaim{})
		if tc.answers {
			a.sent([]*raftpb.Message{newMessage(raftpb.MsgHeartbeatResp, 3, 2, claimedTerm, nil)})
		}

		if got := a.lagsElectionOf(a.byPeer.of(2)); got != tc.lags {
			t.Errorf("%s: the member lags: %v, want %v", name, got, tc.lags)
		}
	}
}

// An earlier process may have cast the deciding vote in any term before the one in which raft restarts.
// The auditor knows nothing of that vote, so it would suspect the leader of such a term.
func TestLeaderOfATermBeforeTheRestartIsNotAudited(t *testing.T) {
	const startTerm = 7

	for term, want := range map[uint64]bool{startTerm - 1: false, startTerm: true} {
		e := newTestEngine(t, 1, func(c *Config) { c.Audit = true }, 2, 3)
		e.Position(startTerm, 1, 1)
		e.Audit.received(e.Audit.peers.get(2), newMessage(raftpb.MsgHeartbeat, 2, 1, term, nil))

		got := slices.ContainsFunc(e.Audit.batch.Facts, func(f audit.Fact) bool { return f.Kind == audit.Leads })
		if got != want {
			t.Errorf("the leader of term %d is audited: %v, want %v", term, got, want)
		}
	}
}

// newIdleAudit returns an engine whose auditor has just run, and has asked for its next step in a second.
func newIdleAudit(t *testing.T) *testEngine {
	e := newTestEngine(t, 1, func(c *Config) { c.Audit = true }, 2, 3)
	e.pass(promptRuns.Interval)
	e.Take()
	e.Audited(e.now(), &audit.Output{Next: e.at + time.Second})
	return e
}

func TestOnlyUrgentInputWakesAuditorPromptly(t *testing.T) {
	store := func(size int) func(*testEngine) {
		return func(e *testEngine) { e.Stored(e.now(), nil, []*raftpb.Entry{entryOf6(1, size)}) }
	}
	summaryAfter := func(before []byte) func(*testEngine) {
		return func(e *testEngine) { e.Audit.noteSummary(&auditPeer{summary: before}, []byte{2}) }
	}
	vote := func(e *testEngine) { e.send(newMessage(raftpb.MsgVoteResp, 1, 2, claimedTerm, nil)) }
	packet := func(e *testEngine) { e.Audit.Frame(e.now(), 2, []byte{0}, true) }
	newPeer := func(e *testEngine) {
		const id fabric.MemberID = 4
		e.meet(id)
		e.peers.get(id).features.Audit = true
		e.seesFollow(id, 2)
	}

	for name, tc := range map[string]struct {
		input func(*testEngine)
		want  time.Duration
	}{
		"a packet":         {input: packet, want: 0},
		"a new peer's row": {input: newPeer, want: 0},
		"a vote":           {input: vote, want: audit.SignInterval},
		"a large entry":    {input: store(promptBytes), want: audit.SignInterval},
		"a small entry":    {input: store(100), want: audit.RangeInterval},
		"a first summary":  {input: summaryAfter(nil), want: 0},
		"a later summary":  {input: summaryAfter([]byte{1}), want: time.Second},
	} {
		e := newIdleAudit(t)
		tc.input(e)
		if got := e.Audit.deadline() - e.at; got != tc.want {
			t.Errorf("%s wakes the auditor after %v, want %v", name, got, tc.want)
		}
	}
}

func TestPacketsCannotKeepAuditorRunning(t *testing.T) {
	e := newIdleAudit(t)
	runs := 0
	for range 1000 {
		e.at += time.Millisecond
		e.Audit.Frame(e.now(), 2, []byte{0}, true)
		if e.Audit.advance(); e.Audit.running {
			runs++
			e.Audit.finishBatch(&audit.Output{Next: never})
		}
	}
	if least := int(time.Second / promptRuns.Interval); runs < least || runs > least+promptRuns.Burst {
		t.Errorf("the auditor ran %d times in a second, want %d and at most one burst", runs, least)
	}
}

func TestIdleAuditorRunsAlongWithOtherTimers(t *testing.T) {
	e := newIdleAudit(t)
	e.at += idleAuditAfter
	e.Advance(e.now())

	if e.Take().Audit == nil {
		t.Error("the engine emitted no audit batch")
	}
}
