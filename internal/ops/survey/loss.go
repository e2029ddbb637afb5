package survey

import (
	"fmt"

	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/raftdv/status"
)

// ownLink returns what m reports about its link with another member. It returns false if m has not said.
func (m *Member) ownLink(other *Member) (_ status.LinkHealth, ok bool) {
	if m.State != nil {
		for _, l := range m.State.Health.OwnLinks {
			if l.Peer == other.Member {
				return l, true
			}
		}
	}
	return status.LinkHealth{}, false
}

// lossTo returns the share of packets that m's link with another member loses, according to m.
func (m *Member) lossTo(other *Member) float64 {
	link, _ := m.ownLink(other)

	// The account has only the worst link, but is known even if m answers only its peers.
	if m.LossyPeer == other.Member {
		return max(link.Loss, m.Loss)
	}
	return link.Loss
}

// loss returns the share of packets that the link between two members loses in the worse of its directions.
// It is zero if the link is not lossy, or not measured.
func loss(x, y *Member) float64 { return min(max(x.lossTo(y), y.lossTo(x)), 1) }

// lossyPeers returns the other ends of the links for which m has the cause status.LossyLink.
func (a *Assessment) lossyPeers(m *Member) []*Member {
	if m.Cause != status.LossyLink {
		return nil
	}
	return a.membersWhere(func(p *Member) bool { return p != m && (p.Member == m.LossyPeer || loss(m, p) > 0) })
}

// CauseText returns the cause of m. For a lossy link, it adds the other end, as in "lossy link with m2".
func (a *Assessment) CauseText(m *Member) string {
	if peers := a.lossyPeers(m); len(peers) > 0 {
		return fmt.Sprintf("%s with %s", m.Cause, list(peers))
	}
	return string(m.Cause)
}

// blamesLink reports whether the link with p is all that is wrong with m. Nothing shows at which end of a
// single link the fault lies, so the problem is reported for the link and not for m.
func (a *Assessment) blamesLink(m, p *Member) bool {
	peers := a.lossyPeers(m)
	return len(peers) == 1 && peers[0] == p
}

// judgeLoss names all lossy links of a member that has several. Its own account names only the worst.
func (a *Assessment) judgeLoss(m *Member) {
	if peers := a.lossyPeers(m); len(peers) > 1 {
		m.Reason = Clip(fmt.Sprintf("its links with %s lose packets", list(peers)), MaxText)
	}
}

// lossProblem describes a link that loses packets.
func lossProblem(x, y *Member) *Problem {
	p := &Problem{
		Kind:     KindLink,
		Severity: Warning,
		Title:    linkName(x, y) + " loses packets",
		Advice:   status.LossyLink.Advice(),
		Runbook:  status.LossyLink.Runbook(),
		topic:    topicLoss,
		extent:   loss(x, y),
	}

	switch share := loss(x, y); {
	case share >= health.HeavyLoss:
		p.Detail = fmt.Sprintf("about %.0f %%, which is too much for a quorum to rely on it", 100*share)
	case share > 0:
		p.Detail = fmt.Sprintf("about %.0f %%", 100*share)
	}
	return p
}
