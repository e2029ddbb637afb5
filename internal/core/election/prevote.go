package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// preVotes keeps pre-votes from producing a second candidate. Raft grants any number of them, so
// two pre-candidates could both get a majority. A pre-vote therefore passes only if its sender ranks
// above the previous one.
type preVotes struct {
	*env
	roster *roster

	best  preCandidate  // the recent sender of a pre-vote that has the most up-to-date log
	until time.Duration // when best is forgotten

	ignoreGrants bool // grants for the local raft's last pre-vote are discarded
}

// note records a pre-vote that the local raft received or sent. The pre-candidate is
// remembered for two attempt timeouts, because its pre-vote may first wait for the pledges to its rivals.
func (v *preVotes) note(m *raftpb.Message) {
	sender := preCandidateOf(m)
	isBetter := sender.outranks(v.best) && v.roster.isConnected(sender.id)
	if v.hasBest() && !isBetter {
		return
	}

	if p := v.roster.peer(sender.id); p != nil {
		if v.within(preVotePause*v.cfg.Backoff, p.preVote.bestAt) {
			return
		}
		p.preVote.bestAt = v.now
	}

	v.best = sender
	v.until = v.now + 2*v.cfg.attemptTimeout()
}

// beginOwn records a pre-vote of the local raft that may go ahead.
func (v *preVotes) beginOwn(m *raftpb.Message) {
	v.ignoreGrants = false
	v.note(m)

	for _, p := range v.roster.peers {
		p.preVote.grantedOwn = false
	}
}

// countGrant records that raft has received a grant for its own pre-vote, and reports whether it has a majority.
func (v *preVotes) countGrant(from fabric.MemberID) bool {
	if p := v.roster.peer(from); p != nil {
		p.preVote.grantedOwn = true
	}
	return v.roster.majorityWithSelf(func(p *peer) bool { return p.preVote.grantedOwn })
}

// supersedeOwn records that an election has taken the place of the local raft's pre-vote.
func (v *preVotes) supersedeOwn() {
	v.ignoreGrants = v.mode == On
}

// liftLimits forgets the peers' futile pre-votes. The caller has seen a working leader, so those belong to
// an earlier outage.
func (v *preVotes) liftLimits() {
	for _, p := range v.roster.peers {
		p.preVote.liftLimit()
	}
}

// isOutranked reports whether a member that outranks the sender of m also asks for pre-votes.
func (v *preVotes) isOutranked(m *raftpb.Message) bool {
	sender := preCandidateOf(m)
	return v.hasBest() && v.best.id != sender.id && v.best.outranks(sender)
}

// hasBest reports whether best counts. A pre-candidate that cannot receive the grants of a majority outranks nobody.
func (v *preVotes) hasBest() bool {
	return v.now < v.until && v.roster.isConnected(v.best.id)
}

// preCandidate is a member that asks for pre-votes.
type preCandidate struct {
	id   fabric.MemberID
	last entry
}

func preCandidateOf(m *raftpb.Message) preCandidate {
	return preCandidate{id: fabric.MemberID(m.GetFrom()), last: namedEntry(m)}
}

// outranks reports whether c has a more up-to-date log than o, or an equal log and a lower ID.
func (c preCandidate) outranks(o preCandidate) bool {
	if c.last != o.last {
		return o.last.less(c.last)
	}
	return c.id < o.id
}

// preVotePause is the time after a futile pre-vote during which the same peer's further ones hold back no
// rival, in units of Config.Backoff. A member that floods pre-votes must leave raft's timers time to fire.
const preVotePause = 4

// peerPreVote limits how often the pre-votes of one peer take effect.
type peerPreVote struct {
	bestAt    time.Duration // when one last made the peer the best pre-candidate, or 0
	pledgedAt time.Duration // when one last led to a pledge, or 0
	grantOwed bool          // raft has received that one, but has not granted it yet

	grantedOwn      bool          // the peer has granted the local raft's latest pre-vote
	rowPledgedSince time.Duration // when the peer's row last began to show a pledge
}

// liftLimit lets the peer's next pre-vote take effect.
func (v *peerPreVote) liftLimit() {
	v.bestAt = 0
	v.pledgedAt = 0
}
