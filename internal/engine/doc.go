// Package engine is what a member of a cluster does between its raft and the fabrics: which of
// raft's messages travel as state in the member's row and which as frames, by which fabric, and
// what is sent again; who is suspected, who campaigns, and what is held back meanwhile; views and
// the agreed order; when the member's own proposals have to wait.
//
// An [Engine] is a deterministic state machine: no goroutine, clock, lock or socket. The
// transport drives it with real ports and timers, the simulator with its event queue, and
// neither has a rule of its own. It is made of others: election.Arbiter, ordered.Endpoint,
// reach.Peer and the rows of package wire.
//
// # What a caller owes
//
//  1. All calls are serialised. Times never fall.
//  2. After each input Take is called, and what it returns is queued before the next input. It
//     may be carried out later.
//  3. Then, if News, Look is called with what ports know of peers. Every row that NextRow returns is
//     published, until it returns none, and every action of Next is carried out. One goroutine at a
//     time does the one, and one the other, as the order counts. New inputs may come meanwhile.
//  4. Frames that Send returns are sent by its caller, in their order. For those that a port did
//     not take Refused is called, then Handed; later Settled, with what became of them.
//  5. At Deadline, or before: Look and Advance.
//  6. With Config.QuorumReads or Config.EarlyCommit, Stored is called when a Ready is on disk and before its answers are sent, Configured when a
//     configuration is applied and now and then. All linearizable reads go by BeginRead and ReadStep, and what else is said
//     as of now waits until Floor is applied.
//  7. Messages for raft: what Output.Raft has comes first. While raft has not taken what it was
//     given of a peer, Pending is called for that peer before each other input.
//  8. With Config.Claims, Stored and Configured are called as well. Each Output.Audit goes to a claims.Auditor, and its output to Audited.
//  9. With Config.Confirm, Stored and Configured are called as well, and Fence before a fenced entry is written or sent.
//  10. With Config.ProposalID, Ready is called for every Ready, and Stepped after raft was given a message for which IsAttempt is true.
package engine
