package suspect

import "testing"

func TestSuspectLastsUntilPeerIsHeard(t *testing.T) {
	d := NewDetector(0, limits, DefaultGrace, []uint64{2, 3})
	d.Heard(ms, 2, true)
	d.Heard(ms, 3, true)
	before := d.Changes()

	// Neither a repetition nor an unknown peer is a change.
	d.Suspect(2*ms, 2)
	d.Suspect(2*ms, 2)
	d.Suspect(2*ms, 9)
	d.Advance(3 * ms)
	if second, third := d.Monitor(2).Silent, d.Monitor(3).Silent; !second || third {
		t.Errorf("Silent = %v for peer 2 and %v for peer 3, want true and false", second, third)
	}
	if got := d.Changes() - before; got != 1 {
		t.Errorf("the suspicion counts as %d changes, want 1", got)
	}

	// Unlike after Down, a heartbeat counts at once.
	d.Heard(4*ms, 2, true)
	if d.Monitor(2).Silent {
		t.Error("peer 2 is still suspected after it was heard")
	}
	if got := d.Changes() - before; got != 2 {
		t.Errorf("the suspicion and its end count as %d changes, want 2", got)
	}
}
