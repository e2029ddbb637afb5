package ordered

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

// protocol is the name under which groups run on the mesh.
const protocol = "ordered"

var errOwnPort = errors.New("ordered: the group runs on a port from GroupConfig.Attach: change the peers of that port")

// checkNetwork returns an error that lists the problems of c.Network.
func (c *GroupConfig) checkNetwork() error {
	if c.Attach != nil {
		if len(c.Network.Peers) > 0 || c.Network.Listener != nil {
			return fmt.Errorf("%w: Attach replaces Network: set only one of them", ErrSettings)
		}
		return nil
	}

	errs := []error{c.Network.Validate()}
	if c.Network.Peers[c.Self] == "" {
		errs = append(errs, fmt.Errorf("Peers has no URL for this member (ID %d): add one", c.Self))
	}

	if t := c.Network.TLS; t != nil && c.Network.Verify == nil {
		if t.ClientAuth != tls.RequireAndVerifyClientCert {
			errs = append(errs, errors.New("anyone could receive the group's messages: "+
				"set TLS.ClientAuth to RequireAndVerifyClientCert"))
		}
		if t.InsecureSkipVerify || t.ServerName != "" {
			errs = append(errs, errors.New("with TLS.InsecureSkipVerify or TLS.ServerName, "+
				"any certificate holder could impersonate any member: set Verify"))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w: Network: %w", ErrSettings, err)
	}
	return nil
}

// openPort opens the port on which the group runs.
func (g *Group) openPort(incarnation uint64) (fabric.Port, error) {
	if g.cfg.Attach != nil {
		return g.cfg.Attach(handler{g: g}, incarnation)
	}

	self := mesh.Identity{ID: g.cfg.Self, Incarnation: incarnation, Protocol: protocol}
	return mesh.Open(self, g.cfg.Network, handler{g: g})
}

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
