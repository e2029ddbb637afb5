package simulate

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// This file checks that an election takes at most one round, plus one for each candidate that
// crashed (invariant E1). It counts delivered campaigns, which is stricter, because a round can have
// several.
//
// The bound applies only under the timing assumption of
// docs/research/elections.md. Whether that assumption held is derived from the injected faults and
// from the latency of frames and syncs.

// A frame or disk sync that takes longer than these limits violates the timing assumption. Three such
// frames and two such syncs fit into half of the default election timeout.
const (
	slowFrame = 100 * time.Millisecond
	slowSync  = 100 * time.Millisecond
	// aftermath is how long a fault is assumed to have effects after it ends, while links
	// reconnect, packets are retransmitted and suspicions are cleared.
	aftermath = 2 * time.Second
	// abandoned is the idle time after which the record of an election without any vote request is
	// discarded.
	abandoned = time.Second
)

// harmless lists the faults that do not violate the timing assumption of elections, as long as a
// majority is alive.
var harmless = []string{"crash", "crash-leader", "power-loss", "transfer", "failover"}

// An electionRecord describes one election, from its first event until a leader is elected,
// including vote requests that arrive later. It covers the terms in (after, led].
type electionRecord struct {
	after, led uint64
	begun      time.Duration // -1 if not yet begun
	seen       time.Duration // time of the last event
	ended      time.Duration
	campaigns  int
	nominees   []*member // members that were supported as the candidate, or campaigned
	failed     int
	outside    string // why the timing assumption did not hold; empty if it held
	reported   bool
}

// electionCheck checks that an election takes at most one campaign, plus one for each candidate that
// crashed (invariant E1).
type electionCheck struct {
	c             *cluster
	asked         map[ballot]bool
	now, last     *electionRecord // current or next election, and the previous one
	violations    map[string]int  // conditions that currently violate the timing assumption
	violatedUntil time.Duration
	why           string // reason for violatedUntil
}

func (k *electionCheck) init(c *cluster) {
	k.c = c
	k.asked = map[ballot]bool{}
	k.violations = map[string]int{}
	k.now = &electionRecord{begun: -1, after: firstTerm}
}

// violate marks the timing assumption of elections as violated until restore is called with the
// same reason.
func (k *electionCheck) violate(why string) { k.violations[why]++ }

// restore ends one call of violate. The assumption remains violated during the aftermath.
func (k *electionCheck) restore(why string, aftermath time.Duration) {
	k.violations[why]--
	if k.violations[why] == 0 {
		delete(k.violations, why)
	}
	k.violateUntil(why, k.c.net.Now()+aftermath)
}

// faultBegins records the start of a fault.
func (k *electionCheck) faultBegins(kind string) {
	if !slices.Contains(harmless, kind) {
		k.violate(kind)
	}
}

func (k *electionCheck) faultEnds(kind string) {
	if !slices.Contains(harmless, kind) {
		k.restore(kind, aftermath)
	}
}

// violateUntil marks the timing assumption of elections as violated until the given time.
func (k *electionCheck) violateUntil(why string, until time.Duration) {
	if until > k.violatedUntil {
		k.violatedUntil = until
		k.why = why
	}
}

// touch records election activity now and returns the record of the current election, which it
// starts if necessary.
func (k *electionCheck) touch() *electionRecord {
	p := k.now
	now := k.c.net.Now()

	isAbandoned := p.campaigns == 0 && now > p.seen+abandoned
	if p.begun < 0 || isAbandoned {
		p.begun = now
		p.nominees = nil
	}

	p.seen = now
	return p
}

func (p *electionRecord) nominee(m *member) {
	if m != nil && !slices.Contains(p.nominees, m) {
		p.nominees = append(p.nominees, m)
	}
}

// emitted records that raft produced a message.
func (k *electionCheck) emitted(n *node, m *raftpb.Message) {
	if isVote(m) && m.GetTerm() > k.now.after {
		p := k.touch()
		if m.GetType() == raftpb.MsgVote {
			p.nominee(n.m)
		}
	}
}

func isVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgPreVote
}

// stepped records that a message is passed to raft. A campaign is attributed to the election of its
// term, even if it arrives after that election ended.
func (k *electionCheck) stepped(m *raftpb.Message) {
	at := ballot{voter: m.GetFrom(), term: m.GetTerm()}
	if m.GetType() != raftpb.MsgVote || k.asked[at] {
		return
	}
	k.asked[at] = true
	k.c.report.DeliveredCampaigns++

	switch {
	case at.term > k.now.after:
		p := k.touch()
		p.campaigns++
	case k.last != nil && at.term > k.last.after:
		k.last.campaigns++
		k.judge(k.last)
	}
}

// event records an event from a member's arbiter.
func (k *electionCheck) event(e *election.Event) {
	switch e.Kind {
	case election.EventStarted:
		k.touch()
	case election.EventEndorsed:
		if e.Term >= k.now.after {
			k.touch().nominee(k.c.member(e.Member))
		}
	case election.EventAbstained:
		if e.Reason == election.ReasonMajorityUnknown {
			k.violateUntil("positions unknown", k.c.net.Now())
		}
	}
}

// elected completes the record of the current election, which n has won, and checks its number of
// campaigns.
func (k *electionCheck) elected(n *node) {
	if n.term <= k.now.after {
		return
	}

	p := k.now
	if p.begun < 0 {
		p.begun = k.c.net.Now()
	}
	p.led = n.term
	p.ended = k.c.net.Now()

	for _, m := range p.nominees {
		diedMeanwhile := m.died > 0 && m.died >= p.begun
		if m.dead || diedMeanwhile {
			p.failed++
		}
	}
	p.outside = k.violation(p.begun)
	if p.outside == "" && p.failed > 2 {
		p.outside = "three nominees failed"
	}

	// Late vote requests count only toward the latest election, so the one before it is now final.
	k.settled(k.last)
	k.last = p
	k.now = &electionRecord{begun: -1, after: n.term}
	k.judge(p)
}

// violation returns why the timing assumption of elections did not hold at some time since begun,
// or "" if it held throughout.
func (k *electionCheck) violation(begun time.Duration) string {
	switch {
	case len(k.violations) == 1:
		for why := range k.violations {
			return why
		}
	case len(k.violations) > 1:
		return "several faults"
	case k.violatedUntil >= begun && k.violatedUntil > 0:
		return k.why
	}
	return ""
}

// judge reports an election that took too many campaigns, at most once.
func (k *electionCheck) judge(p *electionRecord) {
	boundApplies := k.c.cfg.Elections == election.On && p.outside == ""
	if !boundApplies || p.campaigns <= 1+p.failed || p.reported {
		return
	}

	p.reported = true
	k.c.fail("E1", "the election of term %d, begun at %v, took %d campaigns although only %d candidates crashed",
		p.led, p.begun, p.campaigns, p.failed)
}

// settled adds an election to the report once no more of its messages can arrive.
func (k *electionCheck) settled(p *electionRecord) {
	if p == nil {
		return
	}

	r := &k.c.report
	if p.outside == "" {
		r.Inside[fmt.Sprintf("%d failed, %d campaigns", p.failed, p.campaigns)]++
		r.InsideTime += p.ended - p.begun
		return
	}

	r.Outside[fmt.Sprintf("%d campaigns", p.campaigns)]++
	r.OutsideWhy[p.outside]++
}

// checkMajority records whether a majority of the voters is alive, which the bound on election
// campaigns assumes. It must be called whenever that may have changed.
func (k *electionCheck) checkMajority() {
	const why = "no majority alive"
	dead := !k.c.majorityAlive()
	switch {
	case dead && k.violations[why] == 0:
		k.violate(why)
	case !dead && k.violations[why] > 0:
		k.restore(why, restartTime)
	}
}

// restartTime is how long the links of a restarted member take to come up.
const restartTime = 20 * time.Millisecond

// majorityAlive reports whether a majority of the voters in the newest configuration is alive.
func (c *cluster) majorityAlive() bool {
	var newest *node
	for _, m := range c.members {
		if n := m.node; n != nil && (newest == nil || n.applied > newest.applied) {
			newest = n
		}
	}
	if newest == nil {
		return false
	}

	for _, voters := range [][]uint64{newest.conf.GetVoters(), newest.conf.GetVotersOutgoing()} {
		lives := 0
		for _, id := range voters {
			if !c.member(fabric.MemberID(id)).dead {
				lives++
			}
		}
		if len(voters) > 0 && lives <= len(voters)/2 {
			return false
		}
	}
	return true
}
