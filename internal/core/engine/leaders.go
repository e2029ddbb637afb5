package engine

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// leaders lets only one member act as the leader of each term (invariant A4). Raft follows whoever
// sends it an append with a current term, so any follower could otherwise fork another's log.
//
// The first member to claim a term is followed, whether or not it is known, because a member that
// lags may not know its leader yet. A rival takes its place only if a majority supports the rival, or
// if the first claimant has fallen silent without ever having had support.
type leaders struct {
	*env

	// claims is sorted by term. It has an element for each term, and not just the highest, because raft
	// may never see the message that began one.
	//
	// Invariant: no claim has a term below raftTerm.
	claims   []termClaim
	raftTerm uint64 // the highest that raft has shown in a message

	votedFor  fabric.MemberID // in votedTerm
	votedTerm uint64
	voters    []fabric.MemberID // empty while the configuration is unknown
}

// A termClaim records the member that is followed in a term.
type termClaim struct {
	term    uint64
	leader  fabric.MemberID
	heardAt time.Duration
	// passedUntil is an election timeout after a message of the leader was last passed to raft.
	passedUntil time.Duration
	// replaced is true if another member was followed in this term before.
	replaced bool
	// sentIndex is the highest index that this member has sent in an append, if it leads the term.
	sentIndex uint64
}

const (
	// maxTermClaims bounds leaders.claims. The claims to the highest terms are forgotten first.
	maxTermClaims = 16
	// defaultRaftTimeout stands in for Config.RaftTimeout if that is not set. It is etcd's default.
	defaultRaftTimeout = time.Second
)

func (v *env) raftTimeout() time.Duration { return cmp.Or(v.cfg.RaftTimeout, defaultRaftTimeout) }

// speaksForLeader reports whether raft takes m on the authority of the leader of its term.
func speaksForLeader(m *raftpb.Message) bool {
	return isFromLeader(m) || m.GetType() == raftpb.MsgReadIndexResp
}

func (l *leaders) configured(m *election.Members) {
	l.voters = append(l.voters[:0], m.Voters...)
}

// sent learns raft's term, vote and role from its outgoing messages.
func (l *leaders) sent(msgs []*raftpb.Message) {
	for _, m := range msgs {
		term := m.GetTerm()
		if wire.ShowsTerm(m) && term > l.raftTerm {
			l.raftTerm = term
			l.claims = slices.DeleteFunc(l.claims, func(c termClaim) bool { return c.term < term })
		}

		switch {
		case isFromLeader(m) && term == l.raftTerm:
			c := l.claim(term, l.cfg.Self)
			c.leader = l.cfg.Self
			c.heardAt = l.now
			if m.GetType() == raftpb.MsgApp {
				c.sentIndex = max(c.sentIndex, m.GetIndex()+uint64(len(m.Entries)))
			}
		case m.GetType() == raftpb.MsgVoteResp && !m.GetReject():
			l.votedFor = addressee(m)
			l.votedTerm = term
		}
	}
}

// claim returns the claim to term. If there is none, it records that of first.
func (l *leaders) claim(term uint64, first fabric.MemberID) *termClaim {
	i := 0
	for i < len(l.claims) && l.claims[i].term < term {
		i++
	}

	if i == len(l.claims) || l.claims[i].term != term {
		if len(l.claims) == maxTermClaims {
			l.claims = l.claims[:maxTermClaims-1]
			i = min(i, len(l.claims))
		}
		l.claims = slices.Insert(l.claims, i, termClaim{term: term, leader: first})
	}
	return &l.claims[i]
}

// admit reports whether m may be passed to raft as far as the leader of its term is concerned.
func (l *leaders) admit(from fabric.MemberID, m *raftpb.Message) bool {
	// Raft answers a message of a past term, so that its sender steps down.
	if !speaksForLeader(m) || m.GetTerm() < l.raftTerm {
		return true
	}

	c := l.claim(m.GetTerm(), from)
	if c.leader != from {
		l.settle(c, from)
	}
	if c.leader != from {
		return false
	}

	c.heardAt = l.now
	return true
}

// refused records that m, which admit has let through, is not passed to raft after all. Its sender loses a
// claim of which raft knows nothing, or it could reserve a term that another member is about to win.
func (l *leaders) refused(from fabric.MemberID, m *raftpb.Message) {
	l.claims = slices.DeleteFunc(l.claims, func(c termClaim) bool {
		return c.term == m.GetTerm() && c.leader == from && c.passedUntil == 0
	})
}

// settle decides between the member that is followed in c and a rival, and reports the conflict.
func (l *leaders) settle(c *termClaim, rival fabric.MemberID) {
	refused := rival
	if l.prevails(rival, c) {
		refused = c.leader
		c.leader = rival
		c.replaced = true
	}

	if l.isImpostor(refused, c) {
		l.report(audit.Finding{Member: refused, Verdict: audit.Impostor},
			"member %s acted as the leader of term %d, which %s leads, and is refused", refused, c.term, c.leader)
		return
	}

	// Both may be honest, because a third member may have voted for both.
	l.report(audit.Finding{Involved: audit.Involve(refused, c.leader), Verdict: audit.TwoLeaders},
		"%s and %s both act as the leader of term %d, and this member follows %s. "+
			"One of them is faulty, or a member has voted for both", refused, c.leader, c.term, c.leader)
}

// prevails reports whether rival takes the place of the member that is followed in c.
func (l *leaders) prevails(rival fabric.MemberID, c *termClaim) bool {
	if c.leader == l.cfg.Self || l.followsAnother(rival, c.term) {
		return false
	}
	if l.hasMajority(rival, c.term) {
		return !l.hasMajority(c.leader, c.term) || l.followsAnother(c.leader, c.term)
	}

	// Stock members publish no rows, so the true leader may be unable to show a majority.
	isSilent := l.now-c.heardAt >= l.raftTimeout()
	isUnsupported := !slices.ContainsFunc(l.electorate(), func(id fabric.MemberID) bool {
		return id != c.leader && l.supports(id, c.leader, c.term)
	})
	return isSilent && isUnsupported
}

// isImpostor reports whether id certainly has no right to the term of c.
func (l *leaders) isImpostor(id fabric.MemberID, c *termClaim) bool {
	p := l.peers.get(id)
	if p == nil {
		return l.hasMajority(c.leader, c.term)
	}

	// Anybody can post a message in the name of a peer that is not connected.
	return p.hasRoute() && l.followsAnother(id, c.term)
}

// followsAnother reports whether id has acknowledged another member as the leader of term.
func (l *leaders) followsAnother(id fabric.MemberID, term uint64) bool {
	p := l.peers.get(id)
	return p != nil && p.reader.Followed(term) != 0
}

// supports reports whether a voter is known to support candidate in term.
func (l *leaders) supports(voter, candidate fabric.MemberID, term uint64) bool {
	switch p := l.peers.get(voter); {
	case voter == candidate:
		return true
	case voter == l.cfg.Self:
		// Following the first claimant is no support, because that claimant may just have been faster.
		return l.votedTerm == term && l.votedFor == candidate
	default:
		return p != nil && p.reader.Followed(term) == candidate
	}
}

func (l *leaders) hasMajority(candidate fabric.MemberID, term uint64) bool {
	voters := l.electorate()
	supporters := 0
	for _, id := range voters {
		if l.supports(id, candidate, term) {
			supporters++
		}
	}
	return supporters > len(voters)/2
}

// electorate returns the voters. If they are unknown, it assumes that every member votes.
func (l *leaders) electorate() []fabric.MemberID {
	if len(l.voters) > 0 {
		return l.voters
	}

	ids := []fabric.MemberID{l.cfg.Self}
	for _, p := range l.peers.all {
		ids = append(ids, p.id)
	}
	return ids
}

// toRaft records a message that is being passed to raft.
func (l *leaders) toRaft(m *raftpb.Message) {
	if !isFromLeader(m) {
		return
	}

	for i := range l.claims {
		if c := &l.claims[i]; c.term == m.GetTerm() {
			c.passedUntil = l.now + l.raftTimeout()
		}
	}
}

// sentAsLeader returns the highest index that this member has sent in an append of the given term, or zero.
func (l *leaders) sentAsLeader(term uint64) uint64 {
	for _, c := range l.claims {
		if c.term == term {
			return c.sentIndex
		}
	}
	return 0
}

// current returns the claim of the leader from which raft takes entries now. It is zero if there is none.
func (l *leaders) current() termClaim {
	// Raft shows a higher term as soon as it has accepted one. If it does not, the program has refused the
	// message.
	for _, c := range slices.Backward(l.claims) {
		if c.term == l.raftTerm || l.now < c.passedUntil {
			return c
		}
	}
	return termClaim{}
}
