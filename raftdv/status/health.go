package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Health is what one member knows about the health of all members, including its own.
type Health struct {
	// Node is set if the members are raftdv.Nodes, which have neither names nor client URLs.
	Node bool `json:"node,omitempty"`
	// Term is the highest term that the reporting member knows, and Leader is its leader. Leader is zero
	// if the term has none, or if the reporting member suspects that it has failed.
	Term   uint64          `json:"term"`
	Leader fabric.MemberID `json:"leader,omitempty"`
	// Members is sorted by name. It is empty until the reporting member knows the membership.
	Members []MemberHealth `json:"members"`
	// Joint is set while the configuration is joint. Members then lacks the voters that are leaving.
	Joint bool `json:"joint,omitempty"`
	// Links lists the pairs of members that hear each other without a relay, according to their last
	// reports. It lacks stock members, and is nil once the cluster has had more than 32 members.
	Links [][2]fabric.MemberID `json:"links,omitzero"`
	// OwnLinks describes the link between the reporting member and each of its peers.
	OwnLinks []LinkHealth `json:"own_links,omitempty"`
	// Alarms lists the kinds of etcd's alarms that are active, such as "NOSPACE".
	Alarms []string `json:"alarms,omitempty"`
	// Transfers counts the transfers of leadership that the reporting member has begun, by cause.
	Transfers map[Cause]uint64 `json:"transfers,omitempty"`
}

// LinkHealth describes the link between the reporting member and a peer.
type LinkHealth struct {
	Peer fabric.MemberID `json:"peer"`
	// Loss is the share of packets, from 0 to 1, that the direct link loses. It is zero unless the link is
	// lossy. Loss over rafthttp is not measured.
	Loss float64 `json:"loss,omitempty"`
	// Silences counts how often the peer has been heard again after it had the cause [Unreachable].
	Silences uint64 `json:"silences,omitempty"`
}

// Linked reports whether Links includes a pair, in either order.
func (h *Health) Linked(a, b fabric.MemberID) bool {
	return slices.Contains(h.Links, [2]fabric.MemberID{a, b}) || slices.Contains(h.Links, [2]fabric.MemberID{b, a})
}

// MemberHealth is the health of one member. Each member judges itself and tells the others, so all
// fields but the cause [Unreachable] are the member's own account.
type MemberHealth struct {
	Member fabric.MemberID `json:"member"`
	// Name and ClientURLs are empty until the member has started for the first time.
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"client_urls,omitempty"`
	Learner    bool     `json:"learner,omitempty"`
	// Unmeasured is set if the member has never published its health, as with stock etcd. Cause is then
	// empty or Unreachable, and the fields after Since are zero.
	Unmeasured bool `json:"unmeasured,omitempty"`

	// Cause says what is wrong with the member, and is empty if nothing is. Since is when the reporting
	// member learned of it.
	Cause Cause     `json:"cause,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Impaired is set if the member has a cause, and a majority of the voters is healthier. Otherwise
	// nothing would be gained by moving work away from it.
	Impaired bool `json:"impaired,omitempty"`
	// Draining is set while clients should use another member. The member then fails its check for load
	// balancers. RefusesClients is set if it also refuses their requests, with --dv-drain=on.
	Draining       bool `json:"draining,omitempty"`
	RefusesClients bool `json:"refuses_clients,omitempty"`
	// Stopping is set once the member has begun to shut down.
	Stopping bool `json:"stopping,omitempty"`

	// Applied is the member's applied index, and Lag is the number of committed entries that follow it.
	// ApplyWait is how long, in milliseconds, a committed entry has been waiting.
	Applied   uint64  `json:"applied"`
	Lag       uint64  `json:"lag"`
	ApplyWait float64 `json:"apply_wait_ms"`
	// Sync is the median duration of the member's recent writes to its log, and DiskWait is how long the
	// current write has taken so far. Both are in milliseconds.
	Sync     float64 `json:"sync_ms"`
	DiskWait float64 `json:"disk_wait_ms"`
	// CPUWait is the share of the last second, from 0 to 1, by which the member's timers were late.
	CPUWait float64 `json:"cpu_wait"`
	// Loss is the share of packets, from 0 to 1, that the member's worst link loses. LossyPeer is the
	// other end of that link, and LossyPeerName is its name. All are zero unless a link is lossy. The fault
	// may be at either end, or between them.
	Loss          float64         `json:"loss,omitempty"`
	LossyPeer     fabric.MemberID `json:"lossy_peer,omitempty"`
	LossyPeerName string          `json:"lossy_peer_name,omitempty"`
}

// Label returns the member's name, or its ID if it has none.
func (m *MemberHealth) Label() string { return cmp.Or(m.Name, m.Member.String()) }

// LossyPeerLabel returns the name of LossyPeer, or its ID if it has none. It is empty if no link is lossy.
func (m *MemberHealth) LossyPeerLabel() string {
	if m.LossyPeerName == "" && m.LossyPeer != 0 {
		return m.LossyPeer.String()
	}
	return m.LossyPeerName
}

// Replicates reports whether the member can store entries, and so counts toward a quorum if it votes.
func (m *MemberHealth) Replicates() bool {
	return m.Cause != Unreachable && m.Cause != CutOff && m.Cause != DiskHung
}

// KeepsUp reports whether the member's cause lets it both store and apply entries. A member that does not
// apply entries may not be receiving them either, so it cannot stand in for one that fails.
func (m *MemberHealth) KeepsUp() bool {
	return m.Replicates() && m.Cause != ApplyStalled && m.Cause != Defragmenting
}

// Detail returns the measurement behind the member's cause, such as "syncs take 300 ms". It is empty if
// the cause has none.
func (m *MemberHealth) Detail() string {
	switch m.Cause {
	case Unreachable:
		return "it is down or cut off"
	case CutOff:
		return "it hears no majority of the voters"
	case DiskHung:
		// The cause outlasts the write by a moment.
		if m.DiskWait > 0 {
			return fmt.Sprintf("a write has been waiting for %.1f s", m.DiskWait/1000)
		}
	case DiskSlow:
		return fmt.Sprintf("syncs take %.0f ms", m.Sync)
	case StarvedOfCPU:
		return fmt.Sprintf("it waits for a CPU %.0f %% of the time", 100*m.CPUWait)
	case ApplyStalled:
		if m.Lag > 0 {
			return fmt.Sprintf("it is %d entries behind", m.Lag)
		}
	case LossyLink:
		link := fmt.Sprintf("the link between %s and %s", m.Label(), m.LossyPeerLabel())
		if m.Loss > 0 {
			return fmt.Sprintf("%s loses %.0f %% of its packets", link, 100*m.Loss)
		}
		// The cause outlasts the loss by a moment.
		if m.LossyPeer != 0 {
			return link + " has lost packets"
		}
	}
	return ""
}

// A Cause says what is wrong with a member. The command, the dashboard, the metrics and the runbook all
// use these words. Later versions may add causes.
type Cause string

// A member that has several causes reports the first of them in this list.
const (
	// Unreachable means that the reporting member does not hear the member.
	Unreachable Cause = "unreachable"
	// CutOff means that the member runs, but hears neither a leader nor a majority of the voters.
	CutOff Cause = "cut off"
	// Defragmenting lasts until the member has caught up after a defragmentation.
	Defragmenting Cause = "defragmenting"
	// DiskHung means that a write to the member's log does not return, or that a Node waits for Advance.
	DiskHung Cause = "disk hung"
	// DamagedData means that a record of the member has failed the member's own check, or that the member
	// is unfit (see [DataUnfit]).
	DamagedData Cause = "damaged data"
	// StarvedOfCPU means that the member often cannot run when it wants to.
	StarvedOfCPU Cause = "starved of CPU"
	// DiskSlow means that most writes to the member's log are slow.
	DiskSlow Cause = "disk slow"
	// ApplyStalled means that the member applies no entries, or is far behind.
	ApplyStalled Cause = "apply stalled"
	// LossyLink means that packets between the member and a peer are lost.
	LossyLink Cause = "lossy link"
)

// Causes returns all causes, the most serious first.
func Causes() []Cause {
	return []Cause{
		Unreachable, CutOff, Defragmenting, DiskHung, DamagedData, StarvedOfCPU, DiskSlow, ApplyStalled, LossyLink,
	}
}

// RunbookURL is the address of the runbook, which has a heading for each cause.
const RunbookURL = "https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md"

// Runbook returns the address of the cause's entry in the runbook.
func (c Cause) Runbook() string {
	return RunbookURL + "#" + strings.ToLower(strings.ReplaceAll(string(c), " ", "-"))
}

// Advice returns the first thing to do about the cause, as a sentence. It is empty for an unknown cause.
func (c Cause) Advice() string {
	switch c {
	case Unreachable:
		return "Check that the member runs, and that its peers can reach its peer URL."
	case CutOff:
		return "Check that the other members run, and check the network between this member and them. " +
			"Do not restart this member: without a quorum, it would answer no client. " +
			"If a majority can never return, follow the runbook to recover from the lost quorum."
	case Defragmenting:
		return "Wait for it to finish before you defragment or stop another member. " +
			"If it lasts, look for a backup that has stalled: it waits for every download of a snapshot from this member."
	case DiskHung:
		return "Check the volume that holds the member's data, and the kernel log of its host."
	case DamagedData:
		return "Check all members with 'raftdv scrub': " +
			"if they have the same damage, replacing them repairs nothing."
	case StarvedOfCPU:
		return "Raise the member's CPU limit, or move other work off its host."
	case DiskSlow:
		return "Look for other users of the member's disk, and for a limit on its I/O."
	case ApplyStalled:
		return "Look for expensive requests in the member's log, and check the disk of its database."
	case LossyLink:
		return "Check the network interfaces and switch ports at both ends of the link for errors and drops."
	}
	return ""
}

// A HealthEvent reports that the cause of the member Event.Peer has changed, or that the member has begun
// or ceased to drain.
type HealthEvent struct {
	MemberHealth
}

func (e *HealthEvent) text() string {
	if e.Cause == "" {
		return fmt.Sprintf("member %s is healthy again", e.Label())
	}

	text := fmt.Sprintf("member %s: %s%s", e.Label(), e.Cause, reasonSuffix(e.Detail()))
	switch {
	case e.RefusesClients:
		text += "; it refuses clients"
	case e.Draining:
		text += "; clients should use another member"
	}
	return text
}
