// Package viewchange decides the membership of a group, and the timestamp up to which the order of
// the group's frames is final.
//
// The protocol is virtual synchrony over a shared state table, as in Derecho. Every member
// publishes its own row, holds the latest row of every other member, and derives all decisions from
// those rows.
//
// A Core is a deterministic state machine without goroutines, clocks or I/O, and it never sees a
// frame's payload. The caller passes inputs to it and collects the resulting work with Take.
// Package endpoint is that caller.
//
// # Terms
//
//   - An instance is one uninterrupted membership of a process. A process that restarts or is
//     excluded from a view rejoins as a new instance.
//   - A view is a numbered set of instances together with its configuration of voters.
//   - The origin of a view is the epoch of the configuration that decided the first view of its
//     sequence. A member's rank is its index in the view.
//   - A timestamp comes from a hybrid logical clock. Frames are delivered in timestamp order.
//   - A promise is a member's guarantee that all its future frames will have later timestamps. It
//     may be ahead of the member's clock.
//   - The barrier is the minimum of the members' promises, where a promise counts only once all
//     frames sent before it have arrived. Frames at or before the barrier can be delivered.
//     Package [github.com/raftdv/dv/barrier/frontier] computes it.
//   - A turn is a block of timestamps that the other members have promised not to use. See
//     Settings.Turns.
//   - The cut is the number of frames of each member that belong to a view that is ending.
//   - The floor of a view is the timestamp above which its frames begin.
//   - A reservation is a time that a member has saved, and that its timestamps and promises do not
//     exceed.
//   - A member is wedged while it takes part in a view change. It sends no frames until the next
//     view.
//
// # View change
//
// The next view is decided by Paxos. The voters of the configuration are the acceptors, and rows
// carry their messages.
//
//  1. A proposer starts a ballot that names the members to exclude.
//  2. The other members promise the ballot. They become wedged, stop admitting frames of excluded
//     members, and publish which frames they have.
//  3. When all remaining members have the same frames, the proposer proposes the next view with
//     that cut.
//  4. The view is decided when a majority of the voters has accepted it.
//
// Failure detection depends on time, so it is done separately by a Detector.
//
// # Responsibilities of the caller
//
//  1. Serialize all calls.
//  2. After each input, call Take. Write Output.Save to stable storage and call Saved, then publish
//     the row if Output.Publish is set. Publishing earlier is safe, because the row never contains
//     an unsaved vote.
//  3. Pass each instance's agreed frames to Frame in order, and retry parked frames after each
//     input. Keep admitted frames until Stable reports that all members have them, and retransmit
//     them to members that lack them.
//  4. Before installing a view in which this instance stayed, deliver all frames up to View.Cuts in
//     timestamp order. Until then, deliver a locally sent frame only when AtMajority reports true.
//  5. Pass every peer's row to Row, the locally suspected members to SetSuspects, and every applied
//     configuration to SetConfig.
//  6. Call Propose when WantsChange reports true. Concurrent proposals are safe but slow, so
//     members should take turns.
//  7. Call AppendSection to encode the row. Row versions must increase in the order of these calls.
//
// # Invariants
//
//   - B1: Barriers and promises never decrease, even across views.
//   - B2: Once a member has delivered up to a barrier, it delivers no further frame at or before
//     that barrier.
//   - O1: Two members that both continue into the next view deliver the same frames in the same
//     order in this view.
//   - O2: Every delivered frame was sent, and no frame is delivered twice.
//   - O3: A frame that is safe at one member was received by all members of the view.
//   - O4: If a sender has delivered its own frame and a majority of the voters continues into the
//     next view, all of those deliver it. See AtMajority.
//   - V1: At most one view is decided for each origin and number of a ViewID.
//   - V2: If a majority of the voters is connected, view changes eventually stop.
//
// See docs/design/order.md#views for the proof and the rejected alternatives.
package viewchange
