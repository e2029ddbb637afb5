package survey

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// ErrFinal is wrapped by the errors of CheckStop that waiting does not cure.
var ErrFinal = errors.New("waiting does not help")

// CheckStop returns nil if the cluster keeps committing without the member that has the given name or ID, and
// nothing is known to prevent its return. Otherwise the error says why that is not established. The assessment
// must come from Inspect.
func (a *Assessment) CheckStop(name string) error {
	if a.Verdict == Unknown && a.isRefused() {
		return fmt.Errorf("%s, so %w", a.Problems[0].Title, ErrFinal)
	}
	if a.Verdict == Unknown {
		return errors.New(a.Problems[0].Title)
	}

	matches := a.named(name)
	if len(matches) == 0 && a.IsUnstarted(a.Members[0]) {
		return fmt.Errorf("no member is called %q yet; %s has not started", name, a.Members[0].Label())
	}
	if len(matches) != 1 {
		return fmt.Errorf("%q is not the name or ID of exactly one of %s, so %w", name, list(a.Members), ErrFinal)
	}
	stopped := matches[0]

	if a.joint {
		return errors.New(jointTitle)
	}
	if !stopped.Learner && a.Voters == a.quorum() {
		return fmt.Errorf("a cluster of fewer than three voters needs all of them, so %w: "+
			"add voters, or accept an outage until the member is back", ErrFinal)
	}
	if p := a.checkCommits(); p != nil {
		return errors.New(p.Title)
	}

	// A Node takes no write from outside its program, but probes its own disk.
	if !a.nodes && !anySucceeded(a.evidence.Probes) {
		return errors.New("no write could be tried: pass the client URLs of the voters")
	}

	rest := a.topology(stopped)
	if _, ok := rest.Tolerates(); ok {
		return a.checkReturn(stopped)
	}
	return fmt.Errorf("a quorum needs %d working voters with direct links, but %s",
		a.quorum(), strings.Join(a.obstacles(stopped), "; "))
}

// named returns the members that have the given name or ID.
func (a *Assessment) named(name string) []*Member {
	name = Clip(name, MaxName)
	return a.membersWhere(func(m *Member) bool { return m.Label() == name || m.Member.String() == name })
}

// standsInFor reports whether a quorum can rely on m while another member, which may be nil, is stopped.
func (m *Member) standsInFor(stopped *Member) bool {
	switch {
	case !m.Works:
		return false
	case !mayExit(m):
		return true
	case stopped == nil:
		return false
	}

	// A learner leaves the quorum as it is. And equal disks fill together, so all voters can need a restart at once.
	// One of them must then be the first.
	return stopped.Learner || (needsOnlyRestart(stopped) && needsOnlyRestart(m))
}

// StopCaveats returns sentences on what a yes of CheckStop leaves open.
func (a *Assessment) StopCaveats(name string) []string {
	stopped := a.named(name)[0]
	all := []string{a.restartCaveat(stopped), a.linkCaveat(stopped), downloadCaveat(stopped)}
	for _, alarm := range a.Alarms {
		all = append(all, fmt.Sprintf("Writes fail either way, because of the alarm %s.", alarm))
	}
	return slices.DeleteFunc(all, func(text string) bool { return text == "" })
}

// restartCaveat warns of a majority that depends on voters that need a restart themselves.
func (a *Assessment) restartCaveat(stopped *Member) string {
	rest := a.topology(stopped)
	rest.Working = slices.DeleteFunc(rest.Working, func(id fabric.MemberID) bool { return mayExit(a.Member(id)) })
	if _, ok := rest.Tolerates(); ok || stopped.Learner {
		return ""
	}

	others := a.voters(func(m *Member) bool { return m != stopped && needsOnlyRestart(m) })
	return fmt.Sprintf("That majority needs %s, which must be restarted too, and may exit at any write until then. "+
		"Start the member again at once, and pause the writers if you can.", list(others))
}

func downloadCaveat(stopped *Member) string {
	if len(stopped.downloads()) == 0 {
		return ""
	}
	return fmt.Sprintf("A stop can cut off %s. A defragmentation would wait for that.", stopped.describeDownloads())
}

// linkCaveat warns of a majority that depends on rafthttp between followers. That carries only link heartbeats and
// measures no loss, so such a link may fail once it has to carry entries.
func (a *Assessment) linkCaveat(stopped *Member) string {
	rest := a.topology(stopped)
	isLinked := rest.Linked
	rest.Linked = func(x, y fabric.MemberID) bool {
		carriesEntries := x == a.Leader || y == a.Leader
		return isLinked(x, y) && (carriesEntries || !usesRafthttp(a.Member(x), a.Member(y)))
	}

	if _, ok := rest.Tolerates(); ok {
		return ""
	}
	return "That majority needs a link between followers that uses rafthttp, as stock etcd does. " +
		"Such a link is only known to carry small packets, and its loss is not measured."
}

// obstacles describes the voters other than stopped that do not count, and the links that the rest lacks.
func (a *Assessment) obstacles(stopped *Member) (texts []string) {
	for _, m := range a.voters(func(m *Member) bool { return m != stopped && !m.standsInFor(stopped) }) {
		reason := string(m.Cause)
		if m.Works {
			reason = m.reasonToExit()
		}
		texts = append(texts, fmt.Sprintf("%s does not count (%s)", m.Label(), reason))
	}

	for x, y := range pairs(a.voters(func(m *Member) bool { return m != stopped && m.standsInFor(stopped) })) {
		if p := a.pairProblem(x, y); p != nil {
			texts = append(texts, p.Title)
		}
	}
	return texts
}
