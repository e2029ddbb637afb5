//go:build long

package simulate

import "testing"

// Five members take long, above all in strict mode, in which each of them verifies every batch.
func TestByzantineAttacksOnFiveMembersReceiveExpectedVerdicts(t *testing.T) {
	checkVerdicts(t, Config{Members: 5}, Config{Members: 5, Options: Options{Strict: true}})
}
