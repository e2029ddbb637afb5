package datacheck

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// writtenHash is the hash of every member's intact record of a revision.
func writtenHash(main int64) uint64 { return uint64(main) * 1000 }

func (m *testMember) damage(main int64) {
	m.local.Damaged = append(m.local.Damaged, Record{Main: main, Want: writtenHash(main), Found: 1})
}

// obey does what the last verdict asks of a member.
func (m *testMember) obey() {
	v := m.Verdict()
	m.local.Resumed = v.Standing
	m.local.Overruled.Divergence = m.local.Overruled.Divergence && !v.Settled.Divergence
	m.local.Overruled.Damage = m.local.Overruled.Damage && !v.Settled.Damage

	m.local.Answers = Answers{}
	for i, q := range v.Questions {
		switch {
		case q == Revision{} || m.silent:
		case slices.ContainsFunc(m.local.Damaged, func(r Record) bool { return r.Main == q.Main }):
			m.local.Answers[i] = 1
		default:
			m.local.Answers[i] = writtenHash(q.Main)
		}
	}
}

// expectUnfit lets the members settle, and requires that exactly the given ones are then unfit.
func (c *testCluster) expectUnfit(want ...fabric.MemberID) {
	c.t.Helper()
	c.run(3 * askInterval)

	var got []fabric.MemberID
	for _, m := range c.members {
		if m.Verdict().Standing.Unfit() {
			got = append(got, m.id)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("the members %v are unfit, want %v", got, want)
	}
}

// outvotedCluster returns a busy cluster of three in which member 1 is unfit because it has diverged.
func outvotedCluster(t *testing.T) (*testCluster, *testMember) {
	c := newCluster(t, 3, 0)
	c.rate = 100
	m := c.member(1)
	m.fault = 1
	m.local.Revision = 50
	c.expectUnfit(1)
	return c, m
}

func TestOutvotedMemberStaysUnfitWithoutItsWitnesses(t *testing.T) {
	c, m := outvotedCluster(t)
	c.expect("diverged 1, unfit 1")

	c.member(2).down = true
	c.restart(m)
	c.expectUnfit(1)

	c.member(3).fault = 2
	c.restart(c.member(2))
	c.expectUnfit(1)
}

func TestAgreementBeforeTheDivergenceDoesNotClearRestartedMember(t *testing.T) {
	c := newCluster(t, 3, 0)
	m := c.member(1)
	m.local.Resumed.OutvotedAt = 6 // All members are at index 5.
	c.restart(m)
	c.expectUnfit(1)
}

func TestOutvotedMemberIsClearedOnceItAgreesAndItsHistoryIsGone(t *testing.T) {
	for name, removeHistory := range map[string]func(*testMember){
		"compaction": func(m *testMember) { m.local.Compacted = m.local.Revision },
		"snapshot":   func(m *testMember) { m.local.Replaced = m.local.History.Index + 1 },
	} {
		t.Run(name, func(t *testing.T) {
			c, m := outvotedCluster(t)
			removeHistory(m)
			c.expectUnfit(1)

			m.local.Revision += 10
			m.fault = 0
			c.expectUnfit(1)

			removeHistory(m)
			c.expectUnfit()
		})
	}
}

// Member 2 has sent member 1 a record whose damage it had not noticed, and then restarts.
func TestReceiverOfWrongSnapshotDoesNotHelpToOutvoteTheRightMember(t *testing.T) {
	c, m := outvotedCluster(t)
	c.member(2).fault = m.fault
	c.restart(c.member(2))
	m.local.Compacted = m.local.Revision
	c.expectUnfit(1)
}

// This checks I5.
func TestOnePeerMakesNoMemberUnfit(t *testing.T) {
	for _, voters := range []int{1, 2, 3} {
		c := newCluster(t, voters, 1)
		c.rate = 100
		for _, m := range c.members[1:] {
			m.silent = true
		}

		// Member 1 contradicts everybody's digest, and claims to have the learner's damaged record intact.
		c.member(1).fault = 1
		c.member(1).local.Overruled.Divergence = true
		c.member(voters + 1).damage(7)
		c.expectUnfit()
	}
}

func TestDamagedMemberIsUnfitOnceMajorityHasTheRecordIntact(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.rate = 100
	m := c.member(1)
	c.member(3).down = true
	m.damage(7)
	c.expectUnfit()

	c.restart(c.member(3))
	c.expectUnfit(1)
	c.expect("damaged 1, unfit 1")

	c.member(3).down = true
	c.restart(m)
	m.fault = 1
	c.expectUnfit(1)

	// A write has depended on the record, so the member must also agree with its peers again.
	m.local.Damaged = nil
	c.expectUnfit(1)
	m.fault = 0
	c.expectUnfit()
}

// This checks I5.
func TestSharedDamageMakesNoMemberUnfit(t *testing.T) {
	for _, sharing := range []int{2, 3} {
		c := newCluster(t, 3, 0)
		for _, m := range c.members[:sharing] {
			m.damage(7)
		}
		c.expectUnfit()
		if !c.member(1).Verdict().DamageShared {
			t.Errorf("damage at %d of 3 members is not shared", sharing)
		}

		c.member(1).damage(9)
		c.expectUnfit()
		if c.member(1).Verdict().DamageShared {
			t.Error("damage that only one member has is shared")
		}
	}
}

// This checks I5. A missing record leaves the digest of a member that restarts or receives a snapshot.
func TestDifferenceThatSharedDamageCausesMakesNoMemberUnfit(t *testing.T) {
	for _, differing := range []int{1, 3} {
		c := newCluster(t, 3, 0)
		c.rate = 100
		c.member(1).damage(7)
		c.member(2).damage(7)
		c.run(time.Second)

		c.member(differing).fault = 1
		c.expectUnfit()
	}
}

func TestOneDamagedVoterStillHelpsToOutvote(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.rate = 100
	c.member(1).damage(7)
	c.member(3).fault = 1
	c.expectUnfit(3)
}

// Member 3 may have got the damage in a snapshot, or have been damaged while it was stopped for its upgrade.
func TestEarlierVersionsOutvoteEvenIfTheyAreDamaged(t *testing.T) {
	c := newCluster(t, 3, 0)
	for _, m := range c.members[:2] {
		m.earlier = true
		m.damage(7)
	}
	c.member(3).fault = 1
	c.rate = 100
	c.expectUnfit(3)
}

func TestDamageLeavesMajorityFit(t *testing.T) {
	c := newCluster(t, 5, 0)
	for i, m := range c.members {
		m.damage(int64(10 + i))
		c.run(2 * time.Second)
	}
	c.expectUnfit(1, 2)
}

func TestOverruledMemberServesUntilAllVotersAgree(t *testing.T) {
	c, m := outvotedCluster(t)
	m.local.Overruled.Divergence = true
	c.expectUnfit()

	// The operator replaces the other members, one at a time.
	c.member(2).fault = m.fault
	c.expectUnfit(3)
	if !m.local.Overruled.Divergence {
		t.Error("the decision has ended while a voter differs")
	}

	c.member(3).fault = m.fault
	c.member(3).local.Replaced = c.member(3).local.History.Index + 1
	c.expectUnfit()
	if m.local.Overruled.Divergence {
		t.Error("the decision outlasts the difference")
	}
}

func TestMemberWithTheDataOfOverruledVoterStaysFit(t *testing.T) {
	c := newCluster(t, 3, 1)
	c.member(1).local.Overruled.Divergence = true
	c.member(1).fault = 1
	c.member(4).fault = 1
	c.rate = 100
	c.expectUnfit()
}

// An earlier version shows the loss of a recreated key in its digest only after a restart.
func TestAgreementOfEarlierVersionDoesNotEndOverruling(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.member(3).earlier = true
	m := c.member(1)
	m.local.Overruled.Divergence = true
	c.run(time.Second)
	if !m.local.Overruled.Divergence {
		t.Fatal("the decision has ended beside an earlier version")
	}

	c.member(3).earlier = false
	c.restart(c.member(3))
	c.run(time.Second)
	if m.local.Overruled.Divergence {
		t.Error("the decision outlasts the upgrade")
	}
}

// The transport updates the checker before it knows the members, and a replayed log adds voters one by one.
func TestComparisonAmongFewerVotersEndsNoWait(t *testing.T) {
	all := []fabric.MemberID{1, 2, 3}
	for _, first := range [][]fabric.MemberID{nil, all[:1], all[:2]} {
		c := New(1)
		var local Local
		local.History.Add(7, 0xd1)
		c.SetMembers(first, nil)
		c.Update(0, local)

		c.SetMembers(all, nil)
		local.Doubted = 7
		local.Expected = all[1:]
		c.Update(step, local)
		if c.Verdict().Compared != 0 {
			t.Errorf("after a start with the voters %v, the member waits for no peer", first)
		}
	}
}

func TestMemberWaitsForTheFirstRowOfAnExpectedPeer(t *testing.T) {
	c := newCluster(t, 3, 0)
	m := c.member(1)
	m.local.Doubted = 100
	m.local.Expected = []fabric.MemberID{2, 3}
	c.member(3).down = true
	c.run(time.Second)
	if m.Verdict().Compared != 0 {
		t.Error("the member does not wait for a peer that could outvote it")
	}
}

func TestMemberWaitsOnlyForComparisonThatCanMakeItUnfit(t *testing.T) {
	c := newCluster(t, 3, 0)
	m := c.member(1)
	m.local.Doubted = 100
	c.member(3).down = true
	c.run(time.Second)
	if m.Verdict().Compared != 100 {
		t.Error("the member waits although only one peer publishes digests")
	}

	c.restart(c.member(3))
	c.run(time.Second)
	if m.Verdict().Compared != 0 {
		t.Error("the member does not wait for the index")
	}

	c.rate = 200
	c.run(time.Second)
	if m.Verdict().Compared != 100 {
		t.Error("the member still waits after the comparison")
	}
}
