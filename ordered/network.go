package ordered

import (
	"errors"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

var errOwnPort = errors.New("ordered: the group runs on a port from Config.Attach: change the peers of that port")

// AddPeer connects to a member that is not in Network.Peers, or changes a member's URL. It does not
// change the voters; see SetConfig. Peers are not stored: after a restart, list them in
// Network.Peers. AddPeer fails if the ID or URL is invalid, or if the group does not run on a mesh.
func (g *Group) AddPeer(id fabric.MemberID, url string) error {
	port, ok := g.port.(*mesh.Port)
	if !ok {
		return errOwnPort
	}
	return port.AddPeer(id, url)
}

// RemovePeer disconnects from a member. It fails only if the group does not run on a mesh.
func (g *Group) RemovePeer(id fabric.MemberID) error {
	port, ok := g.port.(*mesh.Port)
	if !ok {
		return errOwnPort
	}

	port.RemovePeer(id)
	return nil
}

// Peers returns the route and the state of the links to each peer, or nil if the group does not run
// on a mesh.
func (g *Group) Peers() map[fabric.MemberID]mesh.PeerState {
	port, ok := g.port.(*mesh.Port)
	if !ok {
		return nil
	}
	return port.Peers()
}
