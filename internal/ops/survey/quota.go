package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/raftdv/status"
)

// These are shares of a database's quota.
const (
	// NearQuota is the share from which a database is near its quota. The alert uses it too.
	NearQuota = 0.8
	// nearlyAtQuota is the share from which it makes the cluster degraded.
	nearlyAtQuota = 0.95
	// muchInUse is the share in use from which a defragmentation alone gains too little.
	muchInUse = 0.5
)

// quotaMetric has the quota of the releases of etcd whose status lacks it.
const quotaMetric = "etcd_server_quota_backend_bytes"

const noSpaceAlarm = "NOSPACE"

// quota returns the member's --quota-backend-bytes. It is not positive if there is none, or if it is unknown.
func (m *Member) quota() int64 {
	if m.Status == nil {
		return 0
	}
	return cmp.Or(m.Status.GetDbSizeQuota(), int64(m.Metrics.Sum(quotaMetric, nil)))
}

// shareOfQuota returns zero if the member has no quota, or if it is unknown.
func (m *Member) shareOfQuota(bytes int64) float64 {
	if m.quota() <= 0 {
		return 0
	}
	return float64(bytes) / float64(m.quota())
}

func (m *Member) fullness() float64 { return m.shareOfQuota(m.Status.GetDbSize()) }

func isNearQuota(m *Member) bool { return m.fullness() >= NearQuota }

func hasUnknownQuota(m *Member) bool { return m.quota() == 0 }

func (a *Assessment) quotaProblem(m *Member) *Problem {
	if !isNearQuota(m) || slices.Contains(a.Alarms, noSpaceAlarm) {
		return nil
	}

	p := &Problem{
		Severity: Notice,
		Title:    "the database of " + m.Label() + " nears its quota",
		Detail:   "it " + m.describeDatabase(),
		Advice:   a.adviceOnShrinking() + " At the quota, writes fail with the alarm NOSPACE.",
		Runbook:  status.RunbookURL + "#raftdvdatabasenearquota",
		topic:    topicQuota,
		extent:   m.fullness(),
		scope:    scope{isMeasured: func(m *Member) bool { return !hasUnknownQuota(m) }},
	}
	if m.fullness() >= nearlyAtQuota {
		p.Severity = Warning
	}
	return p
}

// explainNoSpace completes the problem of etcd's alarm NOSPACE.
func (a *Assessment) explainNoSpace(p *Problem) {
	large := a.membersWhere(isNearQuota)
	p.topic = topicQuota
	p.scope.alarmed = append(p.scope.alarmed, idsOf(large...)...)

	if sized := a.membersWhere(func(m *Member) bool { return m.quota() > 0 }); len(sized) > 0 {
		fullest := slices.MaxFunc(sized, func(x, y *Member) int { return cmp.Compare(x.fullness(), y.fullness()) })
		p.Detail = "the database of " + fullest.Label() + " " + fullest.describeDatabase()
		p.extent = fullest.fullness()
	}

	var steps []string
	if len(large) > 0 {
		steps = append(steps, a.adviceOnShrinking())
	}

	// The writes that the alarm holds back would end such a member.
	if exiting := a.membersWhere(mayExit); len(exiting) > 0 {
		steps = append(steps, fmt.Sprintf("Before writes resume, follow the advice on the disk of %s.", list(exiting)))
	}

	unknown := a.membersWhere(hasUnknownQuota)
	switch {
	case len(steps) > 0:
		steps = append(steps, "Then run 'etcdctl alarm disarm'.")
	case len(unknown) == 0:
		steps = append(steps, "Every database has room now, so run 'etcdctl alarm disarm'.")
	default:
		steps = append(steps, "Run 'etcdctl alarm disarm'.")
	}
	if len(unknown) > 0 {
		steps = append(steps, fmt.Sprintf("The alarm returns while any database is at its quota, which is unknown for %s.",
			list(unknown)))
	}
	p.Advice = strings.Join(steps, " ")
}

// adviceOnShrinking says how to make room in the databases that are near their quotas, of which there must be one.
func (a *Assessment) adviceOnShrinking() string {
	large := a.membersWhere(isNearQuota)

	var steps []string
	if slices.ContainsFunc(large, a.usesMuchOfQuota) {
		steps = append(steps, "Much of the database is in use, so first delete the keys that you do not need, and "+
			"discard their history with 'etcdctl compact REVISION'. Go on even if the size in use has not fallen yet.")
	}
	if busy := a.membersWhere(func(m *Member) bool { return m.Cause == status.Defragmenting }); len(busy) > 0 {
		steps = append(steps, fmt.Sprintf("Wait for the defragmentation of %s to end.", list(busy)))
	}
	steps = append(steps, adviceOnDefragmenting(large)...)

	// A larger database would only move the problem to the disk, and the flag needs a restart.
	if !slices.ContainsFunc(a.Members, func(m *Member) bool { return m.lackOfSpace() != "" || m.lacksRoomToDefragment() }) {
		steps = append(steps, "You can also raise --quota-backend-bytes.")
	}
	return strings.Join(steps, " ")
}

// usesMuchOfQuota reports whether the member's database would stay large after a defragmentation. etcd counts the pages
// that a compaction has freed only after further writes, so a peer that has been defragmented since knows better.
func (a *Assessment) usesMuchOfQuota(m *Member) bool {
	inUse := m.Status.GetDbSizeInUse()
	for _, peer := range a.membersWhere(hasStatus) {
		if peer.Status.GetHeader().GetRevision() >= m.Status.GetHeader().GetRevision() {
			inUse = min(inUse, peer.Status.GetDbSizeInUse())
		}
	}
	return m.shareOfQuota(inUse) >= muchInUse
}

// describeDatabase returns a predicate with the figures that a compaction and a defragmentation need.
func (m *Member) describeDatabase() string {
	const mebibyte = 1 << 20
	return fmt.Sprintf("takes %.1f MiB of its quota of %.1f MiB; the revision is %d, and %.1f MiB is in use",
		float64(m.Status.GetDbSize())/mebibyte, float64(m.quota())/mebibyte,
		m.Status.GetHeader().GetRevision(), float64(m.Status.GetDbSizeInUse())/mebibyte)
}
