package reach

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRelaysAreOrderedByDistanceToTarget(t *testing.T) {
	chain := [][]int{{1}, {0, 2}, {1, 3}, {2}}
	for _, tt := range []struct {
		name         string
		hears        [][]int
		self, target int
		want         []int
	}{
		{"two hops", chain, 0, 2, []int{1}},
		{"end of a chain", chain, 0, 3, []int{1}},
		{"path through self is ignored", chain, 1, 3, []int{2}},
		{"ring", [][]int{{1, 2}, {0, 4}, {0, 3}, {2, 4}, {1, 3}}, 0, 3, []int{2, 1}},
		{"one-way link to the target is avoided", [][]int{{1, 2}, {2}, {0, 1}}, 0, 1, []int{2}},
		{"one-way link to the relay is not used", [][]int{{2}, {2}, {1}}, 0, 1, nil},
		{"stale report of the target is ignored", [][]int{{2}, {}, {0, 1}}, 0, 1, []int{2}},
		{"current report of the target counts", [][]int{{1, 2}, {0}, {0, 1}}, 0, 1, nil},
		{"dead target", [][]int{{1}, {0}, {0, 1}}, 0, 2, nil},
		{"self", [][]int{{1, 2}, {0, 2}, {0, 1}}, 0, 0, nil},
		{"healthy cluster", [][]int{{1, 2}, {0, 2}, {0, 1}}, 0, 1, []int{2}},
	} {
		g := make(graph, len(tt.hears))
		for i, heard := range tt.hears {
			for _, j := range heard {
				g[i] |= 1 << j
			}
		}
		if got := g.relays(tt.self, tt.target); !slices.Equal(got, tt.want) {
			t.Errorf("%s: relays(%d, %d) = %v, want %v", tt.name, tt.self, tt.target, got, tt.want)
		}
	}
}

func TestReachableAgreesWithRelays(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		g := make(graph, 2+rng.IntN(8))
		for i := range g {
			g[i] = rng.Uint64() & (1<<len(g) - 1)
		}

		self := rng.IntN(len(g))
		set := g.reachable(self)
		for i := range g {
			want := i != self && (g.linked(self, i) || len(g.relays(self, i)) > 0)
			if got := set>>i&1 != 0; got != want {
				t.Fatalf("graph %b: member %d reaches member %d: %v, want %v", g, self, i, got, want)
			}
		}
	}
}
