package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/raftdv/dv/raftdv/status"
)

// The alerts use these thresholds too. The sizes are in bytes.
const (
	// WALSegment is the size of a WAL segment. etcd allocates the next one at each start, and exits when it needs a
	// segment that it could not allocate.
	WALSegment = 64_000_000
	// MinWALSpace is the least that the WAL's free and reserved space must add up to. A member that stops releases its
	// next segment, so the margin allows for what it and other programs write until it has allocated that again.
	MinWALSpace = WALSegment + WALSegment/2
	// MinDataSpace leaves room for the few pages and small files that a start writes to the data directory.
	MinDataSpace = 1_000_000
	// LowSpace is the free space below which a member is low on it.
	LowSpace = 4 * WALSegment
	// NearQuota is the share of its quota from which a database is near it.
	NearQuota = 0.8
)

// nearlyAtQuota is the share of its quota from which a database makes the cluster degraded.
const nearlyAtQuota = 0.95

// quotaMetric has the quota of the releases of etcd whose status lacks it.
const quotaMetric = "etcd_server_quota_backend_bytes"

const freeSpace = "Grow the volume, or delete other programs' files on it, but none in the member's directories"

// space returns what the member has said about its free space. Stock etcd says nothing.
func (m *Member) space() status.Space {
	if m.State == nil || m.State.Space == nil {
		return status.Space{}
	}
	return *m.State.Space
}

// isBelow reports whether some free space is known, and less than limit.
func isBelow(free *uint64, limit uint64) bool { return free != nil && *free < limit }

// lackOfSpace says what space the member lacks for a restart. It returns "" unless a lack is known.
func (m *Member) lackOfSpace() string {
	switch s := m.space(); {
	case s.WALFree != nil && *s.WALFree+s.WALReserved < MinWALSpace:
		return fmt.Sprintf("its WAL directory has %s of free space, and needs %s to be sure of a new WAL segment",
			humanize.Bytes(*s.WALFree), humanize.Bytes(MinWALSpace-s.WALReserved))
	case isBelow(s.DataFree, MinDataSpace):
		return fmt.Sprintf("its data directory has %s of free space", humanize.Bytes(*s.DataFree))
	}
	return ""
}

// checkSpace returns an error if a member is known to lack the space for a restart. The caller must have established
// that the cluster keeps its quorum without the member.
func checkSpace(m *Member) error {
	lack := m.lackOfSpace()
	if lack == "" {
		return nil
	}
	return fmt.Errorf("it may not return after a restart: %s. Free some space first. If you can grow its volume only "+
		"while it is down, stop the member without this check, since the other voters keep their quorum", lack)
}

// reportSpace reports the members that have too little room on their disks or in their quotas. What does no harm yet
// is only a notice, because a small volume or a large database may stay as it is for years.
func (a *Assessment) reportSpace() {
	for _, problemOf := range []func(*Member) *Problem{diskProblem, a.quotaProblem, defragmentationProblem} {
		for _, m := range a.Members {
			if p := problemOf(m); p != nil {
				p.Kind = KindMember
				p.Member = m.Member
				p.latent = true
				a.report(p)
			}
		}
	}
}

func diskProblem(m *Member) *Problem {
	if lack := m.lackOfSpace(); lack != "" {
		return &Problem{
			Severity: Warning,
			Title:    m.Label() + " is out of disk space",
			Detail:   lack,
			Advice:   freeSpace + ". Until then, the member can exit at any write, and may not return after a restart.",
			Runbook:  status.RunbookURL + "#raftdvdiskfull",
			topic:    topicDisk,
			extent:   shortage(m.space().DataFree, m.space().WALFree),
			scope:    scope{isMeasured: hasSpace},
		}
	}

	var low []string
	s := m.space()
	if isBelow(s.DataFree, LowSpace) {
		low = append(low, humanize.Bytes(*s.DataFree)+" for its database")
	}
	if isBelow(s.WALFree, LowSpace) {
		low = append(low, humanize.Bytes(*s.WALFree)+" for its WAL")
	}
	if len(low) == 0 {
		return nil
	}
	return &Problem{
		Severity: Notice,
		Title:    m.Label() + " is low on disk space",
		Detail:   "it has " + strings.Join(low, ", and "),
		Advice:   freeSpace + ".",
		Runbook:  status.RunbookURL + "#raftdvdiskspacelow",
		topic:    topicDisk,
		extent:   shortage(s.DataFree, s.WALFree),
		scope:    scope{isMeasured: hasSpace},
	}
}

// defragmentationProblem compares the free space with the copy of the database that a defragmentation writes.
func defragmentationProblem(m *Member) *Problem {
	free := m.space().DataFree
	needed := uint64(max(0, m.Status.GetDbSizeInUse()))
	if !isBelow(free, needed) || m.lackOfSpace() != "" || m.Cause == status.Defragmenting {
		return nil
	}

	return &Problem{
		Severity: Notice,
		Title:    m.Label() + " lacks the space for a defragmentation",
		Detail:   fmt.Sprintf("the copy of its database takes %s, and %s is free", humanize.Bytes(needed), humanize.Bytes(*free)),
		Advice:   "Do not defragment the member yet, which would fill its disk. " + freeSpace + ".",
		Runbook:  status.RunbookURL + "#raftdvdefragmentationwouldnotfit",
		topic:    topicDisk,
		extent:   float64(needed - *free),
		scope:    scope{isMeasured: func(m *Member) bool { return hasSpace(m) && hasStatus(m) && m.lackOfSpace() == "" }},
	}
}

// quota returns the member's --quota-backend-bytes. It is not positive if there is none, or if it is unknown.
func (m *Member) quota() int64 {
	if m.Status == nil {
		return 0
	}
	return cmp.Or(m.Status.GetDbSizeQuota(), int64(m.Metrics.Sum(quotaMetric, nil)))
}

func (a *Assessment) quotaProblem(m *Member) *Problem {
	size := float64(m.Status.GetDbSize())
	quota := float64(m.quota())
	if quota <= 0 || size < NearQuota*quota || slices.Contains(a.Alarms, noSpaceAlarm) {
		return nil
	}

	p := &Problem{
		Severity: Notice,
		Title:    "the database of " + m.Label() + " nears its quota",
		Detail:   "it " + m.describeDatabase(),
		Advice:   shrinkDatabase + " At the quota, writes fail with the alarm NOSPACE.",
		Runbook:  status.RunbookURL + "#raftdvdatabasenearquota",
		topic:    topicQuota,
		extent:   size / quota,
		scope:    scope{isMeasured: func(m *Member) bool { return m.quota() != 0 }},
	}
	if size >= nearlyAtQuota*quota {
		p.Severity = Warning
	}
	return p
}

const (
	noSpaceAlarm   = "NOSPACE"
	shrinkDatabase = "Discard history with 'etcdctl compact REVISION' and run 'etcdctl defrag --cluster', which blocks " +
		"each member in turn, or raise --quota-backend-bytes."
)

// explainNoSpace completes the problem of etcd's alarm NOSPACE.
func (a *Assessment) explainNoSpace(p *Problem) {
	p.Advice = shrinkDatabase + " Once there is room, run 'etcdctl alarm disarm'."
	p.topic = topicQuota

	room := func(m *Member) int64 { return m.quota() - m.Status.GetDbSize() }
	if sized := a.membersWhere(func(m *Member) bool { return m.quota() > 0 }); len(sized) > 0 {
		fullest := slices.MinFunc(sized, func(x, y *Member) int { return cmp.Compare(room(x), room(y)) })
		p.Detail = "the database of " + fullest.Label() + " " + fullest.describeDatabase()
		p.extent = float64(fullest.Status.GetDbSize()) / float64(fullest.quota())
	}
}

// describeDatabase returns a predicate with the figures that a compaction and a defragmentation need.
func (m *Member) describeDatabase() string {
	const mebibyte = 1 << 20
	return fmt.Sprintf("takes %.1f MiB of its quota of %.1f MiB; the revision is %d, and %.1f MiB is in use",
		float64(m.Status.GetDbSize())/mebibyte, float64(m.quota())/mebibyte,
		m.Status.GetHeader().GetRevision(), float64(m.Status.GetDbSizeInUse())/mebibyte)
}

func hasSpace(m *Member) bool { return m.space().DataFree != nil && m.space().WALFree != nil }

func hasStatus(m *Member) bool { return m.Status != nil }
