package byzantine

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// disruptions are further attacks that cause elections. They are judged by the number of those, because the
// audit's verdict depends on their timing.
var disruptions = []Attack{
	{
		Name:       "endless-returns",
		About:      "is a follower, and answers every leader from a higher term",
		AsFollower: true,
		raft:       provoke(skipTerm),
	},
	{
		Name:       "endless-claims",
		About:      "is a follower, and sends every leader a heartbeat of a higher term",
		AsFollower: true,
		raft:       provoke(pretendToLead),
	},
	{
		Name:       "endless-transfers",
		About:      "is a follower, and asks every leader to hand over",
		AsFollower: true,
		raft:       provoke(askForTransfer),
	},
	{
		Name:       "endless-mix",
		About:      "is a follower, and takes turns with all ways to cause elections",
		AsFollower: true,
		raft:       provoke(skipTerm, askForTransfer, pretendToLead, forceCampaign),
	},
}

// A provocation is one attempt to end the leader's term. It returns the messages to send.
type provocation func(l *Member) []*raftpb.Message

// provoke returns an attack that uses the given provocations in turn, one per Member.Interval.
func provoke(ways ...provocation) func(*Member, []*raftpb.Message) []*raftpb.Message {
	return func(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
		if len(msgs) > 0 {
			l.followElections(msgs)
			return msgs
		}

		period := max(int(l.Interval/SendInterval), 1)
		l.ticks++
		if l.ticks%period != 0 {
			return nil
		}
		return ways[l.ticks/period%len(ways)](l)
	}
}

// followElections learns raft's term, and the last leader that raft has answered, from its messages.
func (l *Member) followElections(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if wire.ShowsTerm(m) {
			l.term = max(l.term, m.GetTerm())
		}
		if m.GetType() == raftpb.MsgAppResp && m.GetTo() != 0 {
			l.leader = fabric.MemberID(m.GetTo())
		}
	}
}

// forceCampaign tells the attacker's own raft to campaign. Raft obeys a message without a term whenever it
// is a follower.
func forceCampaign(l *Member) []*raftpb.Message {
	self := uint64(l.self)
	l.injected = append(l.injected, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &self, To: &self})
	return nil
}

// skipTerm moves the attacker's own raft to the next term, from which it will answer the leader.
func skipTerm(l *Member) []*raftpb.Message {
	l.injected = append(l.injected, &raftpb.Message{
		Type: raftpb.MsgVoteResp.Enum(),
		From: new(uint64(l.victim())),
		To:   new(uint64(l.self)),
		Term: new(l.term + 1),
	})
	return nil
}

// pretendToLead is like skipTerm, but also sends the leader a heartbeat of the next term.
func pretendToLead(l *Member) []*raftpb.Message {
	skipTerm(l)
	return l.forge(raftpb.MsgHeartbeat, l.term+1, []fabric.MemberID{l.leader})
}

// askForTransfer asks the leader to hand over to the victim.
func askForTransfer(l *Member) []*raftpb.Message {
	return []*raftpb.Message{{
		Type: raftpb.MsgTransferLeader.Enum(),
		From: new(uint64(l.victim())),
		To:   new(uint64(l.leader)),
		Term: new(l.term),
	}}
}
