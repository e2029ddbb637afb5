//go:build e2e

package demo

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/core/engine"
)

func TestElectionWithoutArbiterFails(t *testing.T) {
	_, err := simulateElection(engine.Options{}, 0, 1)
	if err == nil || !strings.Contains(err.Error(), "found no leader") {
		t.Errorf("simulateElection() = %v, want an error about the missing leader", err)
	}
}

func TestAttackThatLeavesNoEvidenceFails(t *testing.T) {
	_, err := simulateAttack("replay")
	if err == nil || !strings.Contains(err.Error(), "not exposed") {
		t.Errorf("simulateAttack() = %v, want an error about the missing evidence", err)
	}
}
