// Package barrier decides who belongs to a group, and up to which stamp the order of the
// group's frames is final.
//
// It is virtual synchrony with a shared table, as in Derecho: every member publishes a row of
// its own, every member holds the newest row of each other one, and all decisions follow from
// those rows.
//
// A Core is a deterministic state machine: no goroutine, no clock, no I/O. It never sees the
// payload of a frame. The caller feeds inputs in and gets what is to be done from Take.
//
// # Terms
//
//   - Instance: one continuous membership of a process. A process that restarts, or that a view
//     left out, comes back as another instance.
//   - View: a numbered set of instances, with the configuration (the voters) that it belongs to.
//   - Stamp: the time of an agreed frame, from a hybrid logical clock. Frames are delivered in
//     the order of their stamps.
//   - Promise: a member's row says how many frames it has sent, and that all further ones get a
//     later stamp than the promise. It may reach ahead of the member's clock.
//   - Barrier: the least promise of all members of the view, counted only as far as their frames
//     have arrived. Frames stamped at or before the barrier can be delivered.
//   - Cut: how many frames of each member belong to a view that ends.
//   - Wedged: a member that takes part in a view change sends nothing until the next view.
//
// # View change
//
// The next view is decided by Paxos. The acceptors are the voters of the configuration, and
// their messages are the rows.
//
//  1. A proposer starts a ballot, which names the members that the next view leaves out.
//  2. The others promise the ballot. They are wedged from then on, take no further frames of
//     those left out, and show which frames they have.
//  3. When all that stay have the same frames, the proposer proposes the next view with that cut.
//  4. The view is decided when a majority of the voters has accepted it.
//
// A Detector, which is separate from the Core and does know the time, says whom this member
// suspects.
//
// # What the caller has to do
//
//  1. Serialise all calls.
//  2. After each input, call Take and act on the output: write Save to stable storage and call
//     Saved, then publish the row if Publish is set. The row may also be published earlier; it
//     shows no vote that is not saved.
//  3. Pass the agreed frames of each instance to Frame, in their order. Offer parked frames
//     again after each input. Keep taken frames until Stable says that all members have them,
//     and send them to members whose rows show that they lack them.
//  4. Deliver all frames up to View.Cuts, in the order of their stamps, before treating a view
//     in which this instance stayed as installed. Before that, deliver an own frame only when it is
//     AtMajority.
//  5. Pass every row of a peer to Row, the members that this one suspects to SetSuspects, and
//     every applied configuration to SetConfig.
//  6. Call Propose when WantsChange says so. Several members may propose at once; that is safe
//     but slow, so callers take turns.
//  7. Call AppendSection when the row is encoded. The versions of the rows must rise in the
//     order of these calls.
//
// # Invariants
//
//   - B1: barrier and promises never fall, also across views.
//   - B2: no agreed frame stamped at or before a barrier that a member has passed is delivered
//     there later.
//   - O1: two members that both stay from one view to the next deliver the same frames in it, in
//     the same order.
//   - O2: nothing is delivered that was not sent, and nothing twice.
//   - O3: what is safe at one member was received by all members of the view.
//   - O4: what a member has delivered of its own frames, all that stay for the next view deliver,
//     if they are a majority of the voters. See AtMajority.
//   - V1: a view number has one value. The number is that of ViewID, in two parts.
//   - V2: with a majority of the voters connected, views settle.
//
// docs/decisions/0004-views.md has the proof, and what was not chosen.
package barrier
