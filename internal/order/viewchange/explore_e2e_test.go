//go:build e2e

package viewchange

import (
	"testing"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// Three members are the fewest of which a majority is not everyone. A complete search of their
// states takes hours; see the flag -deep.
func TestLimitedExplorationOfThreeMembersFindsNoViolation(t *testing.T) {
	statesPerBudget := sweep.Size(5_000, 100_000) // The full size exhausts the smallest budget.
	exploreBudgets(t, 3, statesPerBudget, false)
}

// A third member can send a frame that a receiver has not seen, inside the block of a turn.
func TestLimitedExplorationOfThreeMembersWithTurnsFindsNoViolation(t *testing.T) {
	statesPerBudget := sweep.Size(2_500, 50_000) // too few to exhaust any budget
	exploreBudgets(t, 3, statesPerBudget, true)
}
