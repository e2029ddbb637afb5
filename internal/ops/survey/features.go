package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv/status"
)

// Rafthttp is the route that stock etcd uses.
const Rafthttp = "rafthttp"

// A Feature says whether something that etcd-dv adds to etcd is in effect.
type Feature struct {
	Name  string `json:"name"`
	State string `json:"state"`
	// Reason is empty if the feature is fully in effect.
	Reason string `json:"reason,omitempty"`
}

// FeatureLine describes the features in one line.
func (a *Assessment) FeatureLine() string {
	var parts []string
	for i, f := range a.Features {
		text := f.Name + " " + f.State
		repeatedByNext := i+1 < len(a.Features) && a.Features[i+1].Reason == f.Reason
		if f.Reason != "" && !repeatedByNext {
			text += " (" + f.Reason + ")"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

func (a *Assessment) features() []Feature {
	reporters := a.membersWhere(func(m *Member) bool { return m.State != nil })
	features := []Feature{
		{Name: "fast failover", State: "off"},
		{Name: "routes", State: Rafthttp},
		{Name: "order", State: "off"},
		{Name: "audit", State: "off"},
	}

	for i, describe := range []func([]*Member) (state, reason string){a.failover, a.routes, a.order, a.audit} {
		f := &features[i]
		f.Reason = "only stock etcd answers"
		if len(reporters) > 0 {
			state, reason := describe(reporters)
			f.State = Clip(state, MaxName)
			f.Reason = Clip(a.WithNames(reason), MaxText)
		}
	}
	return features
}

// setting returns the name that a setting has in etcd-dv or in a Node, whichever the members run.
func (a *Assessment) setting(etcd, node string) string {
	if a.nodes {
		return node
	}
	return etcd
}

// stockReason names the members that run stock etcd, or returns "" if there are none.
func stockReason(stock []*Member) string {
	if len(stock) == 0 {
		return ""
	}
	return "stock etcd on " + list(stock)
}

func (a *Assessment) failover(reporters []*Member) (state, reason string) {
	if stock := a.voters((*Member).IsStock); len(stock) > 0 {
		return "off", stockReason(stock)
	}

	for _, m := range reporters {
		e := m.State.Elections
		if e != nil && e.Mode != "on" && !m.Learner {
			return "off", cmp.Or(e.ModeReason, fmt.Sprintf("%s has the election mode %s", m.Label(), e.Mode))
		}
	}
	return "on", ""
}

// routes lists the routes between members that hear each other, and explains the first that is a fallback.
func (a *Assessment) routes(reporters []*Member) (state, reason string) {
	reason = stockReason(a.membersWhere((*Member).IsStock))

	var routes []string
	for _, from := range reporters {
		for _, to := range a.Members {
			p := from.Peer(to)
			if p == nil || a.Link(from, to) == Cut {
				continue
			}

			routes = append(routes, p.Route)
			if why := whyFallback(from.State, p); why != "" && reason == "" {
				reason = fmt.Sprintf("%s to %s: %s", from.Label(), to.Label(), why)
			}
		}
	}
	if len(routes) == 0 {
		return "none", "no peer is connected"
	}

	slices.Sort(routes)
	return strings.Join(slices.Compact(routes), " and "), reason
}

func whyFallback(s *status.Member, p *status.Peer) string {
	switch {
	case p.Route == mesh.FabricRelay:
		return "the link is cut"
	case len(s.Fabrics) == 0 || s.Fabrics[0].Name == p.Route:
		return ""
	}
	return fmt.Sprintf("%s is not used: %s", s.Fabrics[0].Name, WhyUnused(s.Fabrics[0], p))
}

func (a *Assessment) order(reporters []*Member) (state, reason string) {
	for _, m := range reporters {
		switch o := m.Order(); {
		case m.Learner || m.OutOfContact():
			// Such a member belongs to no view, which does not affect the others.
		case o == nil:
			return "off", "it needs " + a.setting("--dv-delivery=ordered", "OrderedDelivery") + " at all voters"
		case o.SuspendedReason != "" || o.NoViewReason != "":
			return "off", cmp.Or(o.SuspendedReason, o.NoViewReason)
		case o.Bypassing != "":
			return "bypassed", fmt.Sprintf("at %s: %s", m.Label(), status.ExplainBypass(o.Bypassing))
		case o.Member && a.Leader != 0:
			state = "on"
		}
	}
	if state == "" {
		return "off", "no voter reports a working view"
	}
	return state, ""
}

func (a *Assessment) audit(reporters []*Member) (state, reason string) {
	disabled := a.membersWhere(func(m *Member) bool { return m.State != nil && m.State.Audit == nil })
	setting := a.setting("--dv-audit=off", "Audit is false")
	if len(disabled) == len(reporters) {
		return "off", setting
	}
	if len(disabled) > 0 {
		return "partial", setting + " on " + list(disabled)
	}
	if stock := a.membersWhere((*Member).IsStock); len(stock) > 0 {
		return "partial", stockReason(stock)
	}

	for _, m := range reporters {
		for _, u := range m.State.Audit.Unaudited {
			if u.Disabled {
				return "partial", u.String()
			}
		}
	}

	strict := a.membersWhere((*Member).isStrict)
	switch len(strict) {
	case 0:
		return "on", ""
	case len(reporters):
		return "strict", ""
	}
	return "on", "strict only on " + list(strict)
}

// WhyUnused explains why a fabric is not the route to a peer.
func WhyUnused(f status.Fabric, p *status.Peer) string {
	if f.Error != "" {
		return f.Error
	}

	for _, l := range p.Links {
		if l.Fabric != f.Name {
			continue
		}
		switch {
		case l.Up && p.Route == mesh.FabricRelay:
			return "the link is up, but the members could not reach each other over it or the fabric is not enabled"
		case l.Up:
			return "the link is up, but the fabric has recently lost frames (see the log) or is not enabled"
		case l.DownReason != "":
			return l.DownReason
		}
	}
	return cmp.Or(p.SessionError, "the link has never been up")
}
