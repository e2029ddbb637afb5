//go:build long

package simulate

import "testing"

// This takes almost as long as the other three clusters together, because five members verify every batch.
func TestByzantineAttacksOnFiveStrictMembersReceiveExpectedVerdicts(t *testing.T) {
	checkVerdicts(t, Config{Members: 5, Options: Options{Strict: true}})
}
