package health

import (
	"math"
	"testing"
	"time"
)

// linkLoss returns the loss that m reports for its link with p.
func (m *member) linkLoss(p *member) float64 {
	for _, seen := range m.Members() {
		if seen.ID == p.id {
			return seen.LinkLoss
		}
	}
	return 0
}

// lossRange runs the cluster, and returns the least, mean and greatest loss that either end reports for the
// link between its first two members. It skips the moments in which they do not hear each other.
func (c *cluster) lossRange(d time.Duration) (least, mean, greatest float64) {
	a := c.members[0]
	b := c.members[1]

	least = 1
	samples := 0.0
	for end := c.now + d; c.now < end; c.run(100 * ms) {
		if !a.hears(a.peer(b.id)) || !b.hears(b.peer(a.id)) {
			continue
		}

		share := max(a.linkLoss(b), b.linkLoss(a))
		least = min(least, share)
		greatest = max(greatest, share)
		samples++
		mean += (share - mean) / samples
	}
	return least, mean, greatest
}

// newLossyCluster returns an idle cluster whose first member has been losing packets in both directions.
func newLossyCluster(t *testing.T, loss float64) *cluster {
	c := newCluster(t, 3)
	c.idle = true
	c.members[0].lossOut = loss
	c.members[0].lossIn = loss
	c.run(10 * time.Second)
	return c
}

func TestReportedLossIsCloseToTheRealOne(t *testing.T) {
	for _, loss := range []float64{0.03, 0.1, 0.35, 0.6} {
		c := newLossyCluster(t, loss)
		least, mean, greatest := c.lossRange(30 * time.Second)
		if math.Abs(mean-loss) > 0.05 {
			t.Errorf("a loss of %v reads as %.2f on average", loss, mean)
		}
		if loss < HeavyLoss/4 && greatest >= HeavyLoss {
			t.Errorf("a loss of %v reads as up to %.2f, want less than %v", loss, greatest, HeavyLoss)
		}
		if loss > HeavyLoss && least < HeavyLoss {
			t.Errorf("a loss of %v reads as little as %.2f, want at least %v", loss, least, HeavyLoss)
		}
		c.wantNothingMoved()
	}
}

func TestReportedLossFallsWithTheRealOne(t *testing.T) {
	c := newLossyCluster(t, 0.6)
	c.members[0].lossOut = 0.12
	c.members[0].lossIn = 0.12
	c.run(8 * time.Second)

	if _, mean, _ := c.lossRange(2 * time.Second); mean >= HeavyLoss {
		t.Errorf("a loss of 0.12 reads as %.2f after one of 0.6", mean)
	}
}

func TestLossyLinkKeepsItsFigureThroughAStall(t *testing.T) {
	c := newLossyCluster(t, 0.6)
	c.members[0].cut = true
	c.run(8 * time.Second)
	c.members[0].cut = false

	if least, _, _ := c.lossRange(time.Second); least < 0.4 || least == 1 {
		t.Errorf("a loss of 0.6 reads as %.2f after a stall", least)
	}

	c.members[0].repair()
	c.within(12*time.Second, "all are healthy again", c.allHealthy)
}

func TestOutageIsNotLoss(t *testing.T) {
	c := newCluster(t, 3)
	c.members[0].lossOut = 1
	c.members[0].lossIn = 1
	c.run(3 * time.Second)
	c.members[0].repair()

	if _, _, greatest := c.lossRange(3 * time.Second); greatest != 0 {
		t.Errorf("the link reads as losing %.2f after an outage, want 0", greatest)
	}
}

func TestSilencesAreCountedByThePeers(t *testing.T) {
	c := newCluster(t, 3)
	for _, pause := range []time.Duration{silentAfter / 3, silentAfter, silentAfter} {
		c.members[0].paused = true
		c.run(pause)
		c.members[0].paused = false
		c.run(time.Second)
	}

	seen := c.members[1].Members()
	if seen[1].Silences != 2 || seen[2].Silences != 0 {
		t.Errorf("the silences are %d and %d, want 2 for the paused member and 0", seen[1].Silences, seen[2].Silences)
	}
}

func TestLossThatIsNoLongerMeasuredIsForgotten(t *testing.T) {
	c := newLossyCluster(t, 0.6)

	// The counters do not advance, as happens when the peer returns as stock etcd.
	w := c.members[1].peer(1).loss
	for range time.Minute / busyInterval {
		w.decay(busyInterval)
	}
	if w.lossy() {
		t.Errorf("the link is still lossy after a minute without packets: %+v", w)
	}
}

func TestSymptomNamesItsLinkForAsLongAsItLasts(t *testing.T) {
	c := newLossyCluster(t, 0.15)
	m := c.members[0]
	m.repair()

	c.within(12*time.Second, "the symptom ends", func() bool {
		own := m.Own()
		if own.Symptoms.Has(LossyLink) && own.LossyPeer == 0 {
			t.Fatalf("the account %+v names no link", own)
		}
		return own.Symptoms == 0
	})
}
