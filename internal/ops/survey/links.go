package survey

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"github.com/coreos/go-semver/semver"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/raftdv/status"
)

// A Link is the state of the connection between two members, in the worse of its directions.
type Link int

const (
	// Untested means that nothing shows whether the link works.
	Untested Link = iota
	// Direct means that the members hear each other without a relay.
	Direct
	// Relayed means that a third member carries their messages.
	Relayed
	// Cut means that at least one of them does not hear the other.
	Cut
)

// A hearing says whether one member receives from another.
type hearing int

const (
	unsaid hearing = iota
	heard
	unheard
)

// hears returns what m says about another member.
func (m *Member) hears(other *Member) hearing {
	account, hasAccount := accountOf(m.State, other.Member)
	switch {
	case hasAccount && account.Cause == status.Unreachable:
		return unheard
	case hasAccount && m.State.Health.Node && m.lacksConnection(other):
		if account.Unmeasured {
			return unsaid // The other member may run plain raft.
		}
		return unheard // The account takes a moment to show an exit, and no test write reveals it.
	case hasAccount:
		return heard
	case m.Metrics == nil:
		return unsaid
	case !m.Metrics.isActive(other.Member):
		return unheard
	case timesOutStreams(m.Status.GetVersion()):
		return heard
	}
	return unsaid
}

// lacksConnection reports whether the transport of m says that it has no connection with another member.
func (m *Member) lacksConnection(other *Member) bool {
	p := m.Peer(other)
	return p != nil && p.ActiveSince == nil
}

// timesOutStreams reports whether rafthttp's read timeout of five seconds takes effect in a release of etcd.
// Earlier releases count a peer as active for minutes after its last packet.
func timesOutStreams(version string) bool {
	v, err := semver.NewVersion(version)
	if err != nil {
		return false
	}

	first := semver.Version{Major: 3, Minor: 7, Patch: 5}
	if v.Minor == 6 {
		first = semver.Version{Major: 3, Minor: 6, Patch: 18}
	}
	return !v.LessThan(first)
}

// witnesses returns the other members that say the given thing about m.
func (a *Assessment) witnesses(m *Member, say hearing) []*Member {
	return a.membersWhere(func(w *Member) bool { return w != m && w.hears(m) == say })
}

// Peer returns what the transport of m reports about another member, or nil.
func (m *Member) Peer(other *Member) *status.Peer {
	if m.State == nil {
		return nil
	}
	for i, p := range m.State.Peers {
		if p.Member == other.Member {
			return &m.State.Peers[i]
		}
	}
	return nil
}

// relayTo returns m's report about another member if it reaches that member through a relay, or nil.
func (m *Member) relayTo(other *Member) *status.Peer {
	if p := m.Peer(other); p != nil && p.Route == mesh.FabricRelay {
		return p
	}
	return nil
}

// Link returns the state of the link between two members.
func (a *Assessment) Link(x, y *Member) Link {
	there := x.hears(y)
	back := y.hears(x)

	// A stock member has no relays, and its TCP streams stop unless both directions work.
	hasStockEnd := x.Unmeasured || y.Unmeasured
	carriesEntries := x.Works && y.Works && (x.Member == a.Leader || y.Member == a.Leader)
	carriesData := there == heard || back == heard || carriesEntries

	switch {
	case there == unheard || back == unheard:
		return Cut
	case x.relayTo(y) != nil || y.relayTo(x) != nil:
		return Relayed
	case there == heard && back == heard, hasStockEnd && carriesData, a.inLinkTable(x, y):
		return Direct
	}
	return Untested
}

// usesRafthttp reports whether messages between two members take etcd's own transport in some direction.
func usesRafthttp(x, y *Member) bool {
	isRafthttp := func(p *status.Peer) bool { return p != nil && p.Route == Rafthttp }
	return x.Unmeasured || y.Unmeasured || isRafthttp(x.Peer(y)) || isRafthttp(y.Peer(x))
}

// inLinkTable reports whether some member that hears both x and y knows that they are linked.
func (a *Assessment) inLinkTable(x, y *Member) bool {
	return slices.ContainsFunc(a.Members, func(w *Member) bool {
		isCurrent := w.State != nil && w.hears(x) == heard && w.hears(y) == heard
		return isCurrent && w.State.Health.Linked(x.Member, y.Member)
	})
}

// pairProblem says why two members cannot be relied on to be in one quorum, or returns nil.
func (a *Assessment) pairProblem(x, y *Member) *Problem {
	if p := a.linkProblem(x, y); p != nil {
		return p
	}

	// If the member that does not sign has the longer log, neither of the two can become the leader.
	if y.isStrict() {
		x, y = y, x
	}
	unsigned := y.IsStock() || (y.State != nil && y.State.Audit == nil) || x.getsNoSignatures(y)
	areFollowers := x.Member != a.Leader && !x.Learner && !y.Learner
	if !x.isStrict() || !unsigned || !areFollowers {
		return nil
	}
	return &Problem{
		Kind:     KindLink,
		Severity: Warning,
		Title:    fmt.Sprintf("%s is in strict mode, and would not elect %s", x.Label(), y.Label()),
		Advice:   fmt.Sprintf("Run the same version of etcd-dv with the audit on %s, or leave strict mode.", y.Label()),
	}
}

func (m *Member) isStrict() bool {
	return m.State != nil && m.State.Audit != nil && m.State.Audit.Strict
}

// getsNoSignatures reports whether the handshake of peer has shown m that it does not sign its entries in a
// version that m can verify.
func (m *Member) getsNoSignatures(peer *Member) bool {
	p := m.Peer(peer)
	return p != nil && len(p.Features) > 0 && !slices.Contains(p.Features, "signs-entries")
}

// refuses reports whether m does not talk to peer because that offers only rafthttp.
func (m *Member) refuses(peer *Member) bool {
	return m.State != nil && m.State.RequireFabric && peer.IsStock()
}

func linkName(x, y *Member) string {
	return fmt.Sprintf("the link between %s and %s", x.Label(), y.Label())
}

// linkProblem says why the link between two members does not count, or returns nil.
func (a *Assessment) linkProblem(x, y *Member) *Problem {
	// Heavy loss makes the route alternate between the link and a relay, which should not change the problem.
	if loss(x, y) >= health.HeavyLoss {
		return lossProblem(x, y)
	}

	link := linkName(x, y)
	p := &Problem{
		Kind:     KindLink,
		Severity: Warning,
		Title:    link + " is cut",
		Advice:   "Check the routes and the firewall between the two hosts, for TCP and UDP on the peer port.",
		Runbook:  status.RunbookURL + "#raftdvlinkcut",
	}

	switch a.Link(x, y) {
	case Direct:
		return nil

	case Cut:
		if y.refuses(x) {
			x, y = y, x
		}
		if x.refuses(y) {
			p.Detail = fmt.Sprintf("%s runs with --dv-mode=require, and %s uses only rafthttp", x.Label(), y.Label())
			p.Advice = fmt.Sprintf("Restart %s with --dv-mode=auto once 'raftdv status --ok-to-stop' allows it. "+
				"If it does not, ask the same about %s, and run etcd-dv with that mode there.", x.Label(), y.Label())
			return p
		}
		if !a.nodes && (x.Member == a.Leader || y.Member == a.Leader) {
			p.Advice += " Meanwhile, 'etcdctl move-leader' to a member that reaches both lets both work."
		}

	case Relayed:
		peer := cmp.Or(x.relayTo(y), y.relayTo(x))
		relay := "a third member"
		if m := a.Member(peer.Relay); m != nil {
			relay = m.Label()
		}
		p.Detail = fmt.Sprintf("their messages are relayed through %s", relay)
		p.Advice += fmt.Sprintf(" Until it is repaired, ask 'raftdv status --ok-to-stop' before you stop %s.", relay)

	case Untested:
		p.Severity = Notice
		p.unconfirmed = true
		p.Title = link + " is unconfirmed"
		p.Advice = "Pass the client URLs of both, and their metrics URLs if those differ. " +
			"Older releases of etcd report only links with the leader: move leadership before you stop it."
		p.Runbook = Unconfirmed.Runbook()
	}
	return p
}

// pairs yields each pair of the members once.
func pairs(members []*Member) iter.Seq2[*Member, *Member] {
	return func(yield func(x, y *Member) bool) {
		for i, x := range members {
			for _, y := range members[i+1:] {
				if !yield(x, y) {
					return
				}
			}
		}
	}
}
