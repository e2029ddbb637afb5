package election

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A chooser selects the nominee from the members' rows. It has no state of its own.
type chooser struct {
	facts
	detector   *detector
	abstention *abstention
	budget     *budget
}

// candidate is a member that could be the nominee.
type candidate struct {
	id         fabric.MemberID
	lower      entry
	upper      entry
	lastResort bool
	endorsed   int           // number of peers that endorse it in this attempt
	timeout    time.Duration // its Config.ElectionTimeout
}

// choose returns the member to endorse, or 0 if there is none. It prefers the most up-to-date log,
// then the most endorsements so far, then the shortest election timeout, then the lowest ID. If settled
// is false, some logs may still be growing, and choose compares the upper bounds of their last entries.
func (ch *chooser) choose(attempt uint32, settled bool, excluded []fabric.MemberID) fabric.MemberID {
	// A member that cannot apply entries is the last resort. It is not chosen while another member can
	// win, even one that has failed in this election, nor while the old leader may return.
	applies := func(c candidate) bool { return !c.lastResort }
	mustApply := ch.detector.leaderMayReturn() || ch.best(attempt, settled, applies) != 0

	return ch.best(attempt, settled, func(c candidate) bool {
		if mustApply && c.lastResort {
			return false
		}
		return !slices.Contains(excluded, c.id)
	})
}

// best returns the best of the eligible members that can win, or 0 if there is none.
func (ch *chooser) best(attempt uint32, settled bool, eligible func(candidate) bool) fabric.MemberID {
	own := ch.raft.position.highest()
	highest := own
	for _, p := range ch.roster.peers {
		if ch.roster.isVoter(p.id) && ch.canBeNominee(p) {
			highest = maxEntry(highest, p.row.upper)
		}
	}

	var best candidate
	for _, half := range [...][]fabric.MemberID{ch.roster.members.Voters, ch.roster.members.Outgoing} {
		for _, id := range half {
			c, ok := ch.candidate(id)
			if !ok || !eligible(c) {
				continue
			}

			// An endorsement announces a vote, which raft gives only to a log that is not behind.
			end := c.logEnd(settled)
			if end.less(own) || !ch.winnable(end) {
				continue
			}

			c.endorsed = ch.endorsers(id, attempt)
			c.timeout = ch.roster.electionTimeout(id)
			if best.id == 0 || c.better(&best, highest, settled) {
				best = c
			}
		}

		// Consider outgoing voters only if no incoming voter can win.
		if best.id != 0 {
			break
		}
	}
	return best.id
}

// candidate describes a member, and reports whether it may be the nominee if its log is good enough.
func (ch *chooser) candidate(id fabric.MemberID) (candidate, bool) {
	if id == ch.cfg.Self {
		position := &ch.raft.position
		self := candidate{id: id, lower: position.lower, upper: position.highest(), lastResort: ch.raft.isLastResort()}
		return self, ch.raft.role != roleLeader
	}

	p := ch.roster.peer(id)
	if !ch.canBeNominee(p) || !ch.roster.isPresent(p) {
		return candidate{}, false
	}

	// This member hears the peer, but the peer needs to hear the votes of a majority.
	connected := ch.roster.majority(func(voter fabric.MemberID) bool {
		return voter == id || p.row.hears(voter)
	})
	// A leader that is alive but suspected by a majority is stuck, and must not be chosen again.
	stuck := ch.leader.claim.isLeader(id) && !p.row.is(flagSuspects)

	lastResort := p.row.is(flagApplyStalled) || ch.budget.shouldGiveWay(p)
	c := candidate{id: id, lower: p.row.lower, upper: p.row.upper, lastResort: lastResort}
	return c, connected && !stuck
}

// canBeNominee reports whether a peer has joined this election and is free to endorse itself.
func (ch *chooser) canBeNominee(p *peer) bool {
	joined := ch.roster.participates(p) && p.row.fences(ch.leader.claim.term)
	return joined && p.row.is(flagCanEndorse) && !p.row.is(flagPledged)
}

// winnable reports whether enough peers are responsive and could join this member in endorsing a
// log that ends at the given entry.
func (ch *chooser) winnable(end entry) bool {
	return ch.roster.majorityWithSelf(func(p *peer) bool {
		return ch.abstention.canEndorse(p.id) && ch.roster.isPresent(p) && !end.less(p.row.upper)
	})
}

// endorsers returns the number of peers that endorse id in the given attempt.
func (ch *chooser) endorsers(id fabric.MemberID, attempt uint32) (n int) {
	want := endorsement{term: ch.leader.claim.term, attempt: attempt, nominee: id}
	for _, p := range ch.roster.peers {
		if ch.roster.isVoter(p.id) && ch.roster.participates(p) && p.row.endorsement == want {
			n++
		}
	}
	return n
}

// logEnd returns the candidate's last log entry if the logs have stopped growing (settled), and
// otherwise the highest entry that its log may contain.
func (c *candidate) logEnd(settled bool) entry {
	if settled {
		return c.lower
	}
	return c.upper
}

// better reports whether c is a better nominee than o. All logs that reach highest count as equal.
func (c *candidate) better(o *candidate, highest entry, settled bool) bool {
	end := c.logEnd(settled)
	otherEnd := o.logEnd(settled)
	top := !end.less(highest)
	otherTop := !otherEnd.less(highest)

	switch {
	case top != otherTop:
		return top
	case !top && end != otherEnd:
		return otherEnd.less(end)
	case c.endorsed != o.endorsed:
		// Following the earlier endorsements avoids a split.
		return c.endorsed > o.endorsed
	case c.timeout != o.timeout:
		return c.timeout < o.timeout
	}
	return c.id < o.id
}

// A Standing holds what decides between two replicas that could campaign: the term and index of the
// last log entry, and a rank that breaks ties.
type Standing struct {
	LastTerm  uint64
	LastIndex uint64
	Rank      uint64
}

func (s Standing) last() entry {
	return entry{term: s.LastTerm, index: s.LastIndex}
}

// Behind reports whether the log of s is less up to date than that of o, so that o would not vote
// for s.
func (s Standing) Behind(o Standing) bool {
	return s.last().less(o.last())
}

// Outranks reports whether s is the better nominee. It applies the Arbiter's rule to logs that have
// stopped growing, with the rank in place of the member ID.
func (s Standing) Outranks(o Standing) bool {
	a := candidate{id: fabric.MemberID(s.Rank), lower: s.last()}
	b := candidate{id: fabric.MemberID(o.Rank), lower: o.last()}
	return a.better(&b, maxEntry(a.lower, b.lower), true)
}
