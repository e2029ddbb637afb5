package viewchange

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// simulateForwarding applies a forwarding rule until nothing changes. hops[j][i] is the number of
// links over which j's traffic reached i, or -1 if it did not arrive. times[j][i] is the number of
// copies that arrived.
func simulateForwarding(hears []set, relays func(int, []set) []treeEdge) (hops [][]int, times [][]int) {
	n := len(hears)
	hops, times = make([][]int, n), make([][]int, n)
	for j := range n {
		hops[j], times[j] = make([]int, n), make([]int, n)
		for i := range n {
			if hops[j][i] = -1; i == j {
				hops[j][i] = 0
			} else if hears[i].has(j) {
				hops[j][i], times[j][i] = 1, 1
			}
		}
	}
	passes := make([][]treeEdge, n)
	for k := range n {
		passes[k] = relays(k, hears)
	}
	for done := map[[3]int]bool{}; ; {
		any := false
		for k := range n {
			for _, r := range passes[k] {
				if way := [3]int{k, r.origin, r.to}; hops[r.origin][k] >= 0 && hears[r.to].has(k) && !done[way] {
					done[way], any = true, true
					times[r.origin][r.to]++
					if hops[r.origin][r.to] < 0 {
						hops[r.origin][r.to] = hops[r.origin][k] + 1
					}
				}
			}
		}
		if !any {
			return hops, times
		}
	}
}

func row(heard ...int) (s set) {
	for _, i := range heard {
		s |= 1 << i
	}
	return s
}

// In well-known partial partitions, every member must receive each reachable member's traffic
// exactly once.
func TestForwardingCoversPartialPartitions(t *testing.T) {
	for name, c := range map[string]struct {
		hears []set
		most  int // length of the longest path
	}{
		"fully connected":                {[]set{row(1, 2), row(0, 2), row(0, 1)}, 1},
		"one link is cut":                {[]set{row(2), row(2), row(0, 1)}, 2},
		"one direction of a link is cut": {[]set{row(1, 2), row(2), row(0, 1)}, 2},
		"chain of four":                  {[]set{row(1), row(0, 2), row(1, 3), row(2)}, 3},
		"hub of five":                    {[]set{row(1, 2, 3, 4), row(0), row(0), row(0), row(0)}, 2},
		"two pairs joined by a bridge":   {[]set{row(1, 4), row(0, 4), row(3, 4), row(2, 4), row(0, 1, 2, 3)}, 2},
		"one-way ring":                   {[]set{row(3), row(0), row(1), row(2)}, 3},
		"two possible bridges":           {[]set{row(2, 3), row(2, 3), row(0, 1, 3), row(0, 1, 2)}, 2},
		"member that can only send":      {[]set{row(), row(0, 2), row(0, 1)}, 2},
	} {
		hops, times := simulateForwarding(c.hears, treeEdges)
		most := 0
		for j := range c.hears {
			near := distances(j, c.hears)
			for i := range c.hears {
				most = max(most, hops[j][i])
				if hops[j][i] != near[i] {
					t.Errorf("%s: traffic from %d to %d took %d hops, want %d", name, j, i, hops[j][i], near[i])
				}
				if want := min(1, max(0, near[i])); times[j][i] != want {
					t.Errorf("%s: traffic from %d reached %d %d times, want %d", name, j, i, times[j][i], want)
				}
			}
		}
		if most > c.most {
			t.Errorf("%s: %d hops, want %d", name, most, c.most)
		}
	}
}

// This test covers every directed graph of four members, and random graphs of up to MaxMembers.
func TestForwardingDeliversOnceOverShortestPath(t *testing.T) {
	check := func(hears []set) bool {
		hops, times := simulateForwarding(hears, treeEdges)
		for j := range hears {
			near := distances(j, hears)
			for i := range hears {
				if i != j && (hops[j][i] != near[i] || times[j][i] != min(1, max(0, near[i])) || near[i] > len(hears)-1) {
					return false
				}
			}
		}
		return true
	}
	all := 0
	for x := range uint64(1 << 12) { // One bit for each ordered pair of four members.
		hears, bit := make([]set, 4), 0
		for i := range hears {
			for j := range hears {
				if i != j {
					hears[i] |= set(x>>bit&1) << j
					bit++
				}
			}
		}
		if all++; !check(hears) {
			t.Fatalf("%b", hears)
		}
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range sweep.Size(300, 3000) {
		hears := make([]set, 5+r.IntN(MaxMembers-4))
		links := r.IntN(5)
		for i := range hears {
			for range 2 + links {
				hears[i] |= set(1) << r.IntN(len(hears))
			}
			hears[i] &^= 1 << i
		}
		if all++; !check(hears) {
			t.Fatalf("%b", hears)
		}
	}
	t.Logf("%d graphs", all)
}

func TestForwardingRoutesAreDerivedFromReportedLinks(t *testing.T) {
	w := settledWorld(t, 4)
	heard := [][]fabric.MemberID{{2}, {1, 3}, {2, 4, 3, 99}, {3}} // The members form the chain 1-2-3-4.
	for i, ids := range heard {
		w.nodes[i].core.SetHears(ids)
		w.drive(i)
	}
	for k := 0; k < 20 && w.stepAll(); k++ {
	}
	for i, want := range [][]treeEdge{nil, {{0, 2}, {2, 0}, {3, 0}}, {{0, 3}, {1, 3}, {3, 1}}, nil} {
		if got := w.nodes[i].core.ownEdges(); !slices.Equal(got, want) {
			t.Errorf("%c forwards %v, want %v", 'A'+i, got, want)
		}
	}
	// This empty row is rejected.
	_ = w.nodes[memberB].core.Row(1, w.nodes[memberA].core.self.Incarnation+50, &fabric.Section{})
	if got := w.nodes[memberB].core.ownEdges(); len(got) != 3 {
		t.Errorf("after a malformed row, B forwards %v, want the same 3 edges", got)
	}
}

// This negative control shows how two simpler forwarding rules fail.
func TestSimplerForwardingRulesLoseOrDuplicateTraffic(t *testing.T) {
	chain := []set{row(1), row(0, 2), row(1, 3), row(2)}
	neighbours := func(me int, hears []set) (relays []treeEdge) { // Forward only the traffic of direct neighbors.
		for of := range hears {
			for to := range hears {
				if of != me && to != me && of != to && hears[me].has(of) && hears[to].has(me) && !hears[to].has(of) {
					relays = append(relays, treeEdge{of, to})
				}
			}
		}
		return relays
	}
	if hops, _ := simulateForwarding(chain, neighbours); hops[0][3] >= 0 {
		t.Error("forwarding only for neighbors unexpectedly reached the end of the chain")
	}
	flood := func(me int, hears []set) (relays []treeEdge) {
		for of := range hears {
			for to := range hears {
				if of != me && to != me && of != to {
					relays = append(relays, treeEdge{of, to})
				}
			}
		}
		return relays
	}
	_, times := simulateForwarding([]set{row(1, 2, 3), row(0, 2, 3), row(0, 1, 3), row(0, 1, 2)}, flood)
	if times[0][1] < 2 {
		t.Error("flooding unexpectedly produced no duplicates")
	}
}
