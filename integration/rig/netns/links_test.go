//go:build e2e

package netns

import (
	"context"
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
)

// A cut link must drop all packets in its direction, and must not affect other links.
func TestCuttingLinksLeavesOtherLinksWorking(t *testing.T) {
	l := links(t, 3)
	e, number := newEchoes(t, &l.Hosts), byte(0)
	for _, c := range []struct {
		cut  []Link
		want map[Link]bool // whether a datagram is answered
	}{
		{nil, map[Link]bool{{0, 1}: true, {1, 0}: true, {0, 2}: true}},
		{[]Link{{0, 1}}, map[Link]bool{{0, 1}: false, {1, 0}: false, {0, 2}: true, {1, 2}: true}},
		{nil, map[Link]bool{{0, 1}: true}},
	} {
		if err := l.Only(c.cut); err != nil {
			t.Fatal(err)
		}
		for k, want := range c.want {
			if got := poll.Within(poll.Timeout, func() bool { number++; return e.ask(k, number, 100) == want }); !got {
				t.Errorf("with %v cut: reply received over %v = %v, want the opposite", c.cut, k, !want)
			}
		}
	}
}

func TestCutWaitsUntilExactlyTheGivenLinksDropPackets(t *testing.T) {
	l := links(t, 3)
	for _, cut := range [][]Link{{{0, 1}}, Around(2, 3), nil} {
		if err := l.Cut(t.Context(), cut); err != nil {
			t.Fatal(err)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if l.await(ended, []Link{{0, 1}}) == nil {
		t.Error("await() reported a working link as cut")
	}
	if err := l.Cut(t.Context(), Both(0, 1)); err != nil || l.await(ended, []Link{{0, 1}}) == nil {
		t.Errorf("await() reported a cut link as working (Cut returned %v)", err)
	}
}
