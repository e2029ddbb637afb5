// Package election arbitrates raft elections: of the members that have lost their leader it lets one
// campaign, the one that can win. Without it several raft nodes campaign when their timers fire, and
// may split the vote.
//
// An Arbiter is a deterministic state machine: no goroutine, no clock, no I/O. It reads the messages
// that raft sends and receives, and decides when a received one may go on to raft. It makes messages
// only for its own raft: MsgTimeoutNow, preceded by rejections of that raft's pre-vote if one is
// under way. It does not change raft.
//
// # Terms
//
//   - Claim: who leads or campaigns in a term. Members agree on the highest claim, and an election
//     is about replacing it.
//   - Seal: a member that sees a majority suspect the leader keeps the leader's messages from its
//     raft, so that the logs come to rest and can be compared.
//   - Endorsement: a member's published support for the next candidate, one in each attempt. The
//     one that a majority endorses is nominated: its raft is told to campaign.
//   - Pledge: this member's raft has voted, or may have, for a candidate. Until that campaign is
//     over the member endorses nobody else.
//
// # What the caller has to do
//
//  1. Serialise all calls, with a time that never falls. It may start anywhere.
//  2. Give Sent every message that raft hands over to be sent, before it goes out.
//  3. Give Receive every message for raft, before raft gets it. Pass goes on to raft, in the order
//     of the calls. Hold stays with the arbiter until an Output releases it. Discard is lost.
//  4. After each input, take the output and act on it: what Receive passed goes to raft, then
//     Release, Rejections and Inject; then the row is published if Publish is set. With several goroutines,
//     put input and Take under one lock. The output may be carried out without the lock, by the
//     goroutine that took it: raft allows messages of different calls to arrive in any order.
//  5. Give Row every row of a peer, and Heard every other sign of life. Call Down when a peer has
//     certainly ended, for example because its connection was closed, after everything that came
//     through it.
//  6. Call Advance at Deadline. If a call comes late by more than half of suspect-after, the loop
//     is assumed to have stood still, and nobody is suspected for that time.
//  7. Call AppendSection when the row is encoded. The versions of the rows must rise in the order
//     of these calls.
//  8. With Config.ProbesDisk, answer each Output.ProbeDisk with DiskProbed.
//
// # Invariants
//
//   - E1: rounds ≤ 1 + nominees that failed, under the assumptions in docs/elections.md. A round is
//     one campaign.
//   - E2: raft stays as safe as it is. Messages are only delayed or lost, and MsgTimeoutNow and
//     rejections of pre-votes are made; raft allows for all of that. Lease-based reads are not safe with forced campaigns: raft
//     has to use ReadOnlySafe.
//   - E3: no message is held for longer than Config.Hold, or Config.MaxHold on a network measured
//     as slow.
//   - E4: one endorsement per member and attempt. A member that restarts abstains until the
//     attempts in which it may have endorsed somebody are over.
package election
