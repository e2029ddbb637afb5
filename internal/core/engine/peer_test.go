package engine

import (
	"reflect"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// A peer that is removed and added again without restarting must still count as known. If its link
// then fails, a relay is used at once and not after the longer delay for first contact.
func TestPastConnectionToRemovedPeerIsRememberedUntilPeerRestarts(t *testing.T) {
	e := newTestEngine(t, 1, withLinks, 2)
	e.linkBothWays(2)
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

// Each feature keeps its own state for a peer, so each must be told when the peer is gone.
func TestNoFeatureKeepsStateOfForgottenPeer(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	e.flow.byPeer.of(2)
	e.positions.byPeer.of(2)
	e.Proposals.fullUntil.of(2)
	e.Proposals.latest.of(2)
	e.Confirmer.received.of(2)
	e.Rollback.histories.of(2)
	e.Audit.byPeer.of(2)
	e.verifier.byPeer.of(2)

	expectStates := func(want int) {
		t.Helper()
		for name, feature := range reflect.ValueOf(e.Engine).Elem().Fields() {
			for field, v := range reflect.Indirect(feature).Fields() {
				if !strings.HasPrefix(field.Type.Name(), "perPeer[") {
					continue
				}
				if got := v.FieldByName("ids").Len(); got != want {
					t.Errorf("%s.%s holds the state of %d peers, want %d", name.Name, field.Name, got, want)
				}
			}
		}
	}
	e.ForgetPeer(2) // This must not affect a current peer.
	expectStates(1)

	e.RemovePeer(e.now(), 2)
	e.ForgetPeer(2)
	expectStates(0)
}

// linkBothWays shows the router that the direct link to a peer works in both directions.
func (p *testEngine) linkBothWays(id fabric.MemberID) {
	p.t.Helper()
	if err := p.router.Row(p.at, &fabric.Row{Owner: id, Incarnation: 1, Version: 1}, udp); err != nil {
		p.t.Fatal(err)
	}
}
