// Package byzantine is a member that lies, for the simulator and for raftdv-lab attack. It is in nothing that people install: etcd-dv
// links it only with the build tag byzantine.
//
// A [Liar] stands where raft hands out its messages, and in the place of the member's auditor. It runs two honest auditors under
// one key, one for its victim and one for everybody else, and tells them different things (Bano et al., "Twins: BFT Systems Made
// Robust", 2021). It is a deterministic state machine, and not safe for concurrent use.
package byzantine
