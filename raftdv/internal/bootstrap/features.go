package bootstrap

import "fmt"

// Feature is a bit of the feature set that members tell each other. Bits are
// never reused.
type Feature uint64

const (
	// FeatureRowAcks: acks of raft may arrive as rows.
	FeatureRowAcks Feature = 1 << iota
	// FeatureSnapshots: snapshots may arrive in chunks on the bulk lane.
	FeatureSnapshots
	// FeatureElections: the row says what the member knows of elections.
	FeatureElections
	// FeatureRelays: the member connects others that have lost each other, and is
	// connected so.
	FeatureRelays
	// formerProposals was FeatureProposals, with a shorter header.
	formerProposals
	// FeatureVouches: what the member posts by rafthttp shows that it is from it.
	FeatureVouches
	// FeatureProposals: forwarded proposals may arrive again, under their first number, and come back.
	FeatureProposals
	// FeatureQuorumReads means that the member tells others how far their reads have to wait.
	FeatureQuorumReads
	// FeatureMemory: the row says how far the member's disk is, and what it knows of others' earlier processes.
	FeatureMemory
	// FeatureClaims: the member signs what it does, and checks what others sign. It is switched on.
	FeatureClaims
	// FeatureEarlyCommit means that the member has early commit enabled.
	FeatureEarlyCommit
	// FeatureConfirmations means that the member answers a leader's requests to be confirmed.
	FeatureConfirmations
	// FeatureRequests means that the member serves HTTP requests that arrive as frames.
	FeatureRequests
	// FeatureAttempts means that the member accepts proposals that are bound to a term, and returns those that raft drops.
	FeatureAttempts
	// FeatureOrdered means that the member has ordered delivery enabled.
	FeatureOrdered

	// AllFeatures are those that this version has.
	AllFeatures Feature = (1<<iota - 1) &^ formerProposals
)

var featureNames = []string{"row-acks", "snapshots", "elections", "relays", "former-proposals", "vouches", "proposals", "quorum-reads", "memory", "claims", "early-commit", "confirmations", "requests", "attempts", "ordered"}

// Names spells a feature set out; bits that are not known as numbers.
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
