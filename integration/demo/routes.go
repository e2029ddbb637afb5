package demo

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	stockRoute = "stock rafthttp"

	// A restarted member uses rafthttp and then the stream, until its preferred fabric has connected. The
	// demo waits up to settleTimeout for that before it prints the routes.
	settleEvery   = 100 * time.Millisecond
	settleTimeout = 10 * time.Second
)

func describe(e *status.LastElection) string {
	noun := "rounds"
	if e.Rounds == 1 {
		noun = "round"
	}
	return fmt.Sprintf("%d %s; started %.1fms after the last contact with the leader (%s) and took %.1fms", e.Rounds, noun, e.Detection, e.Reason, e.Duration)
}

// lastElection returns the last election that m reports, or nil if there is none.
func lastElection(ctx context.Context, m *cluster.Member) *status.LastElection {
	states, err := m.States(ctx)
	if err != nil || len(states) != 1 || states[0].Elections == nil {
		return nil
	}
	return states[0].Elections.Last
}

// noteRoutes records the routes for the summary. It precedes the step that flips a bit, which pauses a
// member. On a busy machine, that member's peers can then use the stream fabric for a while.
func (r *run) noteRoutes(ctx context.Context) error {
	r.routes = settledRoutes(ctx, r.cluster.Members())
	return nil
}

// settledRoutes waits up to settleTimeout until every route is the preferred one, and returns the
// routes.
func settledRoutes(ctx context.Context, members []*cluster.Member) []string {
	t := time.NewTicker(settleEvery)
	defer t.Stop()
	for deadline := time.Now().Add(settleTimeout); ; {
		lines, settled := routes(ctx, members)
		if settled || ctx.Err() != nil || time.Now().After(deadline) {
			return lines
		}
		<-t.C
	}
}

// routes returns one line per member and peer that names the transport (fabric) in use. settled
// reports whether all members responded and use their preferred fabric. A member that
// reports no transport state is shown as using rafthttp.
func routes(ctx context.Context, members []*cluster.Member) (lines []string, settled bool) {
	settled = true
	lines, complete := eachPeer(ctx, members, func(from, to string, p *status.Peer, _ func(fabric.MemberID) string) string {
		// The links are listed in order of preference.
		preferred := len(p.Links) > 0 && p.Route == p.Links[0].Fabric
		settled = settled && preferred
		return fmt.Sprintf("%s -> %s: %s", from, to, p.Route)
	})
	return lines, settled && complete
}

// eachPeer queries all members and formats each of their peers with line. complete reports whether
// every member responded.
func eachPeer(ctx context.Context, members []*cluster.Member, line func(from, to string, p *status.Peer, name func(id fabric.MemberID) string) string) (lines []string, complete bool) {
	states := map[*cluster.Member][]status.Member{}
	names := map[fabric.MemberID]string{}
	complete = true
	for _, m := range members {
		st, err := m.States(ctx)
		if err != nil {
			lines, complete = append(lines, fmt.Sprintf("%s: unknown (%v)", m.Name, err)), false
			continue
		}
		states[m] = st
		for _, s := range st {
			names[s.Member] = m.Name
		}
		if len(st) == 0 {
			lines = append(lines, fmt.Sprintf("%s -> all peers: %s", m.Name, stockRoute))
		}
	}
	name := func(id fabric.MemberID) string { return cmp.Or(names[id], id.String()) }
	for _, m := range members {
		for _, s := range states[m] {
			for i := range s.Peers {
				p := &s.Peers[i]
				lines = append(lines, line(m.Name, name(p.Member), p, name))
			}
		}
	}
	return lines, complete
}
