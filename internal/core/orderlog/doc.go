// Package orderlog records what a member has delivered in the global order. It keeps a digest, which
// members compare with each other, and a bounded trace for people to read. It is a pure state machine.
//
// # Confirmed positions
//
// A member delivers a frame as soon as no earlier one can arrive. If it then leaves the view together
// with the frame's sender, the members that stay may never get that frame, and fill its position with
// another. A position is therefore published only once it is confirmed: all members of the view have
// the frames up to it, or this member has stayed until the end of the view.
//
// # Invariants
//
//   - O6: Two members that have both confirmed a position of a view have the same digest and the same
//     trace entry there.
//   - O7: The digest of a view covers the sender, sequence number, timestamp and body of every frame
//     that was delivered in it, in the order of delivery, and nothing else.
package orderlog
