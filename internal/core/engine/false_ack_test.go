package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/audit"
)

func TestAckBeyondLeadersLogIsRefusedAndReported(t *testing.T) {
	last := after.LastIndex
	for name, tc := range map[string]struct {
		sent, stored, acked uint64
		wantPassed          bool
	}{
		"sent, and not stored yet":     {sent: last + 1, stored: last, acked: last + 1, wantPassed: true},
		"stored, and sent in snapshot": {sent: last + 1, stored: last + 9, acked: last + 9, wantPassed: true},
		"neither":                      {sent: last + 1, stored: last + 1, acked: last + 2},
	} {
		p := newQueryingFollower(t)
		p.receiveAnswer(1, after, after)
		p.receiveAnswer(2, after, after)

		app := newMessage(raftpb.MsgApp, 3, 1, 6, nil)
		app.Index = new(tc.sent - 1)
		app.Entries = []*raftpb.Entry{{Term: new(uint64(6)), Index: &tc.sent}}
		p.send(app)
		if tc.stored > last {
			p.Stored(p.now(), nil, []*raftpb.Entry{{Term: new(uint64(6)), Index: &tc.stored}})
		}
		p.Take()

		ack := newMessage(raftpb.MsgAppResp, 1, 3, 6, nil)
		ack.Index = &tc.acked
		passed := p.Receive(p.now(), 1, ack)
		reported := slices.ContainsFunc(p.Take().Findings, func(f audit.Finding) bool { return f.Verdict == audit.Fork })
		if passed != tc.wantPassed || reported == tc.wantPassed {
			t.Errorf("%s: passed %v and reported %v, want passed %v", name, passed, reported, tc.wantPassed)
		}
	}
}

func TestAckBeyondLogIsRefusedBeforeFirstAppendOfTerm(t *testing.T) {
	p := newQueryingFollower(t)
	p.send(newMessage(raftpb.MsgVote, 3, 1, 6, nil))

	for _, term := range []uint64{6, 7} {
		ack := newMessage(raftpb.MsgAppResp, 1, 3, term, nil)
		ack.Index = new(uint64(flipped))
		if p.Receive(p.now(), 1, ack) {
			t.Errorf("raft got the ack of term %d", term)
		}
	}
}
