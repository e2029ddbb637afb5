package datacheck

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// sharingCluster returns a cluster of three in which members 1 and 2 have the same damage, and member 3 is down.
func sharingCluster(t *testing.T, key string) (c *testCluster, sender, receiver *testMember) {
	c = newCluster(t, 3, 0)
	c.member(3).down = true
	for _, m := range c.members[:2] {
		m.damage(7)
		m.damage(9)
		m.local.Damaged[1].Key = key
	}
	c.run(time.Second)
	return c, c.member(1), c.member(3)
}

func (m *testMember) hasWarned(peer *testMember) bool {
	return slices.Contains(m.Verdict().Warned, peer.id)
}

func TestPeerIsWarnedOnceItKnowsAllSharedDamage(t *testing.T) {
	c, sender, receiver := sharingCluster(t, strings.Repeat("long key", 40))
	if sender.hasWarned(receiver) {
		t.Error("a member that is down counts as warned")
	}

	c.member(2).down = true
	c.restart(receiver)
	c.run(3 * time.Second)
	if got := receiver.Verdict().Listed; !sender.hasWarned(receiver) || !slices.Equal(got, sender.local.Damaged) {
		t.Errorf("warned %v, with the records %+v", sender.hasWarned(receiver), got)
	}
}

func TestNoPeerIsWarnedOfDamageThatExceedsAnNotice(t *testing.T) {
	c, sender, receiver := sharingCluster(t, strings.Repeat("k", maxNoticeLen))
	c.restart(receiver)
	c.run(time.Minute)
	if sender.hasWarned(receiver) {
		t.Error("the peer counts as warned")
	}
}

func TestWithdrawnNoticeLastsWhileItsSnapshotMayArrive(t *testing.T) {
	c, sender, receiver := sharingCluster(t, "key")
	c.rate = 100
	receiver.lag = time.Hour
	c.restart(receiver)
	c.run(time.Second)

	sender.local.Damaged = nil
	c.member(2).local.Damaged = nil
	c.run(time.Second)
	if got := receiver.Verdict().Listed; len(got) != 2 {
		t.Errorf("the lagging member knows the records %+v", got)
	}

	receiver.lag = 0
	c.run(time.Second)
	if got := receiver.Verdict().Listed; len(got) != 0 {
		t.Errorf("the member has caught up, and still knows the records %+v", got)
	}
}

// This checks I5. The listed hash would change the digest of a snapshot's receiver.
func TestNoticeOfOnePeerIsIgnoredBesideSoundOnes(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.run(time.Second)
	c.member(1).down = true

	lie := section{damage: Damage{Records: 1, Revision: 7}}
	lie.notice = new(ownNotice).publish(0, newNotice([]Record{{Main: 7, Want: 1, Found: 2}}))
	if err := c.member(3).Row(&fabric.Row{Owner: 1, Incarnation: 1, Sections: lie.append(nil)}); err != nil {
		t.Fatal(err)
	}
	c.run(time.Second)
	if got := c.member(3).Verdict().Listed; len(got) != 0 {
		t.Errorf("the member believes in %+v", got)
	}
}

func TestOrderOfDiscoveryDoesNotChangeTheNotice(t *testing.T) {
	c, first, _ := sharingCluster(t, "key")
	second := c.member(2)
	slices.Reverse(second.local.Damaged)
	c.run(time.Second)

	if a, b := first.self.section.notice.receipt, second.self.section.notice.receipt; a == 0 || a != b {
		t.Errorf("the same damage needs the receipts %x and %x", a, b)
	}
}

func FuzzNotice(f *testing.F) {
	f.Add(string(newNotice([]Record{{Main: 7, Sub: 1, Key: "key", Want: 2, Found: 3}, {Main: 9}})), uint16(71), uint16(64))
	f.Fuzz(func(t *testing.T, encoded string, length, offset uint16) {
		p := part{receipt: notice(encoded).receipt(), length: length, offset: offset}
		copy(p.bytes[:], encoded)
		new(heardNotices).take(p)

		records, ok := notice(encoded).records()
		if ok && len(encoded) <= maxNoticeLen && newNotice(records) != notice(encoded) {
			t.Errorf("%q does not encode %+v", encoded, records)
		}
	})
}
