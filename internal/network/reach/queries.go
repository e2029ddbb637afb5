package reach

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Status describes how a peer is currently reached.
type Status struct {
	// Route is the port for ordinary frames, or None.
	Route int
	// Up reports for each port whether its link to the peer is up.
	Up []bool
	// NeedsRelay is true if the peer should be reached through a relay.
	NeedsRelay bool
	// Direct is true if the link table shows that the direct link works in both directions.
	Direct bool
	// Since is when Direct last changed.
	Since time.Duration
	// Relays lists the members that can relay to the peer, those closest to it first.
	Relays []fabric.MemberID
}

// Status returns how a peer is currently reached. ok is false if the peer is unknown.
func (r *Router) Status(id fabric.MemberID) (s Status, ok bool) {
	target, found := search(r.peers, id)
	if !found {
		return Status{}, false
	}

	p := r.peers[target]
	s = Status{
		Route:      p.Route(),
		Up:         slices.Clone(p.up),
		NeedsRelay: p.needsRelay(),
		Direct:     p.direct,
		Since:      p.directAt,
	}
	if r.table != nil {
		for _, i := range r.table.graphOf(r.peers).relays(len(r.peers), target) {
			s.Relays = append(s.Relays, r.peers[i].id)
		}
	}
	return s, true
}

// DirectLinks returns the pairs of members that hear each other, according to the link table. The entry of
// a peer that is not heard may be stale. It returns nil only if the router has no link table.
func (r *Router) DirectLinks() [][2]fabric.MemberID {
	if r.table == nil {
		return nil
	}

	links := [][2]fabric.MemberID{}
	g := r.table.graphOf(r.peers)
	self := len(r.peers)
	for i, p := range r.peers {
		if g.linked(self, i) {
			links = append(links, [2]fabric.MemberID{r.cfg.Self, p.id})
		}
		for j, other := range r.peers[:i] {
			if g.linked(j, i) {
				links = append(links, [2]fabric.MemberID{other.id, p.id})
			}
		}
	}
	return links
}

// Peer returns the routing state of a peer, or nil if the peer is unknown. The result stays current
// until the peer is removed. The caller may only query it.
func (r *Router) Peer(id fabric.MemberID) *Peer {
	if p := r.peer(id); p != nil {
		return &p.Peer
	}
	return nil
}

// PortFor returns the port for a frame of the given size to a peer. That is the current route, or
// the next port that accepts the size, or None.
func (r *Router) PortFor(id fabric.MemberID, size int) int {
	if p := r.peer(id); p != nil {
		return p.RouteFor(size)
	}
	return None
}

// AnswerPort is like PortFor, but returns any port whose link is up, even if the peer has no route.
func (r *Router) AnswerPort(id fabric.MemberID, size int) int {
	if p := r.peer(id); p != nil {
		return p.anyRouteFor(size)
	}
	return None
}

// BulkPort returns the port for a frame of a bulk transfer, such as a snapshot, or None.
func (r *Router) BulkPort(now time.Duration, id fabric.MemberID, size int) int {
	if p := r.peer(id); p != nil {
		return p.bulkRoute(peerTime(now), size)
	}
	return None
}

// RowPorts returns the ports over which a broadcast of this member's row goes to a peer: the route,
// and a different port if the route is relayed or in doubt. Either may be None.
func (r *Router) RowPorts(now time.Duration, id fabric.MemberID) (route, extra int) {
	p := r.peer(id)
	if p == nil {
		return None, None
	}

	route = p.Route()
	onProbation := !p.proven && p.movedAt != 0 && now-p.movedAt < RouteProbation

	extra = None
	switch {
	case p.silent && p.directRoute() != None:
		extra = r.stream // The stream may work although it is unlisted, as for an overdue route.
	case route == None || r.cfg.Ports[route].Relay || p.needsRelay():
		// Probe the direct link, so that both members notice when it works.
		extra = r.directPort(p)
	case p.silence.overdue || onProbation:
		extra = r.stream
	}

	if extra == route {
		return route, None
	}
	return route, extra
}

// directPort returns the port that would be the route to p without relays. Rows on any other port
// would suggest a link that frames cannot use.
func (r *Router) directPort(p *routedPeer) int {
	if port := p.directRoute(); port != None {
		return port
	}

	// The caller's fallback carries no rows. The stream port substitutes for it, because both depend
	// only on the peer's URL.
	if r.cfg.URLFallback && r.stream != None && p.isUp(r.stream) {
		return r.stream
	}
	return None
}

// Section returns the section sectionid.Links of this member's row, with its header, or nil if
// relays are not used. The result is valid until the next input.
func (r *Router) Section() []byte {
	if r.table == nil {
		return nil
	}
	return r.table.section
}
