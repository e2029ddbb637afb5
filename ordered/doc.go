// Package ordered delivers messages to all members of a group in one order. It builds on package
// barrier, which decides who the members are and how far the order is final. The delivery classes
// are those of Totem:
//
//   - agreed: all members deliver in the same order, that of the stamps, as soon as the barrier has
//     passed the frame.
//   - safe: likewise, but not before every member of the view is known to have the frame.
//
// There are three layers, each on top of the one before:
//
//   - A Core is a deterministic state machine without time, like barrier.Core, which it drives. It
//     numbers, stamps, keeps and delivers frames, and sends them again to members that lack them.
//   - An Endpoint adds everything that depends on time: whom to suspect, when to propose a view,
//     how often to publish the row. It is deterministic as well: every input comes with its time.
//   - A Group is an endpoint on a real port, with its files on disk. This is what programs use. It
//     also carries messages of the classes fifo and unordered to single members.
//
// docs/decisions/0005-groups.md says how many round trips a message takes and what a program sees.
// docs/time-triggered.md is about promises ahead, with which it takes half of one. docs/examples/table is an example.
//
// # What the caller of a Core has to do
//
//  1. What the caller of a barrier.Core has to do about Save and Saved, rows, suspicion and
//     Propose. The rest of that list is done here: parked frames, cuts, and frames that others
//     lack.
//  2. After each input, call Take and act on the output, in the order of its fields. Give Sends to
//     the port in their order; the port has to deliver them in that order.
//  3. Call Lost for each send that a port refuses, or whose ticket is lost. Sends to a member that
//     has died may be dropped.
//
// # Forwarded frames are not authenticated
//
// A port authenticates only the last hop. The origin that a forwarded frame or row names is a claim,
// and any member can forge it; Event.Relayed marks such deliveries. A forwarder checks that a frame is
// well-formed, and is blamed only if it is not. A forwarded frame that breaks another rule is dropped,
// and neither its forwarder nor its alleged origin is suspected for it.
//
// # Invariants
//
//   - O1 to O4, B2: see package barrier.
//   - F3: memory is bounded. At most Settings.Window frames and WindowBytes bytes of a member are
//     in its view and not known to be at all members; beyond that Send fails. So a group of n
//     members needs n windows, and up to n more for frames of the next view. A member that breaks
//     the rules can make others keep MaxWindow frames and MaxWindowBytes bytes for each of these.
package ordered
