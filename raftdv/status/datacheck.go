package status

import (
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
)

// DataCheck describes how an etcd member's keys compare with those of its peers.
type DataCheck struct {
	// Equal lists the peers that had the same keys as this member when they were last compared.
	// ComparedIndex is the highest log index at which that was so.
	Equal         []fabric.MemberID `json:"equal"`
	ComparedIndex uint64            `json:"compared_index"`
	// Different lists the peers that had other data than this member when they were last compared. A finding about
	// that can follow a second later.
	Different []fabric.MemberID `json:"different,omitempty"`
	// Unchecked lists the peers that have sent no digests. They run stock etcd, have the check disabled,
	// or have not been reachable since this member started.
	Unchecked []fabric.MemberID `json:"unchecked,omitempty"`
	// ScrubPasses counts how often this process has reread all its live keys.
	ScrubPasses uint64 `json:"scrub_passes"`
	// Overruled lists the faults that do not make this member unfit at present, whatever its peers say. The
	// operator has overruled them, or the member has kept a key that its peers may have lost in a compaction.
	Overruled []DataCheckFault `json:"overruled,omitempty"`
	// OverruledPeers lists the peers whose divergence was overruled when this process last heard from them.
	OverruledPeers []fabric.MemberID `json:"overruled_peers,omitempty"`
	// WithheldSnapshots counts how often this process has refused a snapshot to a peer that needs one.
	WithheldSnapshots uint64 `json:"withheld_snapshots,omitempty"`
	// Findings lists what is wrong now.
	Findings []DataCheckFinding `json:"findings,omitempty"`
}

// A DataCheckFault is a kind of [DataCheckFinding].
type DataCheckFault string

const (
	// DataDamaged means that a record of the member has failed the member's own check.
	DataDamaged DataCheckFault = "damaged"
	// DataDiverged means that a majority of the voters agrees on other keys. The majority may be wrong.
	DataDiverged DataCheckFault = "diverged"
	// DataDisputed means that the member differs from the reporting one, and no majority decides between
	// the two.
	DataDisputed DataCheckFault = "disputed"
	// DataUnfit means that the member serves no data and sends no snapshot, because it has diverged, or
	// because a majority has an intact copy of a record that is damaged at the member. It still votes.
	DataUnfit DataCheckFault = "unfit"
)

// A DataCheckFinding says what is wrong with the keys of a member.
type DataCheckFinding struct {
	Member fabric.MemberID `json:"member"`
	Fault  DataCheckFault  `json:"fault"`
	// Revision is that of the first damaged record that the member has found. It is set for DataDamaged.
	Revision int64 `json:"revision,omitempty"`
	// Since is when the reporting member made the finding.
	Since time.Time `json:"since"`
	Text  string    `json:"text"`
	// Ended is set in the event that withdraws the finding.
	Ended bool `json:"ended,omitempty"`
}

// String describes the finding and what to do about it.
func (f *DataCheckFinding) String() string {
	if f.Ended {
		return "no longer true: " + f.Text
	}
	return f.Summary() + ". " + strings.TrimSuffix(f.Advice(), ".")
}

// Summary describes the finding, without advice.
func (f *DataCheckFinding) Summary() string {
	if f.Fault == DataDamaged || f.Fault == DataUnfit {
		return strings.ToUpper(string(f.Fault)) + ": " + f.Text
	}
	return "DIVERGED: " + f.Text
}

// Advice says what to do about the finding.
func (f *DataCheckFinding) Advice() string {
	const compare = "Save every member's data and compare it with 'raftdv diff'"
	switch f.Fault {
	case DataDamaged:
		return DamagedData.Advice()
	case DataUnfit:
		return compare + ". Then replace the member, or run 'raftdv overrule' if its data is right."
	}
	return compare + " before you replace any member, because even a majority may be wrong."
}
