package engine

import "testing"

// TestReaddedPeerStaysKnownUntilItRestarts: a peer that was removed and added again while its process goes on counts as
// heard before: who loses the link with it takes a relay at once, not after reach.First.
func TestReaddedPeerStaysKnownUntilItRestarts(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	e.peer(2).reach.Know(true) // the two heard each other
	for _, met := range []bool{false, true} {
		e.RemovePeer(e.now(), 2)
		e.AddPeer(e.now(), 2, true)
		if met {
			e.Met(e.now(), 2, 1, Features{})
		}
		if !e.peer(2).reach.Knew() {
			t.Errorf("met again %v: it counts as a process that was never heard", met)
		}
	}
	if e.Met(e.now(), 2, 2, Features{}); e.peer(2).reach.Knew() {
		t.Error("the next process counts as heard")
	}
}
