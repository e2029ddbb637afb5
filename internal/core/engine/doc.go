// Package engine implements the protocol logic between a member's raft and its fabrics. It decides
// which raft messages travel as state in the member's row and which as frames, which port carries
// them, and what is resent. It also drives failure detection, elections, relays, ordered delivery,
// early commit, quorum reads, leader confirmation, proposal retry and disk rollback detection.
//
// An [Engine] is a deterministic state machine without goroutines, clocks, locks or sockets. The
// transport drives it with real ports and timers, and the simulator drives the same code from an
// event queue. The engine is built on election.Arbiter, endpoint.Endpoint, reach.Router and the row
// encoding of package wire.
//
// A driver gives the engine the clock, the timers and the network. A proposal's attempt is one try to commit
// it, bound to one term; see [Retries].
//
// # Structure
//
// The package has three layers, and calls go only downwards:
//
//   - The Engine connects the features. inputs.go shows how each input passes through them, and
//     engine.go passes the results of one on to the others.
//   - Each feature is a type that owns its state, including its state for each peer. The fields of
//     Engine list them. A feature never refers to the engine, and only to those other features that New
//     passes to it.
//   - env.go holds what the features share: the time, the peers, the [Output] and the [Outbox].
//
// # Duties of the caller
//
//  1. Serialize all calls, and never pass a time that is earlier than a previous one.
//  2. After each input, call Take and queue its result before the next input. The queued work may
//     be executed later.
//  3. Then, if Outbox.HasBroadcast is true, call Observe. Publish every row that NextRow returns, and
//     execute every action that Next returns. To preserve their order, only one goroutine at a time
//     may publish rows, and only one may execute actions. New inputs may arrive meanwhile.
//  4. Send the frames that Send returns, in order. Call Refused for each frame that a port rejects,
//     then Proposals.MarkSent, and later Settled with the outcome of each frame.
//  5. Call Observe and Advance no later than Deadline.
//  6. With Config.QuorumReads or Config.EarlyCommit, call Stored after a Ready is on disk and
//     before its responses are sent. Call Configured when a configuration is applied, and also
//     periodically. Serve all linearizable reads through Reads or SharedReads, and delay every
//     other response that must be current until Reads.Floor is applied. To acknowledge only what a
//     leader has committed, delay the answers to the writes in Output.Unannounced.
//  7. Pass the messages in Output.Raft to raft before any others. While messages from a peer are
//     queued for raft, call Pending for that peer before every other input.
//  8. With Config.Audit, call Audit.Load at the start, and also Stored, Audit.Committed and
//     Configured. Pass each Output.Audit to an audit.Auditor, and pass its result to Audited.
//  9. With Config.Confirm, also call Stored and Configured, and call Fence before a fenced entry is
//     written or sent.
//  10. With Config.ProposalID, call Retries.Ready for every Ready, and call Retries.Stepped after
//     passing raft a message for which IsAttempt is true. If Proposals.Batched returns 1 after Propose,
//     call Proposals.TakeBatch soon. With Config.OrderProposals too, make all attempts through the [Queue].
//  11. With Config.Ordered, call BeginViews and SetVoters, and pass ordered frames to AgreedFrame.
//     Pass the messages in Output.Ordered to Receive and to raft, one at a time and in order.
//  12. With Config.DataCheck, also call Configured. Call DataCheck.Update at the start, and before Advance
//     whenever DataCheck.Due is true.
//  13. With Config.Elections, call SoftState for every Ready.
package engine
