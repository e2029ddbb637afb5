package survey

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/raftdv/dv/raftdv/status"
)

// StalledAfter is how long a client must have accepted nothing before its download has stalled. The alert uses it too.
const StalledAfter = 10 * time.Second

const endDownload = "End that client, or close its connection: the runbook says how."

// copySize returns the size of the copy of the database that a defragmentation writes.
func (m *Member) copySize() uint64 { return uint64(max(0, m.Status.GetDbSizeInUse())) }

// spaceToDefragment returns the free space with which a defragmentation is safe. The copy may be packed less tightly
// than the original, and the WAL keeps growing while both exist.
func (m *Member) spaceToDefragment() uint64 {
	const slackShare = 10
	needed := m.copySize() + m.copySize()/slackShare + MinDataSpace
	if !m.hasSeparateWAL() {
		needed += WALSegment
	}
	return needed
}

// hasSeparateWAL reports whether the WAL is known not to share the space of the database.
func (m *Member) hasSeparateWAL() bool {
	s := m.space()
	return hasSpace(m) && s.DataFileSystem != s.WALFileSystem && *s.DataFree != *s.WALFree
}

func (m *Member) lacksRoomToDefragment() bool {
	return isBelow(m.space().DataFree, m.spaceToDefragment())
}

func (m *Member) downloads() []status.Download {
	if m.State == nil {
		return nil
	}
	return m.State.Downloads
}

// obstacleToDefragmenting returns a clause that says why the member must not be defragmented now, or "".
func (m *Member) obstacleToDefragmenting() string {
	switch {
	case m.lacksRoomToDefragment():
		return fmt.Sprintf("that needs %s of free space, and it has %s",
			humanize.Bytes(m.spaceToDefragment()), humanize.Bytes(*m.space().DataFree))
	case m.lackOfSpace() != "":
		return "it is out of disk space"
	case len(m.downloads()) > 0:
		return "it would first wait for a download of a snapshot"
	case !m.Works:
		return "it does not work"
	}
	return ""
}

// adviceOnDefragmenting returns sentences that say which of the members may be defragmented. It never suggests
// "etcdctl defrag --cluster", which would also reach the others.
func adviceOnDefragmenting(members []*Member) []string {
	var safe, unmeasured []*Member
	var warnings []string
	for _, m := range members {
		switch obstacle := m.obstacleToDefragmenting(); {
		case m.Cause == status.Defragmenting:
			// It needs no second defragmentation.
		case obstacle != "":
			warnings = append(warnings, fmt.Sprintf("Do not defragment %s yet: %s.", m.Label(), obstacle))
		case m.space().DataFree == nil:
			unmeasured = append(unmeasured, m)
		default:
			safe = append(safe, m)
		}
	}

	var sentences []string
	if len(safe) > 0 {
		sentences = append(sentences, fmt.Sprintf("Defragment %s.", list(safe)))
	}
	if len(unmeasured) > 0 {
		var needed uint64
		for _, m := range unmeasured {
			needed = max(needed, m.spaceToDefragment())
		}
		sentences = append(sentences, fmt.Sprintf("Defragment %s only if df shows %s of free space there.",
			list(unmeasured), humanize.Bytes(needed)))
	}
	if len(sentences) > 0 {
		sentences = append(sentences, "Run 'etcdctl defrag' with one endpoint at a time, because it blocks that member.")
	}
	return append(sentences, warnings...)
}

// defragmentationProblem reports a member whose free space is less than even the copy of its database.
func defragmentationProblem(m *Member) *Problem {
	free := m.space().DataFree
	needed := m.copySize()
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

func waitOf(d status.Download) time.Duration {
	return time.Duration(d.Wait * float64(time.Millisecond))
}

func hasStalled(d status.Download) bool { return waitOf(d) >= StalledAfter }

// describeDownloads returns a noun phrase for the member's downloads, of which there must be one. It names the one
// that has waited longest.
func (m *Member) describeDownloads() string {
	all := m.downloads()
	d := all[0]

	text := "the download of a snapshot by " + Clip(d.Client, MaxName)
	if d.CommonName != "" {
		text += fmt.Sprintf(" (certificate %q)", Clip(d.CommonName, MaxName))
	}

	progress := fmt.Sprintf("%s of %s", humanize.Bytes(d.Sent), humanize.Bytes(d.Size))
	if hasStalled(d) {
		text += fmt.Sprintf(", which has been stalled at %s for %v", progress, waitOf(d).Round(time.Second))
	} else {
		text += ", which has reached " + progress
	}

	if len(all) > 1 {
		text += fmt.Sprintf(", and %d more", len(all)-1)
	}
	return text
}

// explainDefragmentation names the download for which a defragmenting member waits, if there is one.
func (p *Problem) explainDefragmentation(m *Member) {
	if len(m.downloads()) == 0 {
		return
	}

	p.Detail = "it waits for " + m.describeDownloads()
	p.extent = m.downloads()[0].Wait
	p.Advice = "Wait for both to finish before you defragment or stop another member."
	if hasStalled(m.downloads()[0]) {
		p.Advice = "The member serves no client until that download ends. " + endDownload
		p.Runbook = status.RunbookURL + "#raftdvdownloadstalled"
	}
}

// downloadProblem reports a stalled download before a defragmentation meets it.
func downloadProblem(m *Member) *Problem {
	all := m.downloads()
	if len(all) == 0 || !hasStalled(all[0]) || m.Cause == status.Defragmenting {
		return nil
	}

	return &Problem{
		Severity: Notice,
		Title:    "a backup of " + m.Label() + " has stalled",
		Detail:   "the member keeps its database open for " + m.describeDownloads(),
		Advice:   "Do not defragment the member meanwhile, which would block it. " + endDownload,
		Runbook:  status.RunbookURL + "#raftdvdownloadstalled",
		extent:   all[0].Wait,
		scope:    scope{isMeasured: func(m *Member) bool { return m.State != nil && m.Cause != status.Defragmenting }},
	}
}
