//go:build verbs && !race

package ibv

import "testing"

// Arm, Post, Wait and Poll must not allocate.
func TestDataPathDoesNotAllocate(t *testing.T) {
	a, b := openPorts(t)
	x, y := newPair(t, a, b)
	var chain [4]Write
	chain[3] = Write{Notify: true, Signal: true, Length: 200}
	var c [1]Completion
	n := testing.AllocsPerRun(200, func() {
		if y.Arm() != nil || x.Post(chain[:]) != nil || b.Wait() != nil {
			t.Error("failed")
		}
		for y.Poll(c[:]) == 0 {
		}
		for x.Poll(c[:]) == 0 {
		}
	})
	if n > 0 {
		t.Errorf("got %v allocations, want 0", n)
	}
}

func BenchmarkRoundTrip(b *testing.B) {
	c, d := openPorts(b)
	x, y := newPair(b, c, d)
	chain := []Write{{Length: 200, Notify: true, Signal: true}}
	for b.Loop() {
		for _, e := range [][2]end{{x, y}, {y, x}} {
			e[0].post(b, chain...)
			e[1].next(b)
			e[0].next(b)
		}
	}
}
