package election

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// spoil makes a member reject every request for a vote or pre-vote from the next term, and crashes the leader.
func (c *busyCluster) spoil(spoiler *node) {
	spoiler.refuses = true
	spoiler.intercept = func(m *raftpb.Message) bool {
		response := raftpb.MsgVoteResp
		if m.GetType() == raftpb.MsgPreVote {
			response = raftpb.MsgPreVoteResp
		}
		if isVote(m) || m.GetType() == raftpb.MsgPreVote {
			rejection := msg(response, spoiler.id, m.GetFrom(), m.GetTerm()+1)
			rejection.Reject = new(true)
			c.send(spoiler, []*raftpb.Message{rejection})
		}
		return isCampaign(m)
	}
	c.crash(c.leader(), false)
}

// every returns an attack that uses the method at an interval.
func every(interval time.Duration, method func(*busyCluster, *node)) func(*busyCluster, *node) {
	return func(c *busyCluster, attacker *node) {
		c.repeat(interval, func() { method(c, attacker) })
	}
}

// honestMembersNamed returns the honest members that are reported during a minute of an attack.
func honestMembersNamed(t *testing.T, s setup, sync time.Duration, attack func(*busyCluster, *node)) []uint64 {
	s.preVote = true
	s.slowDisk = map[uint64]time.Duration{}
	for id := range uint64(s.voters) {
		s.slowDisk[id+1] = sync
	}

	c := newBusyCluster(t, s)
	attacker := c.nodes[1+c.rng.IntN(s.voters-1)]
	attack(c, attacker)
	c.wait(time.Minute)
	return slices.DeleteFunc(c.reported(attacker), func(id uint64) bool { return id == attacker.id })
}

func TestNoHonestMemberIsNamedDuringAttack(t *testing.T) {
	for name, attack := range map[string]func(*busyCluster, *node){
		"spoils":   (*busyCluster).spoil,
		"forced":   every(2500*ms, (*busyCluster).forceCampaign),
		"returns":  every(2500*ms, (*busyCluster).skipTerm),
		"pretends": every(2500*ms, (*busyCluster).pretendToLead),
		"orders":   every(2500*ms, (*busyCluster).orderCampaigns),
	} {
		for _, sync := range []time.Duration{0, 10 * ms, 100 * ms} {
			t.Run(fmt.Sprintf("%s/sync=%v", name, sync), func(t *testing.T) {
				for seed := range sweep.Size[uint64](3, 60) {
					s := setup{seed: seed, voters: []int{5, 3, 7}[seed%3], lossy: seed%2 == 1}
					if named := honestMembersNamed(t, s, sync, attack); len(named) > 0 {
						t.Errorf("seed %d: the honest members %v are named", seed, named)
					}
				}
			})
		}
	}
}

// This is the negative control for the previous test.
func TestHonestMembersAreNamedIfEndorsementsAreForgotten(t *testing.T) {
	forget := func(a *Arbiter) {
		for _, p := range a.roster.peers {
			p.disruption.endorsedAt = 0
		}
	}

	for seed := range uint64(20) {
		s := setup{seed: seed, voters: 5, lossy: true, tamper: forget}
		if named := honestMembersNamed(t, s, 10*ms, (*busyCluster).spoil); len(named) > 0 {
			return
		}
	}
	t.Error("no honest member was named")
}

// Member 5 gave no endorsement, so only the rows of the others justify the campaigns.
func TestCampaignsThatOtherVotersEndorsedAreNotReported(t *testing.T) {
	for _, endorsed := range []bool{false, true} {
		b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
		observer := b.arbiters[4]
		observer.Withhold(true)
		if endorsed {
			b.kill(0)
		}

		observer.Receive(b.now, forcedVote(2, 5, 8))
		b.advance(50 * ms)
		observer.Receive(b.now, forcedVote(2, 5, 10))
		b.exchange()
		if reported := b.has(4, EventDisruptive); reported == endorsed {
			t.Errorf("with endorsed = %v, reported = %v", endorsed, reported)
		}
	}
}

func TestMemberThatMayHaveMissedEndorsementsReportsNoCampaigns(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	observer := b.arbiters[4]
	observer.Down(b.now, 3)
	observer.Down(b.now, 4)

	observer.Receive(b.now, forcedVote(2, 5, 8))
	observer.Receive(b.now, forcedVote(2, 5, 10))
	b.exchange()
	if b.has(4, EventDisruptive) {
		t.Error("member 2 is reported, although members 3 and 4 may have endorsed it")
	}
}

// Each announcement comes just before the deadline of the previous one, and is within the rate limit.
func TestAnnouncedCampaignsCannotHoldBackPreVotesForever(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	for term := range uint64(maxFailedCampaigns + 1) {
		b.advance(990 * ms)
		b.arbiters[4].Sent(b.now, []*raftpb.Message{forcedVote(5, 1, 20+term)})
		b.exchange()
	}

	observer := b.arbiters[1]
	if got := observer.Claimant(); got != fabric.MemberID(5) {
		t.Fatalf("the claimant is %s, want member 5", got)
	}
	if v := observer.Receive(b.now, preVote(3, 2, 30)); v != Pass {
		t.Errorf("the verdict for a pre-vote is %v, want Pass", v)
	}
}
