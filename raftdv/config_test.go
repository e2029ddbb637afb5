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

	for mode, want := range map[RollbackMode]transport.RollbackMode{
		RollbackDetect:  transport.RollbackDetect,
		RollbackRecover: transport.RollbackRecover,
		RollbackOff:     transport.RollbackOff,
	} {
		if got := transport.RollbackMode(mode); got != want {
			t.Errorf("RollbackMode %d selects %v, want %v", mode, got, want)
		}
	}
}
