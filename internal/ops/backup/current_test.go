package backup

import (
	"sync/atomic"
	"testing"
)

// balance makes the URL of m1 the only one that answers, as that of a balancer. It passes reads to m2, downloads to
// m3, and other calls to the members in turn.
func (c *fakeCluster) balance() {
	var turn atomic.Int32
	c.members[0].route = func(call string) *fakeMember {
		switch call {
		case "Range":
			return c.members[1]
		case "Snapshot":
			return c.members[2]
		}
		return c.members[1+turn.Add(1)%2]
	}
	for _, m := range c.members {
		m.advertised = "unix://" + c.dir + "/missing"
	}
}

func TestBalancerCannotHideChangeThatLeavesRevisionAlone(t *testing.T) {
	c := newFakeCluster(t)
	c.balance()
	r, err := c.save(t.Context(), Options{}, 1)
	if must(t, err); r.Doubt != "" {
		t.Errorf("the backup of equal members is doubtful: %s", r.Doubt)
	}

	// m3 lacks a role.
	c.members[1].setDatabase(revision, revision+1)
	_, err = c.save(t.Context(), Options{}, 1)
	wantText(t, err, "ends at log index 100, although it has reported index 101")

	// m2 has got that role with a snapshot, after which stock etcd reports its earlier index.
	c.members[1].applied = revision
	c.members[1].committed = revision + 1
	_, err = c.save(t.Context(), Options{}, 1)
	wantText(t, err, "ends at log index 100, although it has reported index 101")
}

func TestBalancerMakesBackupDoubtfulIfSomeMemberIsWrong(t *testing.T) {
	c := newFakeCluster(t)
	c.balance()
	c.members[1].alarms = []string{"memberID:3 alarm:CORRUPT"}

	// The survey and the first calls after it reach m2.
	var calls atomic.Int32
	spread := c.members[0].route
	c.members[0].route = func(call string) *fakeMember {
		if call == "Status" && calls.Add(1) < balancerProbes/2 {
			return c.members[1]
		}
		return spread(call)
	}

	r, err := c.save(t.Context(), Options{}, 1)
	must(t, err)
	wantText(t, r.Doubt, "a balancer may have taken it")
	c.wantFiles("backup.doubtful.db")
}

func TestIndexIsNotComparedIfEtcdStoresStaleOne(t *testing.T) {
	c := newFakeCluster(t)
	for _, m := range c.members {
		m.version = "3.4.37"
		m.applied++
	}

	r, err := c.save(t.Context(), Options{}, 2)
	must(t, err)
	wantText(t, r.Name, "m2")
}
