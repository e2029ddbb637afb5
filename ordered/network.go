package ordered

import (
	"maps"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// AddPeer changes the URL at which this member reaches another, or connects to a further one. It does not change
// the voters; see AddVoter. The URL is neither stored nor passed on: list it in Network.Peers, also at members
// that are added later. AddPeer fails if the ID or URL is invalid, or if the group does not run on a mesh.
func (g *Group) AddPeer(id fabric.MemberID, url string) error { return g.peers.add(id, url, true) }

// RemovePeer disconnects from a member. A removed voter stays connected until then, or until this member restarts,
// and can use SendTo meanwhile. After RemovePeer, this member no longer tries to tell it of its removal, unless it
// restarts within half a minute. A member that is still a voter is connected again whenever this member learns its
// URL, which also happens shortly after Open. RemovePeer fails only if the group does not run on a mesh.
func (g *Group) RemovePeer(id fabric.MemberID) error {
	g.loop.post(func(endpoint.Instant) { g.service.membership.former.forget(id) })
	return g.peers.remove(id)
}

// Peers returns the route and the state of the links to each peer, or nil if the group does not run
// on a mesh.
func (g *Group) Peers() map[fabric.MemberID]mesh.PeerState {
	port, ok := g.port.(*mesh.Port)
	if !ok {
		return nil
	}

	peers := port.Peers()
	maps.DeleteFunc(peers, func(id fabric.MemberID, _ mesh.PeerState) bool { return g.peers.visited.contains(id) })
	return peers
}
