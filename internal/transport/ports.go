package transport

import "github.com/raftdv/dv/internal/network"

// A portSet holds this member's fabrics, and names the routes. It does not change after Start.
type portSet struct {
	*env
	list []*network.Fabric // in order of preference
}

// noPort is the route to a peer that no fabric reaches. Any other route is an index into portSet.list.
const noPort = -1

func (ps *portSet) routeName(route int32) string {
	if route == noPort {
		return ps.fallbackInfo.Route
	}
	return ps.list[route].Name
}
