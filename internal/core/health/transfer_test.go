package health

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/placement"
)

func refuseClients(cfg *Config) { cfg.Refuses = true }

// A routine job must not change the leader. The defragmentation also stops the apply loop and
// saturates the disk, which must not cause a transfer either.
func TestRollingDefragmentationCausesNoTransferWithoutDraining(t *testing.T) {
	for _, syncTime := range []time.Duration{2 * ms, 300 * ms, 900 * ms} {
		c := newCluster(t, 3)
		for _, m := range c.members {
			m.defragmenting = true
			m.syncTime = syncTime
			c.run(10 * time.Second)
			m.repair()
		}
		c.run(10 * time.Second)

		for _, m := range c.members {
			if m.everWanted != 0 {
				t.Errorf("with syncs of %v, member %d wanted a transfer because of %b", syncTime, m.id, m.everWanted)
			}
		}
	}
}

func TestLeaderTransfersOnlyToAMemberThatCanTakeOver(t *testing.T) {
	defragments := func(m *member) { m.defragmenting = true }
	damaged := func(m *member) { m.damaged = true }
	stock := func(m *member) { m.stock = true }
	slow := func(m *member) { m.syncTime = 100 * ms }
	down := func(m *member) { m.cut = true }
	healthy := func(*member) {}

	for name, tc := range map[string]struct {
		members [3]func(*member)
		want    fabric.MemberID
	}{
		"no cause":                       {[3]func(*member){healthy, healthy, healthy}, 0},
		"the first successor wins":       {[3]func(*member){defragments, healthy, healthy}, 3},
		"a peer defragments too":         {[3]func(*member){defragments, healthy, defragments}, 2},
		"a slow disk is the lesser evil": {[3]func(*member){defragments, healthy, slow}, 3},
		"a peer is down":                 {[3]func(*member){defragments, healthy, down}, 2},
		"a stock peer would lose":        {[3]func(*member){defragments, stock, healthy}, 0},
		"a peer does not retry":          {[3]func(*member){slow, healthy, func(m *member) { m.cfg.Retries = false }}, 0},
		"a slow disk is in the quorum":   {[3]func(*member){slow, healthy, down}, 0},
		"damage outweighs lost writes":   {[3]func(*member){damaged, stock, damaged}, 2},
		"all are damaged":                {[3]func(*member){damaged, damaged, damaged}, 0},
		"the transfers are switched off": {[3]func(*member){func(m *member) { damaged(m); m.cfg.Transfers = false }, healthy, healthy}, 0},
	} {
		c := newCluster(t, 3, refuseClients)
		for i, change := range tc.members {
			change(c.members[i])
		}
		c.run(5 * time.Second)

		got, _ := c.members[0].BeginTransfer([]fabric.MemberID{3, 2})
		if got.To != tc.want {
			t.Errorf("%s: got %+v, want the successor %d", name, got, tc.want)
		}
	}
}

func TestProspectComparesAPeerWithThisMember(t *testing.T) {
	slow := func(m *member) { m.syncTime = 100 * ms }
	healthy := func(*member) {}

	for name, tc := range map[string]struct {
		self, peer func(*member)
		want       Prospect
	}{
		"healthy":        {healthy, healthy, Prospect{}},
		"slow disk":      {healthy, slow, Prospect{Condition: placement.HasSymptoms, Sicker: true}},
		"shared symptom": {slow, slow, Prospect{Condition: placement.HasSymptoms}},
		"stock":          {healthy, func(m *member) { m.stock = true }, Prospect{Sicker: true}},
		"down":           {healthy, func(m *member) { m.cut = true }, Prospect{Condition: placement.Suspected}},
	} {
		c := newCluster(t, 3)
		tc.self(c.members[0])
		tc.peer(c.members[1])
		c.run(5 * time.Second)

		if got := c.members[0].Prospect(2); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestPeerThatHasNotCaughtUpIsPassedOverWithoutAPause(t *testing.T) {
	c := newCluster(t, 3, refuseClients)
	m := c.members[0]
	m.defragmenting = true
	c.run(100 * ms)

	if got, ok := m.BeginTransfer(nil); ok {
		t.Errorf("got %+v", got)
	}
	if _, ok := m.BeginTransfer(followers); !ok {
		t.Error("no transfer began after the peers had caught up")
	}
}

func TestTransfersBecomeRareAndRecoverAfterACalmPeriod(t *testing.T) {
	c := newCluster(t, 3)
	c.idle = true
	m := c.members[0]
	attemptsIn := func(d time.Duration) (n int) {
		for end := c.now + d; c.now < end; c.run(250 * ms) {
			if _, ok := m.BeginTransfer(followers); ok {
				n++
			}
		}
		return n
	}

	// The pauses are 1, 2, 4 and so on up to 256 seconds, and then five minutes.
	m.damaged = true
	if n := attemptsIn(20 * time.Minute); n != 12 {
		t.Errorf("got %d attempts in 20 minutes, want 12", n)
	}

	m.damaged = false
	c.run(maxTransferPause + calmAfter)
	m.damaged = true
	if n := attemptsIn(5 * time.Second); n != 3 {
		t.Errorf("got %d attempts in 5 s after a calm period, want 3", n)
	}
}
