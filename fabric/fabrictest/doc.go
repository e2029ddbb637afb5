// Package fabrictest is a conformance suite for implementations of [fabric.Port]. An implementation
// must pass [Run] with the race detector enabled.
//
// The suite supports ports that run in real time and ports that run in virtual time. If a [Cluster]
// sets Advance, the suite drives it from a single goroutine by calling Advance. Otherwise the suite
// waits for conditions with deadlines.
//
// A few checks assume that the ports get CPU time when they need it. To test a port reliably on a
// busy machine, run the suite twice: on real sockets with [Factory.TolerateStalls], which relaxes
// those checks, and over an in-memory network with [Factory.Synctest], where the assumption holds.
//
// Each case quotes the part of the contract that it checks. Failure messages start with one of
// these identifiers from the documentation of package fabric:
//
//   - F1: For each sender, receiver and lane, frames are delivered in order and at most once, and
//     every missing frame is reported in a gap.
//   - F2: Every ticket resolves exactly once, as acked or lost, within a bounded time. An acked
//     frame is in the receiver's memory.
//   - F3: Queues and memory are bounded by the configuration, and Send never blocks.
//   - P4 to P9: the remaining guarantees of a port.
//   - D1 to D4: the rules for callers, which a port may rely on and must allow for.
//
// The suite's handlers check every rule on every call, so a case can detect violations that it was
// not written for. [Violations] returns the failures instead of failing the test, which lets tests
// verify that the suite detects planted bugs.
//
// [RunChurn] runs randomized scenarios that replace sessions while handlers are slow.
// [MixedLoadViolations] checks that a port's settings do not affect what it delivers.
package fabrictest
