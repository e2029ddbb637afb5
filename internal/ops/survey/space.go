package survey

import (
	"fmt"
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
	// MinInodes leaves room for the files that a start, a new WAL segment and a snapshot create.
	MinInodes = 20
)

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
	case isBelow(s.DataFreeInodes, MinInodes):
		return fmt.Sprintf("its data directory has %d free inodes, and needs %d for new files", *s.DataFreeInodes, MinInodes)
	case isBelow(s.WALFreeInodes, MinInodes):
		return fmt.Sprintf("its WAL directory has %d free inodes, and needs %d for new files", *s.WALFreeInodes, MinInodes)
	}
	return ""
}

// reasonToExit says why the member is known to be about to exit, or returns "".
func (m *Member) reasonToExit() string {
	switch {
	case m.lackOfSpace() != "":
		return "it is out of disk space, and can exit at any write"
	case m.space().WALSegmentFailed:
		return "it lacks its next WAL segment, so restart it first"
	}
	return ""
}

func mayExit(m *Member) bool { return m.reasonToExit() != "" }

// needsOnlyRestart reports whether the member is about to exit, and a restart would avert that.
func needsOnlyRestart(m *Member) bool { return m.space().WALSegmentFailed && m.lackOfSpace() == "" }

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

func diskProblem(m *Member) *Problem {
	if lack := m.lackOfSpace(); lack != "" {
		advice := freeSpace + ". Until then, do not defragment the member. It can exit at any write, and may not return " +
			"after a restart."
		if m.space().WALSegmentFailed {
			advice += " Once there is space, restart it, because it has failed to allocate its next WAL segment."
		}

		return &Problem{
			Severity: Warning,
			Title:    m.Label() + " is out of disk space",
			Detail:   lack,
			Advice:   advice,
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

// segmentProblem reports a member that has lost its next WAL segment. While its disk is full, diskProblem says so.
func (a *Assessment) segmentProblem(m *Member) *Problem {
	if !needsOnlyRestart(m) {
		return nil
	}

	p := &Problem{
		Severity: Warning,
		Title:    m.Label() + " needs a restart",
		Detail:   "it has failed to allocate its next WAL segment, and does not try again although there is space now",
		Advice:   "Restart the member as soon as it is ok to stop. Otherwise it exits when its WAL segment is full.",
		Runbook:  status.RunbookURL + "#raftdvmemberneedsrestart",
		topic:    topicDisk,
		scope:    scope{isMeasured: hasSpace},
	}
	if !m.Learner && a.Voters == a.quorum() {
		p.Advice = "Restart the member soon, although writes fail until it is back. Otherwise it exits when its WAL " +
			"segment is full."
	}
	return p
}

func hasSpace(m *Member) bool { return m.space().DataFree != nil && m.space().WALFree != nil }

func hasStatus(m *Member) bool { return m.Status != nil }
