package bootstrap

import "fmt"

// Feature is a set of protocol features, which members exchange in the handshake. Bits are never
// reused.
type Feature uint64

const (
	// FeatureRowAcks means that the member accepts Raft acknowledgments as part of a peer's row,
	// the state record that each member broadcasts, instead of as messages.
	FeatureRowAcks Feature = 1 << iota
	// FeatureSnapshots means that the member accepts snapshots in chunks, sent as bulk traffic.
	FeatureSnapshots
	// FeatureElections means that the member broadcasts its election state, and so can take part in
	// arbitrated elections.
	FeatureElections
	// FeatureRelays means that the member acts as a relay and accepts relayed connections.
	FeatureRelays
	// formerProposals is the retired bit of an earlier FeatureProposals, which had a shorter
	// header.
	formerProposals
	// FeatureAuthenticatedPosts means that the member attaches a proof of origin to the messages
	// that it posts over rafthttp.
	FeatureAuthenticatedPosts
	// FeatureProposals means that the member handles forwarded proposals that are resent under
	// their original number, or returned to their sender.
	FeatureProposals
	// FeatureQuorumReads means that the member responds to quorum read requests.
	FeatureQuorumReads
	// FeatureRollback means that the member broadcasts its own log position and the positions that
	// its peers had before they restarted, so that a rolled-back disk can be detected.
	FeatureRollback
	// FeatureAudit means that the member has the audit enabled, so it signs its own statements and
	// checks those of its peers.
	FeatureAudit
	// FeatureEarlyCommit means that the member has early commit enabled.
	FeatureEarlyCommit
	// FeatureConfirmations means that the member responds to a leader's requests to confirm its
	// leadership.
	FeatureConfirmations
	// FeatureRequests means that the member serves HTTP requests that arrive as frames.
	FeatureRequests
	// FeatureAttempts means that the member accepts proposals that are valid in only one term, and
	// sends back those that raft drops, so that their proposer can retry safely.
	FeatureAttempts
	// FeatureOrdered means that the member has ordered delivery enabled.
	FeatureOrdered

	// AllFeatures is the set of features that this version supports.
	AllFeatures Feature = (1<<iota - 1) &^ formerProposals
)

var featureNames = []string{"row-acks", "snapshots", "elections", "relays", "former-proposals", "authenticated-posts", "proposals", "quorum-reads", "rollback", "audit", "early-commit", "confirmations", "requests", "attempts", "ordered"}

// Names returns the names of the features in f. Unknown bits are appended as one hexadecimal
// number.
func (f Feature) Names() []string {
	names := []string{}
	for i, name := range featureNames {
		if bit := Feature(1) << i; f&bit != 0 {
			names = append(names, name)
			f &^= bit
		}
	}
	if f != 0 {
		names = append(names, fmt.Sprintf("%#x", uint64(f)))
	}
	return names
}
