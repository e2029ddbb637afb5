package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// rejectedCertificate is how crypto/tls begins the error of a client that does not accept the server's certificate.
const rejectedCertificate = "tls: failed to verify certificate"

// A dialFault says that one member cannot open new connections to another, although their link works.
type dialFault struct {
	from, to *Member
	cause    string
	// afterRestart is set if the connections succeed until from restarts and loads its present TLS files.
	afterRestart bool
}

// title describes the fault as one of the connections to the given members.
func (f *dialFault) title(to ...*Member) string {
	if f.afterRestart {
		return fmt.Sprintf("%s could not connect to %s after a restart", f.from.Label(), list(to))
	}
	return fmt.Sprintf("%s cannot open new connections to %s", f.from.Label(), list(to))
}

// dialFault returns the fault that from reports about its connections to another member, or nil. Stock etcd
// reports none.
func (a *Assessment) dialFault(from, to *Member) *dialFault {
	p := from.Peer(to)
	if p == nil || (p.NewConnectionError == "" && !a.isOutdated(p)) {
		return nil
	}

	// Any other state of the members or the link is a problem of its own.
	if from.OutOfContact() || to.OutOfContact() || a.Link(from, to) != Direct {
		return nil
	}
	return &dialFault{from: from, to: to, cause: Clip(p.NewConnectionError, MaxText), afterRestart: p.OnlyAfterRestart}
}

// isOutdated reports whether a member's check of new connections to a peer is older than a.maxCheckAge.
func (a *Assessment) isOutdated(p *status.Peer) bool {
	if a.maxCheckAge == 0 || p.NewConnectionAge == nil {
		return false
	}
	return time.Duration(*p.NewConnectionAge*float64(time.Millisecond)) > a.maxCheckAge
}

// reportDials reports the faults of new connections, merging those of one member that are of the same kind.
func (a *Assessment) reportDials() {
	for _, from := range a.Members {
		for _, afterRestart := range []bool{false, true} {
			failing := a.membersWhere(func(to *Member) bool {
				f := a.dialFault(from, to)
				return f != nil && f.afterRestart == afterRestart
			})
			if len(failing) == 0 {
				continue
			}

			first := a.dialFault(from, failing[0])
			a.report(&Problem{
				Kind:     KindLink,
				Severity: Warning,
				Title:    first.title(failing...),
				Detail:   first.cause,
				Advice: "The open connections still work, but a member that restarts may not return. " +
					"Repair the peer certificates, DNS or the firewall first.",
				Runbook: status.RunbookURL + "#raftdvnewconnectionsfail",
				latent:  true,
				topic:   topicDials,
				scope:   scope{links: append(idsOf(from), idsOf(failing...)...), reporters: idsOf(from)},
			})
		}
	}
}

// checkReturn returns an error if a member could not rejoin the cluster after a restart. The caller must have
// established that there is a leader, and that the cluster keeps its quorum without the member.
func (a *Assessment) checkReturn(m *Member) error {
	f := a.obstacleToReturn(m)
	if f == nil {
		return checkSpace(m)
	}
	return fmt.Errorf("it may not return after a restart: %s (%s). %s", f.title(f.to), f.cause, a.adviceOnReturn(m))
}

// adviceOnReturn says how to proceed with a member that may not return. It suggests no restart that is known
// to fail.
func (a *Assessment) adviceOnReturn(m *Member) string {
	hasWrongFiles := slices.ContainsFunc(a.Members, func(to *Member) bool {
		own := a.dialFault(m, to)
		return own != nil && own.afterRestart
	})
	if hasWrongFiles {
		return "Repair its TLS files first"
	}

	if a.isCertificateRejected(m) {
		return "Its peers reject its certificate, and a restart does not change that. First give it a valid one " +
			"from a CA that they trusted when they started"
	}

	advice := "Repair the fault first. If the restart is the repair, as when it loads a corrected CA file or a " +
		"new peer URL, stop the member without this check, since the other voters keep their quorum, and await " +
		"its return before you stop another"
	if m.Member == a.Leader && len(a.connectable(m)) > 0 {
		advice += ". It may also suffice to move leadership to a third member"
	}
	return advice
}

// isCertificateRejected reports whether too few working voters accept the certificate of m to form a majority
// with it. etcd reads its certificate for each connection, so m would present the same one after a restart.
func (a *Assessment) isCertificateRejected(m *Member) bool {
	accepting := a.voters(func(v *Member) bool {
		f := a.presentFault(v, m)
		rejects := f != nil && strings.Contains(f.cause, rejectedCertificate)
		return v != m && v.Works && !rejects
	})
	return len(accepting)+1 < a.quorum()
}

// obstacleToReturn returns a fault that would keep m from the leader or from a majority, or nil. Other faults do
// not count, or one member's certificate would block the restart of all. A member that is out of contact has none.
func (a *Assessment) obstacleToReturn(m *Member) *dialFault {
	leader := a.Member(a.Leader)
	anyFault := a.faultOnRestart(m, a.voters(func(v *Member) bool { return v.Works })...)
	if m == leader {
		return anyFault // Any of the voters may succeed it.
	}
	if f := a.faultOnRestart(m, leader); f != nil {
		return f
	}

	// A relay must open new connections to the leader too.
	connectable := a.connectable(m)
	if a.Link(m, leader) != Direct && !m.OutOfContact() {
		if f := a.faultOfAllRelays(connectable, leader); f != nil {
			return f
		}
	}

	// The member completes a majority itself. A learner is held to the same number.
	if len(connectable)+1 < a.quorum() {
		return anyFault
	}
	return nil
}

// faultOfAllRelays returns a fault between one of the relays and the leader if each has one, and otherwise nil.
func (a *Assessment) faultOfAllRelays(relays []*Member, leader *Member) (f *dialFault) {
	for _, relay := range relays {
		f = cmp.Or(a.presentFault(relay, leader), a.presentFault(leader, relay))
		if f == nil {
			break
		}
	}
	return f
}

// connectable returns the other working voters with which m could connect directly after a restart.
func (a *Assessment) connectable(m *Member) []*Member {
	return a.voters(func(v *Member) bool {
		return v != m && v.Works && a.Link(m, v) == Direct && a.faultOnRestart(m, v) == nil
	})
}

// faultOnRestart returns the first fault that m would meet after a restart, in either direction between it and
// one of the others, or nil.
func (a *Assessment) faultOnRestart(m *Member, others ...*Member) *dialFault {
	for _, other := range others {
		if f := cmp.Or(a.dialFault(m, other), a.presentFault(other, m)); f != nil {
			return f
		}
	}
	return nil
}

// presentFault is like dialFault, but ignores a fault that would begin only with a restart of from.
func (a *Assessment) presentFault(from, to *Member) *dialFault {
	if f := a.dialFault(from, to); f != nil && !f.afterRestart {
		return f
	}
	return nil
}
