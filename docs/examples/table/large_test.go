//go:build e2e

package main

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/bubble"
	"github.com/raftdv/dv/internal/dev/poll"
)

// Under the race detector, the copies of the value take several seconds of CPU time.
func TestJoiningMemberReceivesTableLargerThanAFrame(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		first := c.startNew(1)
		defer first.close()
		defer c.startNew(2).close()
		want := strings.Repeat("\xff", 33<<20)
		poll.Until(t, "the value is written", func() bool { return first.put(t.Context(), "k", want) == nil })
		joiner := c.startNew(3)
		defer joiner.close()
		poll.Until(t, "the joiner has the value", func() bool {
			got, _, _ := joiner.get("k")
			return got == want
		})
	})
}
