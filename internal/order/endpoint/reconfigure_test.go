package endpoint

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/ordertest"
	"github.com/raftdv/dv/internal/order/viewchange"
)

var changings = flag.Int("changings", 1,
	"number of seeds per group size in TestViewsConvergeAfterRandomReconfigurations")

// reconfiguringCluster is a cluster whose configuration is decided externally. Two members are
// connected only if each appears in the latest configuration that the other has applied.
type reconfiguringCluster struct {
	*cluster
	r         *rand.Rand
	configs   []viewchange.Config
	applied   []int // index into configs for each member, or -1 if the member never started
	first     []int // index of the configuration with which each member started
	viewsSent int   // number of frames that carried a view
	barriers  map[*member]fabric.Timestamp
	cuts      map[[2]int]bool
	abandoned int // number of times that a member abandoned its view
}

// ids returns all members that c names.
func ids(c *viewchange.Config) []fabric.MemberID {
	return slices.Concat(c.Voters, c.Outgoing, c.Learners)
}

func newReconfiguringCluster(t testing.TB, n int, seed uint64, follow bool) *reconfiguringCluster {
	r := rand.New(rand.NewPCG(seed, uint64(n)))
	cfg := ordertest.Storm(seed, r)
	first := 1 + r.IntN(n)
	if f := &cfg.Faults; r.IntN(3) == 0 {
		f.KillEvery = 0
		f.PauseEvery = 0
		f.StallEvery = 0
		f.CutEvery = 0
	}

	ecfg := Config{Settings: Settings{Window: 16}}
	ecfg.Settings.ExternalConfig = follow
	c := &reconfiguringCluster{
		cluster:  newClusterOf(t, n, cfg, ecfg),
		r:        r,
		applied:  slices.Repeat([]int{-1}, n),
		first:    make([]int, n),
		barriers: map[*member]fabric.Timestamp{},
		cuts:     map[[2]int]bool{},
	}

	c.config = func(id fabric.MemberID) viewchange.Config {
		i := id - 1
		// After a restart, the member replays the changes since its snapshot.
		if back := c.applied[i] - c.first[i]; back > 0 && c.r.IntN(3) == 0 {
			c.applied[i] -= c.r.IntN(back + 1)
		}
		return c.configs[c.applied[i]]
	}

	c.tamperActions = func(m *member, a *Actions) {
		for i := range a.Sends {
			if a.Sends[i].Body[0] == flagView {
				c.viewsSent++
			}
		}
		now := m.core.viewChange.Barrier()
		if now.Before(c.barriers[m]) {
			c.fail(errB2, "%v: the barrier moved back from %v to %v", m.core.viewChange.Self(), c.barriers[m], now)
		}
		c.barriers[m] = now
	}
	c.onEvent = func(_ *member, e Event) {
		if e.View != nil && e.View.View.Number == 0 {
			c.abandoned++
		}
	}

	c.configs = []viewchange.Config{{Epoch: 1}}
	for i := range first {
		c.configs[0].Voters = append(c.configs[0].Voters, fabric.MemberID(i+1))
	}
	for i := range first {
		c.applied[i] = 0
		c.join(i)
	}
	c.connect()
	return c
}

// connect connects members that are each other's peers.
func (c *reconfiguringCluster) connect() {
	knows := func(i, j int) bool {
		return c.applied[i] >= 0 && slices.Contains(ids(&c.configs[c.applied[i]]), fabric.MemberID(j+1))
	}
	for i := range c.members {
		for j := range c.members {
			if i == j || c.applied[i] < 0 || c.applied[j] < 0 {
				continue
			}

			pair := [2]int{i, j}
			cut := !knows(i, j) || !knows(j, i)
			if cut && !c.cuts[pair] {
				c.net.Cut(fabric.MemberID(i+1), fabric.MemberID(j+1))
			} else if !cut && c.cuts[pair] {
				c.net.Restore(fabric.MemberID(i+1), fabric.MemberID(j+1))
			}
			c.cuts[pair] = cut
		}
	}
}

// apply makes a member apply its next configuration. A removed member may never learn of its
// removal.
func (c *reconfiguringCluster) apply(i int) {
	if c.applied[i] < 0 || c.applied[i] == len(c.configs)-1 {
		return
	}

	id := fabric.MemberID(i + 1)
	next := &c.configs[c.applied[i]+1]
	last := &c.configs[len(c.configs)-1]
	removed := !slices.Contains(ids(next), id) && !slices.Contains(ids(last), id)
	if removed && c.r.IntN(2) == 0 {
		return
	}

	c.applied[i]++
	if m := c.members[i]; m.driver != nil && c.net.Port(m.id) == m.port {
		if err := m.driver.endpoint.SetConfig(m.now(), c.configs[c.applied[i]]); err != nil {
			panic(err)
		}
		m.act()
	}
	c.connect()
}

// change commits a random new configuration, provided that a majority has applied the previous one.
func (c *reconfiguringCluster) change() {
	last := c.configs[len(c.configs)-1]
	n := 0
	for _, id := range last.Voters {
		if c.applied[id-1] == len(c.configs)-1 {
			n++
		}
	}
	if 2*n <= len(last.Voters) {
		return
	}

	next := viewchange.Config{
		Epoch:    last.Epoch + 1,
		Voters:   slices.Clone(last.Voters),
		Learners: slices.Clone(last.Learners),
	}
	id := fabric.MemberID(1 + c.r.IntN(len(c.members)))
	k := slices.Index(next.Voters, id)
	l := slices.Index(next.Learners, id)
	switch {
	case last.Outgoing != nil: // leave the joint configuration
	case k >= 0 && len(next.Voters) == 1:
		return
	case k >= 0:
		next.Voters = slices.Delete(next.Voters, k, k+1)
		if c.r.IntN(3) == 0 {
			next.Outgoing = slices.Clone(last.Voters)
		}
	case l >= 0:
		next.Learners = slices.Delete(next.Learners, l, l+1)
		next.Voters = append(next.Voters, id)
	case c.r.IntN(2) == 0:
		next.Learners = append(next.Learners, id)
	default:
		next.Voters = append(next.Voters, id)
	}

	c.configs = append(c.configs, next)
	if i := int(id - 1); slices.Contains(ids(&next), id) && c.applied[i] < 0 {
		c.applied[i] = len(c.configs) - 1
		c.first[i] = len(c.configs) - 1
		c.join(i)
		c.connect()
	}
}

// converged reports whether all voters belong to the same view and all learners know that view.
func (c *reconfiguringCluster) converged() bool {
	last := c.configs[len(c.configs)-1]
	want := c.members[last.Voters[0]-1].core
	for _, id := range ids(&last) {
		m := c.members[id-1]
		if m.driver == nil || m.core.viewChange.Wedged() {
			return false
		}

		knowsView := m.core.viewID == want.viewID && len(m.core.view.Members) == len(last.Voters)
		inView := m.core.rank >= 0
		if !knowsView || inView != slices.Contains(last.Voters, id) {
			return false
		}
	}
	return want.viewID.Number > 0
}

// run sends messages and changes the configuration at random for the given length of time. It then
// repairs all faults, and lets the remaining members apply a final configuration that is not joint.
func (c *reconfiguringCluster) run(length time.Duration) {
	number := uint64(0)
	pace := 1 + c.r.IntN(1000)
	for end := c.net.Now() + length; c.net.Now() < end && c.err == nil; {
		c.net.Advance(time.Duration(c.r.ExpFloat64() * float64(2*time.Millisecond)))
		if c.r.IntN(pace) == 0 {
			c.change()
		}
		i := c.r.IntN(len(c.members))
		if c.r.IntN(20) == 0 {
			c.apply(i)
		}
		if m := c.members[i]; m.driver != nil && c.net.Port(m.id) == m.port {
			number++
			_ = m.send(fabric.ClassAgreed+fabric.Class(c.r.IntN(2)), number)
		}
	}

	for _, id := range c.net.Heal() {
		m := c.newProcess(int(id - 1))
		p, err := c.net.Join(id, m)
		if err != nil {
			panic(err)
		}
		m.attach(p)
	}
	clear(c.cuts)
	c.connect()

	last := &c.configs[len(c.configs)-1]
	for last.Outgoing != nil {
		c.configs = append(c.configs, viewchange.Config{
			Epoch:    last.Epoch + 1,
			Voters:   last.Voters,
			Learners: last.Learners,
		})
		last = &c.configs[len(c.configs)-1]
	}
	for _, id := range ids(last) {
		for c.applied[id-1] < len(c.configs)-1 {
			c.apply(int(id - 1))
		}
	}
}

// checkConvergence checks that the members settle on one view, and then stop sending views.
func (c *reconfiguringCluster) checkConvergence() {
	var since time.Duration
	var id viewchange.ViewID
	last := c.configs[len(c.configs)-1]
	first := c.members[last.Voters[0]-1]

	settled := func() bool {
		if now := first.core.viewID; !c.converged() || now != id {
			since = c.net.Now()
			id = now
		}
		return c.net.Now()-since > settleTime
	}
	if !c.until(20*time.Second, settled) {
		c.fail(errV2, "views did not converge in configuration %+v; applied %v: %s", last, c.applied, c.state())
		return
	}

	was := c.viewsSent
	c.net.Advance(time.Second)
	if c.viewsSent != was {
		c.fail(errV2, "%d views were sent after convergence in configuration %+v; applied %v: %s",
			c.viewsSent-was, last, c.applied, c.state())
	}
}

func (c *reconfiguringCluster) state() (s string) {
	for i, m := range c.members {
		if c.applied[i] >= 0 && m.driver != nil {
			e := m.driver.endpoint
			s += fmt.Sprintf("\n%v: %v, member %v, wedged %v, config %+v, suspects %v, peers %v, proposer %+v",
				m.core.viewChange.Self(), m.core.viewID, m.core.rank >= 0, m.core.viewChange.Wedged(),
				m.core.viewChange.Config(), e.suspects, m.core.viewChange.Peers(), e.proposer)
		}
	}
	return s
}

// Members are added, promoted, removed and added again. Removed members keep running but are
// disconnected. The remaining members must converge on one view and then stop sending views.
func TestViewsConvergeAfterRandomReconfigurations(t *testing.T) {
	left, configs := 0, 0
	for _, n := range sweep.Size([]int{3, 5}, []int{3, 5, 7}) {
		for seed := *stormSeed; seed < *stormSeed+uint64(*changings); seed++ {
			c := newReconfiguringCluster(t, n, seed, true)
			c.run(10 * time.Second)
			if c.checkConvergence(); c.err != nil {
				t.Fatalf("seed %d, %d members, %d configurations: %v", seed, n, len(c.configs), c.err)
			}
			left, configs = left+c.abandoned, configs+len(c.configs)
		}
	}
	t.Logf("%d configurations; views were abandoned %d times", configs, left)
}

// This negative control shows that some reconfigurations leave the group without a view unless
// ExternalConfig lets views restart.
func TestSomeReconfigurationsLeaveNoViewUnlessExternalConfigIsSet(t *testing.T) {
	for seed := range uint64(60) {
		c := newReconfiguringCluster(expectedFailure{t}, 5, seed, false)
		c.run(10 * time.Second)
		if c.checkConvergence(); errors.Is(c.err, errV2) {
			t.Logf("seed %d", seed)
			return
		}
	}
	t.Errorf("no seed failed with %v", errV2)
}
