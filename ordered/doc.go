// Package ordered delivers messages to all members of a group in the same order. It builds on
// package barrier, which decides the membership and how far the order is final. The delivery
// classes are those of Totem:
//
//   - An agreed message is delivered in timestamp order as soon as the barrier has passed it.
//   - A safe message is delivered in the same order, but only after every member of the view is
//     known to have received it.
//
// Applications use a Group, which runs the protocol on package mesh and keeps its state on disk.
// A Group also provides:
//
//   - State transfer to members that join. See [GroupConfig].
//   - Ordered messages of any size. See [Group.SendLarge].
//   - Messages that need no total order, and whose consumers learn when they have all of them. See
//     [Key].
//   - FIFO and unordered messages to individual members. See [Group.SendTo].
//
// Package barrier defines the terms that this package uses, such as row, view, promise and cut.
//
// An Endpoint is the ordering protocol alone, for callers that supply their own event loop. It is a
// deterministic state machine that receives the current time with every input.
//
// See docs/library/ordered.md for a guide, docs/examples/table for a complete application,
// docs/decisions/0005-groups.md for the design, and docs/research/time-triggered.md for lookahead,
// which reduces latency to half a round trip.
//
// # Forwarded frames are not authenticated
//
// A port authenticates only the last hop, so any member can forge the origin of a forwarded frame
// or row. Event.Relayed marks such deliveries, except for keyed messages, whose origin is never
// authenticated. A forwarder must check that a frame is well-formed,
// and is suspected if it forwards a malformed one. A forwarded frame that violates any other rule
// is dropped without suspecting either its forwarder or its alleged origin.
//
// # Invariants
//
//   - O1 to O4 and B2 are described in package barrier.
//   - O5: Memory is bounded. Send fails when Settings.Window frames or Settings.WindowBytes bytes
//     are not yet known to have reached all members. A member of a group of n therefore holds up to
//     n windows, and up to n more for the next view. A faulty member can force each of these to
//     MaxWindow frames and MaxWindowBytes bytes.
//   - G1: With state transfer, all applications that reach the same point in the order have the
//     same state. A snapshot and the messages that follow it have no gap and no overlap.
//   - G2: A large message is delivered only if SendLarge succeeded, and with the contents that were
//     sent. O1 applies to it as to any message.
//   - G3: A consumer receives a prefix of each producer's messages for a key, once and in order.
//   - G4: A key ends after all messages of every producer that is not reported missing. A producer
//     is reported missing only if it or the consumer has left the view.
package ordered
