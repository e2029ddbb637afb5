package sectionid

// These IDs identify the sections of a row in protocol version 1. The package that encodes a
// section documents its fields and how they may change.
const (
	// Raft holds a raft member's acknowledgements of the leader's messages.
	Raft = 1
	// Election holds the state of a raft member's arbiter.
	Election = 3
	// Barrier holds a member's view and promise. Package viewchange uses both for totally
	// ordered delivery.
	Barrier = 2
	// EarlyCommit holds the position of a raft member's durable log, from which followers
	// learn of commits without waiting for the leader.
	EarlyCommit = 4
	// Rollback holds a raft member's progress and what it remembers of its peers from before
	// they restarted. It is used to detect that a member's disk was rolled back to an older state.
	Rollback = 5
	// Audit holds a summary of the statements that a member has stored to detect Byzantine
	// peers.
	Audit = 6
	// Links lists the members from which a member receives traffic directly, without a
	// relay.
	Links = 7
	// Program holds the whole row of a program that publishes through a port of package mesh.
	Program = 8
	// Digest holds the digest of the frames that a raft member has delivered in order.
	Digest = 9
	// DataCheck holds the digests of a raft member's state machine at some recent indexes.
	DataCheck = 10
	// Health holds a raft member's account of its own health.
	Health = 11
	// Confirmation holds a leader's request to confirm its leadership, or a voter's
	// response.
	Confirmation = 16
	// Phase holds the latest arrival of a party of package barrier.
	Phase = 17
)
