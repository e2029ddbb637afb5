package fabrictest

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Factory creates clusters of connected ports of the implementation under test.
type Factory struct {
	// Name identifies the implementation in failure messages.
	Name string
	// New creates a port with incarnation 1 for each member and connects every pair. Handlers may
	// be called before New returns. Cluster.Close or tb.Cleanup must release everything that New
	// creates.
	New func(
		tb testing.TB, members []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt Options,
	) *Cluster
	// Slack is added to TicketTimeout when the suite waits in real time for frames to be reported
	// as acked or lost. The default is 5s, or 2m with TolerateStalls.
	Slack time.Duration
	// Timeout limits the wait for events that have no deadline in the contract, such as a link
	// coming up or a row arriving. The default is 15s, or 2m with TolerateStalls.
	Timeout time.Duration

	// TolerateStalls makes the result independent of the machine's speed. The ports get long
	// timeouts, except in the cases that wait for a timeout to expire. Those cases accept that a
	// healthy peer times out too.
	TolerateStalls bool
	// Synctest runs each case in a [testing/synctest] bubble. The ports must neither use sockets nor
	// busy-poll. A caller of [Violations] or [MixedLoadViolations] must create the bubble itself.
	Synctest bool

	faultless bool // set by MixedLoadViolations
}

// Options holds the limits that a test case requires. A port may use lower limits, but not higher
// ones.
type Options struct {
	// TicketTimeout is how long a frame may wait for its ack. The port's Capabilities should report
	// this value.
	TicketTimeout time.Duration
	// IdleTimeout is how long a peer may be silent before its link is reported as down. A port that
	// detects a dead peer by other means ignores it.
	IdleTimeout time.Duration
	// QueueBytes limits, per peer and lane, both the frames that were sent but not yet acked or
	// lost and the frames that were received but not delivered. Every frame counts as at least 16
	// bytes, even if it is empty.
	QueueBytes int
	// MaxFrame is the maximum size of a frame's body plus its prefix, in bytes.
	MaxFrame int
	// RowInterval is the maximum delay before a published row is sent to the members for which
	// Publish did not request immediate delivery.
	RowInterval time.Duration
}

// Cluster gives the suite access to a set of connected ports and lets it inject faults.
type Cluster struct {
	// Port returns the current port of a member. The port must also implement
	// [fabric.StatsReporter].
	Port func(fabric.MemberID) fabric.Port

	// Kill stops a member's port as if its process had crashed. The peers are not notified, and the
	// member's handler is not called after Kill returns.
	Kill func(fabric.MemberID)

	// Restart starts a killed or closed member at the same address, with the next incarnation and
	// the given handler. Afterward, Port returns the new port.
	Restart func(fabric.MemberID, fabric.Handler)

	// Cut silently blocks all traffic from one member to another, including acks. Restore reverses
	// a Cut.
	Cut     func(from, to fabric.MemberID)
	Restore func(from, to fabric.MemberID)

	// Stall stops a member's port from calling Deliver, Gap and Row, as if the handler were blocked
	// in Deliver. Unstall reverses a Stall. Leave both nil for ports that run in real time, and the
	// suite blocks in Deliver instead.
	Stall   func(fabric.MemberID)
	Unstall func(fabric.MemberID)

	// Arrived reports whether the frames that one member has sent to another in the control and
	// append lanes have left the network, although the receiver is blocked in Deliver. Set it if
	// those frames can overtake a backlog only at the receiver. If it is nil, the suite allows them
	// a fixed time.
	Arrived func(from, to fabric.MemberID) bool

	// Sessions is required by RunChurn, but not by Run.
	Sessions Sessions

	// Advance moves virtual time forward. It is nil for ports that run in real time.
	Advance func(time.Duration)

	// Close closes all running ports and releases the resources that New created.
	Close func()
}
