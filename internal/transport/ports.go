package transport

import (
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
)

// A portSet holds this member's fabrics, and names the routes. It does not change after Start.
type portSet struct {
	*env
	list []*network.Fabric // in order of preference
}

// These are the special values of peer.route, which is otherwise an index into portSet.list.
const (
	routeRafthttp = -1
	routeNone     = -2
	routeProgram  = -3
)

// lastResort returns the route to a peer that no fabric reaches.
func (ps *portSet) lastResort() int32 {
	switch {
	case ps.cfg.SendByProgram != nil:
		return routeProgram
	case ps.cfg.RequireFabric:
		return routeNone
	}
	return routeRafthttp
}

func (ps *portSet) routeName(route int32) string {
	switch route {
	case routeRafthttp:
		return metrics.Rafthttp
	case routeNone:
		return netstatus.NoRoute
	case routeProgram:
		return "fallback"
	}
	return ps.list[route].Name
}
