package engine

import "testing"

// A peer that is removed and added again without restarting must still count as known. If its link
// then fails, a relay is used at once and not after the longer delay for first contact.
func TestPastConnectionToRemovedPeerIsRememberedUntilPeerRestarts(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	e.peers.get(2).reach.SetEverLinked(true) // The direct link has worked before.
	for _, met := range []bool{false, true} {
		e.RemovePeer(e.now(), 2)
		e.AddPeer(e.now(), 2, true)
		if met {
			e.Handshake(e.now(), 2, 1, Features{})
		}
		if !e.peers.get(2).reach.EverLinked() {
			t.Errorf("handshake repeated = %v: EverLinked() = false, want true", met)
		}
	}
	if e.Handshake(e.now(), 2, 2, Features{}); e.peers.get(2).reach.EverLinked() {
		t.Error("EverLinked() = true for a new incarnation")
	}
}
