package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/health"
)

func TestBothEndsLogATransferWithWhatTheyKnowOfItsMotive(t *testing.T) {
	for name, tc := range map[string]struct {
		begin                 func(*testEngine, *raft.Status)
		atLeader, atSuccessor Motive
	}{
		"operator": {
			begin:       func(e *testEngine, _ *raft.Status) { e.Transfers.BeginRequest(e.now(), 3, true) },
			atLeader:    Motive{Reason: ForOperator},
			atSuccessor: Motive{Reason: ForOperator},
		},
		"shutdown": {
			begin:    func(e *testEngine, _ *raft.Status) { e.Transfers.BeginRequest(e.now(), 3, false) },
			atLeader: Motive{Reason: ForShutdown},
		},
		"health": {
			begin:    func(e *testEngine, status *raft.Status) { e.Health.BeginTransfer(e.now(), status) },
			atLeader: Motive{Reason: ForHealth, Cause: health.DamagedData},
		},
	} {
		leader, status := damagedLeader(t)
		tc.begin(leader, status)
		leader.send(message(raftpb.MsgTimeoutNow, 1, 3, 0))
		order := leader.send(message(raftpb.MsgTimeoutNow, 1, 3, 0)).M

		successor := newTestEngine(t, 3, arbitrated, 1, 2)
		successor.elect(1, 2, 3)
		successor.Receive(successor.now(), 1, message(raftpb.MsgHeartbeat, 1, 3, 0))
		successor.Receive(successor.now(), 1, order)
		successor.Receive(successor.now(), 2, message(raftpb.MsgTimeoutNow, 2, 3, 0)) // That member does not lead.

		for e, why := range map[*testEngine]Motive{leader: tc.atLeader, successor: tc.atSuccessor} {
			want := []LoggedTransfer{{Term: 6, From: 1, To: 3, Motive: why}}
			if got := e.Transfers.Log(); !slices.Equal(got, want) {
				t.Errorf("%s: the log is %+v, want %+v", name, got, want)
			}
		}
	}
}

func TestLogKeepsOnlyTheLatestTransfers(t *testing.T) {
	const last = 3 * maxLoggedTransfers
	var transfers Transfers
	for term := range uint64(last) {
		transfers.logOrder(&raftpb.Message{Term: &term}, Motive{})
	}

	if log := transfers.Log(); len(log) != maxLoggedTransfers || log[len(log)-1].Term != last {
		t.Errorf("the log is %+v, want %d transfers up to term %d", log, maxLoggedTransfers, last)
	}
}
