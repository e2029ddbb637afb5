package simulate

import (
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// These raft settings match etcd 3.7: see bootstrap.go in etcdserver, and the defaults of
// --heartbeat-interval and --election-timeout.
const (
	raftTick        = 100 * time.Millisecond
	electionTicks   = 10
	heartbeatTicks  = 1
	maxInflightMsgs = 512
	maxSizePerMsg   = 1 << 20
)

const (
	// maxMembers is the maximum initial cluster size. More members may join during a run.
	maxMembers = 31
	// maxLabMembers is the maximum cluster size for RunLab, where membership is fixed.
	maxLabMembers = 101
	// maxSimulated limits a run that does not reach Config.Proposals.
	maxSimulated    = 10 * time.Minute
	defaultDuration = time.Minute
	// queueBytes is the queue limit of a port. It holds two MsgApps of the maximum size.
	queueBytes = 2 * maxFrame
	maxFrame   = maxSizePerMsg + 64<<10
	// ticketTimeout is how long a sent frame may stay unacknowledged before it is reported as lost,
	// if no other frame of its traffic class makes progress on the link.
	ticketTimeout = 2 * time.Second
)

// Config describes one run. The zero value is seed 0 on three members that run raft unassisted.
type Config struct {
	// Seed determines all randomness: the network, disks, clients, fault schedule and raft's
	// timeouts.
	Seed uint64
	// Members is the initial cluster size. The default is 3.
	Members int
	// Duration is the minimum simulated time. The default is 60 seconds.
	Duration time.Duration
	// Proposals is the minimum number of acknowledged proposals. The run continues until it is
	// reached, for at most ten simulated minutes. The default is 1000.
	Proposals int
	// MinFaults is the minimum number of faults that must take effect. The default is 5, or 0 if
	// Only is set. A negative value disables the check.
	MinFaults int
	// Only restricts the schedule to the faults with these numbers. Nil selects all faults, and an
	// empty slice selects none.
	Only []int
	// Options selects the features of all members. engine.Defaults returns those of etcd-dv.
	Options
	// Mixed makes the first member run without retries, quorum reads and early commit.
	Mixed bool
	// Failovers is the number of additional faults that crash the leader and then candidates in the
	// following election. Half of them occur before any other fault. The default is 0.
	Failovers int
	// Rollbacks is the number of additional faults that restart a member with a rolled-back disk.
	// It requires RollbackDetection. The default is 0.
	Rollbacks int
	// Overloads is the number of additional faults in which clients send more large puts than the links
	// carry. The default is 0.
	Overloads int
	// Trace, if not nil, is called for faults, elections and other notable events. See TraceTo.
	Trace func(at time.Duration, what string)

	lab    *Lab
	log    *labLog
	attack *attackRun
	hooks  hooks
	// library makes all members run as a raftdv.Node does; see library.go.
	library bool
	// priority, if not nil, replaces LeaderPriority for the member with the given index.
	priority func(rank int) int
}

// hooks lets the tests of this package inject bugs. It is the zero value outside tests.
type hooks struct {
	handler        func(c *cluster, id fabric.MemberID, h fabric.Handler) fabric.Handler
	port           func(c *cluster, id fabric.MemberID, p fabric.Port) fabric.Port
	raft           func(*raft.Config)
	member         func(*engine.Config)
	engine         func(n *node, e memberEngine) memberEngine // wraps the engine of each node
	auditor        func(n *node, cfg *audit.Config)
	health         func(*health.Local) // alters the measurements of each node
	persist        func(m *member, w *write)
	apply          func(m *member, index uint64, cmd *command)
	sendBeforeSync func(m *member) bool                  // send responses before the write is durable
	staleReads     func(m *member) bool                  // serve reads from local state without ReadIndex
	release        func(n *node, held []*raftpb.Message) // alters the attempts that a Node passes to raft
	network        func(*sim.Config)
	schedule       func([]Fault) []Fault
	barrier        func(n *node, s fabric.Timestamp) fabric.Timestamp

	// orderEvent alters an ordering event before it is checked, or hides it by returning false.
	orderEvent func(n *node, e *endpoint.Event) bool

	// delay returns the one-way delay between two members in the absence of faults.
	delay func(a, b *member) time.Duration
	// sharedReads makes the members share their reads in every seed, and wraps the queue of each.
	sharedReads func(readQueue) readQueue
	// think replaces the mean time between two calls of a client.
	think time.Duration
	// clients replaces the number of clients.
	clients int

	// direct reports whether a starting member runs without ordered delivery despite Config.Ordered.
	direct      func(m *member) bool
	beforeFault func(c *cluster) // called just before RunLab starts its timeline
	noSynthetic bool             // only raft's messages are sent in the order
	size        int              // entry size in bytes
	mute        map[string]bool  // checks to ignore because they would catch the bug first
}

// Validate returns an error that lists all invalid fields of c.
func (c *Config) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("simulate: "+format, args...))
		}
	}

	most := maxMembers
	if c.lab != nil {
		most = maxLabMembers
	}

	check(c.Members >= 0 && c.Members <= most, "Members is %d, want 0 (default: 3) to %d", c.Members, most)
	check(c.Duration >= 0 && c.Duration <= maxSimulated, "Duration is %v, want 0 (default: 60s) to %v",
		c.Duration, maxSimulated)
	check(c.Failovers >= 0 && c.Failovers <= maxFailovers, "Failovers is %d, want 0 to %d", c.Failovers, maxFailovers)
	check(c.Rollbacks >= 0 && c.Rollbacks <= maxRollbacks, "Rollbacks is %d, want 0 to %d", c.Rollbacks, maxRollbacks)
	check(c.Overloads >= 0 && c.Overloads <= maxOverloads, "Overloads is %d, want 0 to %d", c.Overloads, maxOverloads)
	check(c.RollbackDetection || c.Rollbacks == 0, "Rollbacks requires RollbackDetection")
	check(c.Audit || !c.Strict, "Strict requires Audit")
	check(c.Proposals >= 0, "Proposals is %d, want 0 (default: 1000) or more", c.Proposals)
	for _, i := range c.Only {
		check(i >= 0, "Only holds %d, want a non-negative fault number", i)
	}
	return errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	if c.Members == 0 {
		c.Members = 3
	}
	if c.Duration == 0 {
		c.Duration = defaultDuration
	}
	if c.Proposals == 0 {
		c.Proposals = 1000
	}
	if c.MinFaults == 0 {
		c.MinFaults = 5
		if c.Only != nil {
			c.MinFaults = 0 // A shrunk schedule may have any number of faults.
		}
	}
	return c
}

// network returns the randomized network configuration for the seed.
func (c *cluster) network() sim.Config {
	if l := c.cfg.lab; l != nil {
		cfg := l.network(c.cfg.Seed)
		c.base = cfg.Faults
		return cfg
	}

	delay := time.Duration(20+c.rng.IntN(480)) * time.Microsecond
	cfg := sim.Config{
		Seed:          c.cfg.Seed,
		MaxFrame:      maxFrame,
		QueueBytes:    queueBytes,
		TicketTimeout: ticketTimeout,
		Faults:        sim.Faults{Delay: delay, Jitter: delay / 4},
		Wire:          c.rng.IntN(4) == 0, // A quarter of the seeds pass all traffic through the wire codec.
	}
	c.base = cfg.Faults

	if c.cfg.hooks.network != nil {
		c.cfg.hooks.network(&cfg)
	}
	return cfg
}

// TraceTo returns a function for Config.Trace that writes each event to w as one line, starting
// with the simulated time.
func TraceTo(w io.Writer) func(at time.Duration, what string) {
	return func(at time.Duration, what string) { fmt.Fprintf(w, "%14v  %s\n", at, what) }
}
