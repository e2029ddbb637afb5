package survey

import (
	"cmp"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// A topic is shared by the problems that are stages of one fault, and so replace each other under different titles.
type topic string

const (
	topicDisk        topic = "disk"
	topicQuota       topic = "quota"
	topicData        topic = "data"
	topicAudit       topic = "audit"
	topicDials       topic = "dials"
	topicCertificate topic = "certificate"
	topicLoss        topic = "loss"
)

// CompareSeverity returns a positive number if s is more severe than t, a negative one if it is less so, or zero.
func CompareSeverity(s, t Severity) int {
	return cmp.Compare(slices.Index(severities, t), slices.Index(severities, s))
}

// Continues reports whether p is a stage of the same fault as an earlier problem, and at least as severe.
func (p *Problem) Continues(earlier *Problem) bool {
	if p.topic == "" || p.topic != earlier.topic || CompareSeverity(p.Severity, earlier.Severity) < 0 {
		return false
	}

	now := p.concerned()
	then := earlier.concerned()
	isShared := func(id fabric.MemberID) bool { return slices.Contains(then, id) }
	return len(now) == 0 || len(then) == 0 || slices.ContainsFunc(now, isShared)
}

// concerned returns the members that have the problem, or nil if it may be any.
func (p *Problem) concerned() []fabric.MemberID {
	if p.Member != 0 {
		return []fabric.MemberID{p.Member}
	}
	return p.scope.links
}

// IsWorseThan compares two readings of a problem with the same title.
func (p *Problem) IsWorseThan(q *Problem) bool {
	return cmp.Or(CompareSeverity(p.Severity, q.Severity), cmp.Compare(p.extent, q.extent)) > 0
}

// Warns reports whether the problem asks the operator to act. Most notices do, although the cluster is still healthy.
// The others say what cannot be seen from here, or how messages travel.
func (p *Problem) Warns() bool {
	informs := p.unconfirmed || p.scope.unanswered || p.Kind == KindOrder
	return p.Severity != Notice || !informs
}

// measure gives the problem of a member's cause the figure that its detail shows.
func (p *Problem) measure(m *Member) {
	switch m.Cause {
	case status.DiskHung:
		p.extent = m.DiskWait
	case status.DiskSlow:
		p.extent = m.Sync
	case status.StarvedOfCPU:
		p.extent = m.CPUWait
	case status.ApplyStalled:
		p.extent = float64(m.Lag)
	case status.LossyLink:
		p.topic = topicLoss
		p.extent = m.Loss
	}
}

// shortage returns the extent of a lack of space, which grows as the least of the known amounts shrinks.
func shortage(free ...*uint64) (extent float64) {
	for _, bytes := range free {
		if bytes != nil {
			extent = max(extent, 1/(1+float64(*bytes)))
		}
	}
	return extent
}
