package transport

import (
	"fmt"

	"github.com/raftdv/dv/internal/core/engine"
)

// These are the features of the protocol, which members exchange in the handshake. A bit that a release
// has used keeps its meaning. The bits without a constant are those that every member sets. Nothing here tests
// them, but members of the first release do; see featureNames.
const (
	_ uint64 = 1 << iota
	_
	_
	_
	_
	_
	// featureQuorumReads means that the member responds to quorum read requests.
	featureQuorumReads
	// featureRollback means that the member broadcasts its own log position and the positions that
	// its peers had before they restarted, so that a rolled-back disk can be detected.
	featureRollback
	// featureEarlyCommit means that the member has early commit enabled.
	featureEarlyCommit
	// featureConfirmations means that the member responds to a leader's requests to confirm its
	// leadership.
	featureConfirmations
	_
	// featureAttempts means that the member accepts proposals that are valid in only one term, and
	// sends back those that raft drops, so that their proposer can retry safely.
	featureAttempts
	// featureOrdered means that the member has ordered delivery enabled.
	featureOrdered
	// featureStrict means that the member accepts only entries that their leader has signed.
	featureStrict
	// featureAudit means that the member has the audit enabled, so it signs its own statements and
	// checks those of its peers.
	featureAudit
	// featureSignsEntries means that the member has a certified key, and signs its entries for the peers
	// that announce featureStrict.
	featureSignsEntries
	// featureEarlyAnswers means that the member acknowledges the writes that it commits early without waiting for
	// a leader that announces this too, and allows its own followers to do so.
	featureEarlyAnswers

	// allFeatures is the set of features that this version supports.
	allFeatures uint64 = 1<<iota - 1
)

// featureNames holds the name of each bit, from the lowest.
var featureNames = []string{
	"row-acks", "snapshots", "elections", "relays", "authenticated-posts", "proposals", "quorum-reads", "rollback",
	"early-commit", "confirmations", "requests", "attempts", "ordered", "strict-audit", "audit", "signs-entries",
	"early-answers",
}

// describeFeatures returns the names of the features in f. Unknown bits are appended as one hexadecimal
// number.
func describeFeatures(f uint64) []string {
	names := []string{}
	for i, name := range featureNames {
		if bit := uint64(1) << i; f&bit != 0 {
			names = append(names, name)
			f &^= bit
		}
	}

	if f != 0 {
		names = append(names, fmt.Sprintf("%#x", f))
	}
	return names
}

// featureFields returns the fields of f by their bits.
func featureFields(f *engine.Features) map[uint64]*bool {
	return map[uint64]*bool{
		featureQuorumReads:   &f.QuorumReads,
		featureEarlyCommit:   &f.EarlyCommit,
		featureEarlyAnswers:  &f.EarlyAnswers,
		featureConfirmations: &f.Confirms,
		featureAttempts:      &f.Attempts,
		featureRollback:      &f.Rollback,
		featureAudit:         &f.Audit,
		featureStrict:        &f.Strict,
		featureSignsEntries:  &f.SignsEntries,
		featureOrdered:       &f.Ordered,
	}
}

// engineFeatures decodes the features in a peer's handshake.
func engineFeatures(bits uint64) (f engine.Features) {
	f.Native = bits != 0
	f.Rows = f.Native
	for bit, enabled := range featureFields(&f) {
		*enabled = bits&bit != 0
	}
	return f
}

// features returns the features that this member advertises in its handshakes.
func (t *Transport) features() uint64 {
	own := t.cfg.EngineOptions().Features(t.hasCertificate())

	bits := allFeatures
	for bit, enabled := range featureFields(&own) {
		if !*enabled {
			bits &^= bit
		}
	}
	return bits
}
