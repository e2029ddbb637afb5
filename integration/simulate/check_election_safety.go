package simulate

import (
	"strings"

	"github.com/raftdv/dv/internal/core/election"
)

// failedE2 records an additional failure if a raft safety check fails while coordinated elections
// are on. Coordinated elections must preserve raft's safety properties under any faults (invariant
// E2).
func (c *cluster) failedE2(check, what string) {
	isSafety := strings.HasPrefix(check, "raft") || check == checkLinear
	if isSafety && c.cfg.Elections == election.On {
		c.fail("E2", "raft safety was violated with coordinated elections enabled: %s: %s", check, what)
	}
}
