package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/network/reach"
)

// newFullEngine returns the engine of one of voters, with all features other than ordered delivery,
// the audit and retries. It has just begun its startup query.
func newFullEngine(t testing.TB, self fabric.MemberID, voters []fabric.MemberID) *testEngine {
	e := newTestEngine(t, self, func(c *Config) {
		arbitrated(c)
		c.Links = &reach.LinkConfig{Heartbeat: 10 * ms, IdleHeartbeat: 200 * ms}
		c.RollbackDetection = true
		c.RaftTimeout = time.Second
		c.QuorumReads = true
		c.EarlyCommit = true
		c.Confirm = true
	})
	e.Position(5, 5, 1)

	can := Features{Rows: true, Native: true, QuorumReads: true, EarlyCommit: true, Confirms: true, Rollback: true}
	for _, id := range voters {
		if id != self {
			e.meet(id)
			e.Handshake(e.now(), id, 1, can)
		}
	}

	e.elect(voters...)
	e.Configured(e.now(), election.Members{Voters: voters, Applied: 1})
	return e
}

// BenchmarkAppendRound measures the work of three engines for one entry, from the leader's append
// until it has both acks.
func BenchmarkAppendRound(b *testing.B) {
	voters := []fabric.MemberID{1, 2, 3}
	var engines []*testEngine
	for _, id := range voters {
		engines = append(engines, newFullEngine(b, id, voters))
	}

	// finish does what a driver does after an input.
	var fromRow []*raftpb.Message
	var acked int
	finish := func(e *testEngine) {
		if e.Deadline() <= e.at {
			e.Advance(e.now())
		}
		if !e.Idle() {
			e.Take()
		}
		if e.Outbox.HasBroadcast() {
			e.Observe(e.now(), nil)
		}
		for range e.Outbox.Rows() {
			row, port, to, _ := e.NextRow(e.now())
			for _, id := range to {
				fromRow, _ = engines[id-1].Row(e.now(), &row, port, fromRow[:0])
				acked += len(fromRow)
			}
		}
	}

	// The messages point to these variables, so that a round need not allocate them.
	var previous, index uint64 = 0, 1
	entries := []*raftpb.Entry{{Term: new(uint64(5)), Index: &index, Data: make([]byte, 100)}}
	var appends, acks []*raftpb.Message
	for _, id := range voters[1:] {
		m := message(raftpb.MsgApp, 1, uint64(id), 0)
		m.Index = &previous
		m.Commit = &previous
		m.LogTerm = m.Term
		m.Entries = entries
		appends = append(appends, m)

		ack := message(raftpb.MsgAppResp, uint64(id), 1, 0)
		ack.Index = &index
		acks = append(acks, ack)
	}

	var frames []Frame
	round := func() {
		previous++
		index++
		for _, e := range engines {
			e.at += 100 * time.Microsecond
		}

		leader := engines[0]
		frames = leader.Send(leader.now(), appends, frames[:0])
		finish(leader)
		leader.Stored(leader.now(), nil, entries)
		finish(leader)

		for i, e := range engines[1:] {
			e.Receive(e.now(), 1, appends[i])
			finish(e)
			e.Stored(e.now(), nil, entries)
			finish(e)
			frames = e.Send(e.now(), acks[i:i+1], frames[:0])
			finish(e)
		}
	}

	for engines[0].at < 2*time.Second { // Get past the startup query.
		round()
	}

	acked = 0
	b.ReportAllocs()
	for b.Loop() {
		round()
	}
	if acked != 2*b.N {
		b.Errorf("the leader got %d acks in %d rounds", acked, b.N)
	}
}
