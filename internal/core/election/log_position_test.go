package election

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// Each case lists the messages that raft receives and sends, with the expected bounds after each
// message.
func TestTrackedBoundsOfLastLogEntryFollowAppendsAndResponses(t *testing.T) {
	reject := func(term, index uint64) *raftpb.Message {
		m := acceptMsg(2, 1, term, index)
		m.Reject = new(true)
		return m
	}
	campaign := func(typ raftpb.MessageType, term, lastTerm, last uint64) *raftpb.Message {
		m := msg(typ, 2, 3, term)
		m.LogTerm, m.Index = &lastTerm, &last
		return m
	}
	type step struct {
		m           *raftpb.Message
		known       bool
		lower, high entry
	}
	for name, steps := range map[string][]step{
		"after startup, entries of the first leader do not rule out a longer log on disk": {
			{appendMsg(1, 2, 5, 4, 9, 5, 5), false, entry{}, entry{5, 11}},
			{acceptMsg(2, 1, 5, 11), false, entry{5, 11}, entry{5, 11}},
			// An empty append shows where the leader's log ends.
			{appendMsg(1, 2, 5, 5, 11), false, entry{5, 11}, entry{5, 11}},
			{acceptMsg(2, 1, 5, 11), true, entry{5, 11}, entry{5, 11}},
		},
		"a second leader makes the position known": {
			{appendMsg(1, 2, 5, 4, 9, 5), false, entry{}, entry{5, 10}},
			{appendMsg(3, 2, 6, 5, 10, 6), false, entry{}, entry{6, 11}},
			{acceptMsg(2, 3, 6, 11), true, entry{6, 11}, entry{6, 11}},
		},
		"unanswered appends raise only the upper bound": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 5, 10, 7), true, entry{5, 10}, entry{7, 11}},
			{appendMsg(1, 2, 7, 7, 11, 7), true, entry{5, 10}, entry{7, 12}},
			{acceptMsg(2, 1, 7, 11), true, entry{7, 11}, entry{7, 12}},
			{acceptMsg(2, 1, 7, 12), true, entry{7, 12}, entry{7, 12}},
		},
		"a rejected append does not raise the upper bound": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 7, 100, 7), true, entry{5, 10}, entry{7, 101}},
			{reject(7, 100), true, entry{5, 10}, entry{5, 10}},
		},
		"a rejection does not affect later appends": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 7, 100, 7), true, entry{5, 10}, entry{7, 101}},
			{appendMsg(1, 2, 7, 5, 10, 7, 7), true, entry{5, 10}, entry{7, 101}},
			{reject(7, 100), true, entry{5, 10}, entry{7, 12}},
		},
		"a rejection does not affect an append that follows the repair of the gap": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 7, 11, 7), true, entry{5, 10}, entry{7, 12}},
			{appendMsg(1, 2, 7, 5, 10, 7), true, entry{5, 10}, entry{7, 12}},
			{appendMsg(1, 2, 7, 7, 11, 7), true, entry{5, 10}, entry{7, 12}},
			{reject(7, 11), true, entry{5, 10}, entry{7, 12}},
		},
		"an append that never reached raft is dropped when the next one is rejected": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 5, 10, 7), true, entry{5, 10}, entry{7, 11}},
			{appendMsg(1, 2, 7, 7, 11, 7), true, entry{5, 10}, entry{7, 12}},
			{reject(7, 11), true, entry{5, 10}, entry{5, 10}},
		},
		"an append that was overtaken on its way to raft stays pending": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 7, 11, 7), true, entry{5, 10}, entry{7, 12}},
			{appendMsg(1, 2, 7, 5, 10, 7), true, entry{5, 10}, entry{7, 12}},
			{acceptMsg(2, 1, 7, 11), true, entry{7, 11}, entry{7, 12}},
			{acceptMsg(2, 1, 7, 12), true, entry{7, 12}, entry{7, 12}},
		},
		"a new leader may truncate the log": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 3, 8, 3), true, entry{3, 9}, entry{5, 10}},
			{acceptMsg(2, 1, 7, 9), true, entry{3, 9}, entry{5, 10}},
			{appendMsg(1, 2, 7, 3, 9, 7), true, entry{3, 9}, entry{7, 10}},
			{acceptMsg(2, 1, 7, 10), true, entry{7, 10}, entry{7, 10}},
		},
		"responses of another term are ignored": {
			{campaign(raftpb.MsgVote, 6, 5, 10), true, entry{5, 10}, entry{5, 10}},
			{appendMsg(1, 2, 7, 5, 10, 7), true, entry{5, 10}, entry{7, 11}},
			{acceptMsg(2, 1, 6, 11), true, entry{5, 10}, entry{7, 11}},
		},
		"a pre-vote reveals the log end and keeps pending appends": {
			{appendMsg(1, 2, 7, 5, 10, 7), false, entry{}, entry{7, 11}},
			{campaign(raftpb.MsgPreVote, 8, 5, 10), true, entry{5, 10}, entry{7, 11}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var p position
			for i, s := range steps {
				switch s.m.GetType() {
				case raftpb.MsgApp:
					p.deliver(s.m)
				case raftpb.MsgAppResp:
					p.answer(s.m, entry{^uint64(0), 0})
				default:
					p.campaigned(s.m)
				}
				if p.known != s.known || p.lower != s.lower || p.highest() != s.high {
					t.Fatalf("step %d: known %v, %v to %v; want %v, %v to %v", i, p.known, p.lower, p.highest(), s.known, s.lower, s.high)
				}
			}
		})
	}
}

// A leader's log may hold more entries than it has sent, so the end of that log is unknown until
// the member follows a new leader.
func TestLeadersLastLogEntryIsUnknownUntilItBecomesFollower(t *testing.T) {
	var p position
	p.set(entry{5, 10})
	p.appended(appendMsg(2, 1, 6, 5, 10, 6))
	if p.known {
		t.Error("a leader's position is considered known from the appends it sent")
	}
	p.deliver(appendMsg(1, 2, 7, 6, 11, 7))
	p.answer(acceptMsg(2, 1, 7, 12), entry{^uint64(0), 0})
	if !p.known || p.lower != (entry{7, 12}) {
		t.Errorf("position after following a new leader = %+v, want known at {7 12}", p)
	}
}

// The position is known once the follower has acknowledged everything that the leader reports
// having sent.
func TestLastLogEntryIsKnownOnceFollowerAcksAllThatLeaderSent(t *testing.T) {
	var p position
	p.deliver(appendMsg(1, 2, 5, 4, 9, 5))
	p.answer(acceptMsg(2, 1, 5, 10), entry{5, 11})
	if p.known {
		t.Error("the position is known although the leader has sent more entries")
	}
	p.deliver(appendMsg(1, 2, 5, 5, 10, 5))
	p.answer(acceptMsg(2, 1, 5, 11), entry{5, 11})
	if !p.known || p.highest() != (entry{5, 11}) {
		t.Errorf("%+v", p)
	}
}

// When the tracking buffers overflow, the upper bound must stay conservative.
func TestLogPositionTrackingUsesBoundedMemory(t *testing.T) {
	var p position
	p.set(entry{5, 0})
	for i := range uint64(1000) {
		p.deliver(appendMsg(1, 2, 6, 6, i, 6))
	}
	if len(p.pending) > maxPendingAppends || p.highest() != (entry{6, 1000}) {
		t.Errorf("%d pending appends with upper bound %v, want at most maxPendingAppends and {6 1000}", len(p.pending), p.highest())
	}
	p.deliver(appendMsg(3, 2, 7, 5, 0))
	if len(p.pending) > maxPendingAppends || p.highest() != (entry{6, 1000}) {
		t.Errorf("after a new leader's append, %d are pending with upper bound %v", len(p.pending), p.highest())
	}
	var q position
	for i := range uint64(100) {
		q.deliver(appendMsg(1, 2, 200, i, i, i+1))
	}
	if len(q.termRuns) > maxTermRuns {
		t.Errorf("%d term runs, want at most maxTermRuns", len(q.termRuns))
	}
}
