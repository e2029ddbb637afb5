package raftdv

import (
	"testing"

	"github.com/raftdv/dv/internal/transport"
)

// The public constants are spelled out, so that the documentation shows their values.
func TestConstantsMatchTransport(t *testing.T) {
	if MinSuspectAfter != transport.MinSuspectAfter {
		t.Errorf("MinSuspectAfter = %v, want %v", MinSuspectAfter, transport.MinSuspectAfter)
	}
}
