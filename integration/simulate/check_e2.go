package simulate

import (
	"strings"

	"github.com/raftdv/dv/internal/election"
)

// failedE2 reports a violation of E2 if a raft safety check fails while arbiters are active. E2
// requires raft's safety properties to hold with arbiters under any faults.
func (c *cluster) failedE2(check, what string) {
	if c.cfg.Elections == election.On && (strings.HasPrefix(check, "raft") || check == checkLinear) {
		c.fail("E2", "with arbiters: %s: %s", check, what)
	}
}
