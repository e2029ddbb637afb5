package ordered

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Most former voters never return, and a port dials an absent peer ten times a second. They are therefore peers
// only for a part of the time.
const (
	// visitLength leaves time for a handshake and a beacon between distant members.
	visitLength = 3 * time.Second
	visitPause  = 12 * time.Second
)

// visitFormerVoters connects to the former voters from time to time, until the group closes. One that has returned
// then receives a beacon, whose view shows its removal.
func (g *Group) visitFormerVoters() {
	for {
		var former addressBook
		err := g.loop.do(func(endpoint.Instant) error {
			former = slices.Clone(g.service.membership.former.addresses)
			return nil
		})
		if err != nil {
			return
		}

		for _, a := range former {
			g.peers.beginVisit(a.member, a.url)
		}
		if !chans.AwaitUnless(g.stop, time.After(visitLength)) {
			return
		}

		for _, a := range former {
			g.peers.endVisit(a.member)
		}
		if !chans.AwaitUnless(g.stop, time.After(visitPause)) {
			return
		}
	}
}

// beginVisit connects to a member until endVisit is called, unless it is a peer already.
func (t *peerTable) beginVisit(id fabric.MemberID, url string) {
	if t.port == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if _, isPeer := t.port.Peers()[id]; !isPeer {
		t.visited.add(id)
		_ = t.port.AddPeer(id, url) // A URL that has become invalid, as with a change to TLS, leads nowhere.
	}
}

// endVisit disconnects from a visited member, unless it has been added as a peer meanwhile.
func (t *peerTable) endVisit(id fabric.MemberID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.visited.contains(id) {
		t.port.RemovePeer(id)
		t.visited.remove(id)
	}
}
