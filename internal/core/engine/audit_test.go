package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
)

func newAuditedEngine(t *testing.T) *testEngine {
	p := newTestEngine(t, 3, func(c *Config) { arbitrated(c); c.Audit = true }, 1, 2)
	p.elect(1, 2, 3)
	p.pass(auditEvery)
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
		p.Audit.orderedFrame(1, 1, 1, entry[0].Data)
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
