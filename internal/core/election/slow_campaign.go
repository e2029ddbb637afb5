package election

import "github.com/raftdv/dv/fabric"

// This file tells a slow campaign from a failed one. On a lossy network, rows still arrive promptly,
// because each replaces the one before, while raft's messages wait for retransmissions. The members
// could then agree on nominees much faster than any of them collects its votes. Each new campaign
// would void the votes in flight, and its own requests would have to cross the same network.

// slowCampaignMemory is how long a slow campaign is remembered, in units of Config.Backoff.
const slowCampaignMemory = 10

// noteSlowCampaign records and reports that the current campaign is slow, if it is.
func (a *abstention) noteSlowCampaign() {
	if a.detector.campaignIsSlow() {
		a.slowCampaignAt = a.now
		a.report(ReasonSlowCampaign)
	}
}

// networkIsSlow reports whether the claimant has failed soon after a slow campaign, although rows pass in both
// directions. It is then a leader that has stalled or stepped down, or a candidate that has given up. The
// network is the likely cause, and a fast election would do no better. A claimant that has exited, or is
// silent or deaf, is replaced as usual.
func (a *abstention) networkIsSlow() bool {
	recent := a.within(slowCampaignMemory*a.cfg.Backoff, a.slowCampaignAt)
	if !recent || !a.detector.suspects {
		return false
	}

	p := a.leader.claimant()
	deaf := p != nil && p.announces(flagUnanswered)
	return !deaf && a.roster.hears(a.leader.claim.member)
}

// campaignIsSlow reports whether the claimant is a candidate that has missed its deadline but can
// still win. Such a candidate is not suspected. The arbiter no longer holds back its rivals either,
// so raft's own timers decide when to try again.
func (d *detector) campaignIsSlow() bool {
	overdue := d.leader.claim.kind == claimCampaign && d.now >= d.leader.campaignDeadline()
	return overdue && d.candidateCanWin()
}

// campaignHasFailed reports whether the claimant is a candidate that cannot win. The rows can show that before
// its deadline, once the candidate's own row has announced the campaign or a later term.
func (d *detector) campaignHasFailed() bool {
	c := d.leader.claim
	if c.kind != claimCampaign {
		return false
	}

	p := d.leader.claimant()
	announced := c.member == d.cfg.Self
	if p != nil && p.hasLiveRow() {
		announced = p.holds(c) || p.row.claim.term > c.term
	}
	overdue := d.now >= d.leader.campaignDeadline()
	return (announced || overdue) && !d.candidateCanWin()
}

// candidateCanWin reports whether the claimant is known to be campaigning, and may get a majority.
func (d *detector) candidateCanWin() bool {
	c := d.leader.claim
	if c.member == d.cfg.Self {
		// A candidate whose timer has fired again asks for pre-votes, and counts no more votes.
		campaigns := d.raft.role == roleCampaigner && !d.raft.isPreCandidate()
		return campaigns && d.canWin(d.raft.position.highest(), d.roster.hears)
	}

	p := d.leader.claimant()
	if p == nil || p.suspected() || !p.holds(c) || d.hasResigned(p) {
		return false
	}
	return d.canWin(p.row.upper, p.row.hears)
}

// canWin reports whether a majority may vote for the claimant, given the last entry of its log and
// the voters that it hears. A vote needs a link that works in both directions.
func (d *detector) canWin(last entry, hears func(fabric.MemberID) bool) bool {
	c := d.leader.claim
	overdue := d.now >= d.leader.campaignDeadline()

	return d.roster.majority(func(id fabric.MemberID) bool {
		switch {
		case id == c.member:
			return true
		case !hears(id):
			return false
		case id == d.cfg.Self:
			return !last.less(d.raft.position.lower)
		}

		row := &d.roster.peer(id).row
		followsRival := row.claim.ties(c) && row.claim != c

		// After a stall of the candidate, the rows say that it is unheard until its own has arrived.
		unheard := overdue && !row.hears(c.member)
		return !unheard && !followsRival && !last.less(row.lower)
	})
}
