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
	"github.com/raftdv/dv/fabric/sim"
)

// A partition describes a topology by the links that remain up.
type partition struct {
	name string
	n    int
	left [][2]int
}

var partitions = []partition{
	{"three members with one link down", 3, [][2]int{{1, 2}, {2, 3}}},
	{"chain of four", 4, [][2]int{{1, 2}, {2, 3}, {3, 4}}},
	{"ring of five", 5, [][2]int{{1, 2}, {2, 3}, {3, 4}, {4, 5}, {5, 1}}},
	{"constrained: star with a single hub", 5, [][2]int{{3, 1}, {3, 2}, {3, 4}, {3, 5}}},
	{"bridge", 5, [][2]int{{1, 2}, {2, 3}, {3, 4}, {3, 5}, {4, 5}, {1, 3}}},
	{"chain of seven", 7, [][2]int{{1, 2}, {2, 3}, {3, 4}, {4, 5}, {5, 6}, {6, 7}}},
}

// tolerates applies the partition to a cluster with a stable view. It returns an error if a member
// is excluded or fails to deliver a message. If told is true, ports quickly report the cut links as
// down. Otherwise members must infer the failures from silence.
func (p *partition) tolerates(t *testing.T, told bool, plant func(*cluster)) error {
	timeout := map[bool]time.Duration{false: 500 * time.Millisecond, true: 5 * time.Millisecond}[told]
	c := newCluster(expectedFailure{t}, p.n,
		sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond, Jitter: 50 * time.Microsecond}, LinkTimeout: timeout},
		Config{})
	if plant != nil {
		plant(c)
	}
	if !c.until(2*time.Second, c.allInView) {
		t.Fatalf("no view formed: %v", c.err)
	}
	was := c.members[0].core.viewID
	c.cutAllBut(p.left)
	for k := range uint64(40) { // keep sending while the members adapt
		for _, m := range c.members {
			if err := m.send(fabric.ClassAgreed+fabric.Class(k%2), k); err != nil && !errors.Is(err, ErrBusy) {
				return fmt.Errorf("%v: %w", m.id, err)
			}
		}
		c.net.Advance(20 * time.Millisecond)
	}
	c.checkRecovery(5 * time.Second)
	if now := c.members[0].core.viewID; c.err == nil && now != was {
		return fmt.Errorf("view changed from %v to %v", was, now)
	}
	return c.err
}

// Links are cut in both directions. As long as the remaining links connect all members, no member
// is excluded and every member delivers every message.
func TestPartialPartitionExcludesNobody(t *testing.T) {
	for _, p := range partitions {
		t.Run(p.name, func(t *testing.T) {
			for _, told := range []bool{false, true} {
				if err := p.tolerates(t, told, nil); err != nil {
					t.Errorf("fast link-down reports=%v: %v", told, err)
				}
			}
		})
	}
}

// This negative control shows that the partition check fails if relaying is broken.
func TestPartitionCheckDetectsBrokenRelaying(t *testing.T) {
	dropping := func(flag byte) func(*cluster) {
		return func(c *cluster) {
			c.drop = func(_, _ fabric.MemberID, f *fabric.Frame) bool { return f.Body[0]&flag != 0 }
		}
	}
	for name, plant := range map[string]func(*cluster){
		"rows are not forwarded":   dropping(flagRow),
		"frames are not forwarded": dropping(flagForwarded),
	} {
		for _, p := range partitions {
			if err := p.tolerates(t, false, plant); err == nil {
				t.Errorf("%s, %s: the planted bug was not detected", name, p.name)
			}
		}
	}
}

// cutAllBut cuts all links in both directions, except for the listed ones.
func (c *cluster) cutAllBut(left [][2]int) {
	for a := range c.members {
		for b := range c.members {
			if a != b && !slices.Contains(left, [2]int{a + 1, b + 1}) && !slices.Contains(left, [2]int{b + 1, a + 1}) {
				c.net.Cut(fabric.MemberID(a+1), fabric.MemberID(b+1))
			}
		}
	}
}

// checkViewUnchanged advances time and then sends from all members. It returns an error if a
// message is not delivered everywhere or if the view changed.
func (c *cluster) checkViewUnchanged(length time.Duration) error {
	was := c.members[0].core.viewID
	c.net.Advance(length)
	c.checkRecovery(5 * time.Second)
	if now := c.members[0].core.viewID; c.err == nil && now != was {
		return fmt.Errorf("view changed from %v to %v", was, now)
	}
	return c.err
}

// Rows that announce a link failure must reach all members, even though the failure breaks
// the route computed from older rows.
func TestForwardingAdaptsToSecondLinkFailure(t *testing.T) {
	for _, timeout := range []time.Duration{5 * time.Millisecond, 500 * time.Millisecond} {
		c := newCluster(t, 4, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}, LinkTimeout: timeout}, Config{})
		if !c.until(2*time.Second, c.allInView) {
			t.Fatalf("no view formed: %v", c.err)
		}
		c.cutAllBut([][2]int{{1, 2}, {2, 3}, {3, 4}, {4, 1}})
		if err := c.checkViewUnchanged(time.Second); err != nil {
			t.Errorf("link timeout %v: ring: %v", timeout, err)
		}
		c.net.Cut(1, 2)
		c.net.Cut(2, 1)
		if err := c.checkViewUnchanged(time.Second); err != nil {
			t.Errorf("link timeout %v: ring with another link cut: %v", timeout, err)
		}
	}
}

// In a partially connected group, a row that changes the forwarding trees is flooded over
// all remaining links, and not only along the tree.
func TestTopologyChangeIsFloodedOverAllLinks(t *testing.T) {
	c := settled(t, 4, Config{})
	c.cutAllBut([][2]int{{1, 2}, {2, 3}, {3, 4}, {4, 1}})
	c.net.Advance(time.Second)
	var by [5]int // rows of member 1 that reached member 3, indexed by forwarder
	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
		if row, err := parseForwardedRow(from, f); err == nil && row != nil && row.Owner == 1 && to == 3 {
			by[from]++
		}
		return false
	}
	c.net.Advance(time.Second)
	if by[2] == 0 || by[4] != 0 {
		t.Fatalf("rows per forwarder = %v, want all from member 2", by)
	}
	first := c.members[0]
	first.driver.endpoint.suspectForStall(first.driver.endpoint.peer(3))
	first.act()
	c.net.Advance(5 * time.Millisecond)
	if by[4] == 0 {
		t.Errorf("rows per forwarder = %v, want the last row from member 4 as well", by)
	}
}

// A link that works in only one direction is not used.
func TestOneWayLinkIsBypassed(t *testing.T) {
	for _, timeout := range []time.Duration{5 * time.Millisecond, 500 * time.Millisecond} {
		c := newCluster(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}, LinkTimeout: timeout}, Config{})
		if !c.until(2*time.Second, c.allInView) {
			t.Fatalf("no view formed: %v", c.err)
		}
		c.net.Cut(3, 1)
		if err := c.checkViewUnchanged(3 * time.Second); err != nil {
			t.Errorf("link timeout %v: %v", timeout, err)
		}
	}
}

// Random links fail and recover while the group stays connected, and sometimes a member crashes.
// Eventually all live members must share a view and deliver each other's messages.
func TestDeliveryRecoversFromRandomLinkFailures(t *testing.T) {
	for seed := range uint64(*cuts) {
		r := rand.New(rand.NewPCG(seed, 7))
		if err := randomCuts(t, r, seed); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

var cuts = flag.Int("cuts", 10, "number of seeds in TestDeliveryRecoversFromRandomLinkFailures")

func randomCuts(t *testing.T, r *rand.Rand, seed uint64) error {
	n := 4 + r.IntN(4)
	timeout := []time.Duration{5 * time.Millisecond, 500 * time.Millisecond}[r.IntN(2)]
	c := newCluster(expectedFailure{t}, n,
		sim.Config{Seed: seed, Faults: sim.Faults{Delay: 200 * time.Microsecond, Jitter: 50 * time.Microsecond}, LinkTimeout: timeout},
		Config{})
	if !c.until(2*time.Second, c.allInView) {
		return fmt.Errorf("no view formed: %w", c.err)
	}
	cut, dead := map[[2]int]bool{}, -1
	for range 3 * n {
		a, b := r.IntN(n), r.IntN(n)
		l := [2]int{min(a, b), max(a, b)}
		switch {
		case a == b || a == dead || b == dead:
			continue
		case cut[l]:
			delete(cut, l)
			c.net.Restore(fabric.MemberID(a+1), fabric.MemberID(b+1))
			c.net.Restore(fabric.MemberID(b+1), fabric.MemberID(a+1))
		default:
			if cut[l] = true; !connected(n, dead, cut) {
				delete(cut, l)
				continue
			}
			c.net.Cut(fabric.MemberID(a+1), fabric.MemberID(b+1))
			c.net.Cut(fabric.MemberID(b+1), fabric.MemberID(a+1))
		}
		if x := r.IntN(n); dead < 0 && r.IntN(2*n) == 0 && connected(n, x, cut) {
			dead = x
			_ = c.members[x].send(fabric.ClassAgreed, 1<<50)
			c.net.Advance(time.Duration(r.IntN(400)) * time.Microsecond)
			c.net.Kill(fabric.MemberID(x + 1))
		}
		c.net.Advance(time.Duration(r.IntN(400)) * time.Millisecond)
	}
	if dead >= 0 { // check only the surviving members
		c.members = slices.Delete(slices.Clone(c.members), dead, dead+1)
	}
	c.checkRecovery(10 * time.Second)
	return c.err
}

// connected reports whether all members other than dead can reach each other.
func connected(n, dead int, cut map[[2]int]bool) bool {
	start := 0
	if dead == 0 {
		start = 1
	}
	reached := map[int]bool{start: true}
	for range n {
		for a := range n {
			for b := range n {
				if a != dead && b != dead && reached[a] && a != b && !cut[[2]int{min(a, b), max(a, b)}] {
					reached[b] = true
				}
			}
		}
	}
	delete(reached, dead)
	want := n
	if dead >= 0 {
		want--
	}
	return len(reached) == want
}

// A voter that is removed while it is unreachable learns of its removal once the network heals.
func TestUnreachableVoterLearnsOfItsRemoval(t *testing.T) {
	c := settled(t, 4, Config{})
	for id := range fabric.MemberID(3) {
		c.net.Cut(4, id+1)
		c.net.Cut(id+1, 4)
	}
	c.epoch = 1
	c.configure([]int{0, 1, 2})
	if !c.until(2*time.Second, func() bool { return len(c.members[0].core.view.Members) == 3 }) {
		t.Fatalf("member 4 was not removed: %s", c.dump())
	}
	c.net.Heal()
	if !c.until(2*time.Second, func() bool { return c.members[3].core.rank < 0 && c.members[3].core.view.Number > 1 }) {
		t.Errorf("member 4 did not learn of its removal: %s", c.dump())
	}
}

// In a complete partition, only the majority side installs a new view.
func TestMajorityContinuesInCompletePartition(t *testing.T) {
	c := newCluster(t, 5, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, Config{})
	if !c.until(2*time.Second, c.allInView) {
		t.Fatalf("no view formed: %v", c.err)
	}
	c.cutAllBut([][2]int{{1, 2}, {2, 3}, {4, 5}})
	three := func() bool {
		for _, m := range c.members[:3] {
			if len(m.core.view.Members) != 3 || m.core.viewChange.Wedged() || m.core.rank < 0 {
				return false
			}
		}
		return true
	}
	if !c.until(2*time.Second, three) || c.err != nil {
		t.Fatalf("%v%s", c.err, c.dump())
	}
	for _, m := range c.members[3:] {
		if m.core.view.Number != 1 {
			t.Errorf("member %v installed %v without a majority", m.id, m.core.viewID)
		}
	}
}
