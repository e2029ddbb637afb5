// Package byzantine implements a Byzantine member for the simulator and for raftdv-lab attack. It
// is not part of any released binary, because etcd-dv links it only with the build tag byzantine.
//
// A [Member] intercepts outgoing raft messages and replaces the member's auditor. It runs two
// honest auditors under one key, one for the victim and one for all other peers, and feeds them
// different input (Bano et al., "Twins: BFT Systems Made Robust", 2021). It is a deterministic
// state machine and is not safe for concurrent use.
package byzantine
