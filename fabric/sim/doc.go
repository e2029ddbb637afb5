// Package sim simulates a fabric and its faults in virtual time. The simulation is a
// single-threaded event queue with one seeded source of randomness. The same seed and the same
// calls produce the same run, which [Network.Hash] can verify.
//
// [Network.Step], [Network.Run] and [Network.Advance] process events and call the handlers. Unlike
// other implementations of [fabric.Port], a Network and its ports are not safe for concurrent use.
// Call them only from the goroutine that drives the network, which includes handlers and timers.
// The simulator therefore cannot run an ordered.Group, a raftdv.Node or a multiraft.Host, which
// have their own goroutines and use the real clock.
//
// # The model
//
// The frames of one Send to the same destination and lane travel as one packet. Packets, acks and
// rows are delayed, dropped, duplicated, corrupted and reordered according to [Faults]. Ports
// retransmit and acknowledge like a real datagram transport, so callers see every behavior that the
// contract allows. For example, a frame may arrive although its ticket was lost, and frames in
// different lanes overtake each other.
//
// A [Medium] adds bandwidth, packet headers and CPU costs, and optionally multicast, in-order
// delivery or time slots. A [Model] combines a Medium with the latency of one kind of network.
//
// A member can fail in three ways:
//
//   - A stalled member ([Network.Stall]) is blocked in its handler. Its port still receives and
//     acks frames until its buffer is full.
//   - A paused member ([Network.Pause]) does nothing. Its timers are delayed, and incoming packets
//     wait in a bounded buffer.
//   - A killed member ([Network.Kill]) has crashed. [Network.Join] restarts it with the next
//     incarnation.
//
// A link is up while both directions work. A silent failure is detected after Config.LinkTimeout,
// without simulating keepalive packets. Rows are sent even while the link is down.
package sim
