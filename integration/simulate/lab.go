package simulate

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
)

// Lab configures one simulation of an experiment: a single fault, with an explicit network model
// and raft settings. The members run the same code as in Run.
type Lab struct {
	// Link is the network model. Loss is a packet loss probability that is added to the model's
	// own.
	Link sim.Model
	Loss float64
	// Heartbeat is raft's tick interval. Election is its election timeout and must be a multiple of
	// Heartbeat.
	Heartbeat, Election  time.Duration
	PreVote, CheckQuorum bool
	// RowAcks publishes raft's acknowledgements in each member's row instead of
	// sending them as messages. Retransmit enables retransmission of lost packets.
	RowAcks, Retransmit bool
	// Fault is one of LabFaults. Crashes limits the number of crashed members for faults that crash
	// several.
	Fault   string
	Crashes int
	// Skew is the number of entries by which a minority of followers lags when the fault is
	// injected.
	Skew int
	// WarmUp is the time before the fault is injected.
	WarmUp time.Duration
	// Rate is the number of writes per second, and Size the size of each write in bytes.
	Rate, Size int
}

// A LabResult holds the measurements of one RunLab call, counted from the injection of the fault.
type LabResult struct {
	Elections int // elections that produced a leader
	// Rounds is the highest number of campaigns in one election whose vote requests were delivered.
	// Campaigns also counts campaigns whose requests were not delivered. Both include an election
	// that is unfinished at the end of the simulation.
	Rounds, Campaigns int
	SplitVotes        int // rounds that did not produce a leader
	Terms             uint64
	TimeToLeader      time.Duration // -1 if there was no election
	Unavailable       time.Duration // longest time without an acknowledged write
	Acked             int
	Messages          int    // messages sent by raft
	Bytes             uint64 // network bytes of frames, rows and acknowledgements
	// HasLeader reports whether there is a leader at the end of the simulation.
	HasLeader bool
	Failures  []Failure
	Hash      uint64
}

// lateRetransmit is longer than every timeout, which disables retransmission.
const lateRetransmit = time.Hour

// Validate returns an error that lists all invalid fields of l.
func (l *Lab) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("simulate: "+format, args...))
		}
	}
	_, known := labFaults[l.Fault]
	check(known, "fault %q is unknown", l.Fault)
	check(l.Heartbeat > 0 && l.Election >= 2*l.Heartbeat && l.Election%l.Heartbeat == 0, "Election is %v, want a multiple of Heartbeat %v", l.Election, l.Heartbeat)
	check(l.Loss >= 0 && l.Loss < 1, "Loss is %v, want 0 to 1", l.Loss)
	check(l.Crashes >= 0 && l.Skew >= 0 && l.WarmUp >= 0 && l.Rate > 0 && l.Size >= commandLen, "Crashes, Skew or WarmUp is negative, Rate is not positive, or Size is below %d", commandLen)
	return errors.Join(errs...)
}

// RunLab simulates a cluster with the single fault that lab describes and measures its effect. It
// uses the fields Seed, Members, Elections, Relays, Ordered and Trace of cfg, and measures
// cfg.Duration from the injection of the fault. As in the transport, coordinated elections, relays
// and ordered delivery are disabled in clusters that exceed their size limits.
func RunLab(cfg Config, lab Lab) (*LabResult, error) {
	if err := lab.Validate(); err != nil {
		return nil, err
	}
	timeouts := &zerosFirst{over: lab.Fault != sameTimeouts, then: stream(cfg.Seed, streamRaft)}
	defer seedEntropy(rand.New(timeouts))()
	cfg.lab, cfg.MinFaults = &lab, -1
	if cfg.Members > election.MaxMembers { // fall back to raft's elections, as the transport does
		cfg.Elections = election.Off
	}
	if cfg.Members > barrier.MaxMembers {
		cfg.Relays, cfg.Ordered = false, false
	}
	c, err := newCluster(cfg)
	if err != nil {
		return nil, err
	}
	t := &labTrial{Lab: lab, timeouts: timeouts, c: c, rng: stream(cfg.Seed, streamFault), asked: map[ballot]bool{}, begun: map[ballot]bool{}, doomed: map[*node]bool{}}
	c.trial = t
	c.guarded(t.run)
	return &t.result, nil
}

// heartbeat returns raft's tick interval.
func (c *Config) heartbeat() time.Duration {
	if c.lab != nil {
		return c.lab.Heartbeat
	}
	return raftTick
}

func (c *Config) ticks() int {
	if c.lab != nil {
		return int(c.lab.Election / c.lab.Heartbeat)
	}
	return electionTicks
}

func (c *Config) preVote() bool     { return c.lab == nil || c.lab.PreVote }
func (c *Config) checkQuorum() bool { return c.lab == nil || c.lab.CheckQuorum }

// network returns the configuration of the simulated network for the experiment.
func (l *Lab) network(seed uint64) sim.Config {
	cfg := sim.Config{Seed: seed, MaxFrame: maxFrame, QueueBytes: queueBytes, TicketTimeout: ticketTimeout}
	l.Link.Apply(&cfg)
	cfg.Faults.Loss += l.Loss
	if !l.Retransmit {
		cfg.RetransmitAfter = lateRetransmit
	}
	return cfg
}

// A labTrial is the state of one RunLab call.
type labTrial struct {
	Lab
	c      *cluster
	rng    *rand.Rand
	result LabResult

	injected bool
	at       time.Duration // time at which the fault was injected
	number   uint64        // number of the newest write
	acked    time.Duration // time of the last acknowledgement
	term     uint64        // the highest term when the fault was injected, or the term of the latest leader elected since
	first    uint64        // highest term at injection
	asked    map[ballot]bool
	begun    map[ballot]bool
	before   struct{ messages int } // counters at injection
	bytes    uint64                 // bytes sent by processes that have crashed, minus the bytes sent before the fault
	victims  int                    // number of members that may still crash
	timeouts *zerosFirst
	doomed   map[*node]bool // nodes that are about to crash
	phase    labPhase       // election phase that triggers a crash
}

func (t *labTrial) run() {
	c := t.c
	t.begin()
	t.load()
	lag := t.lag()
	t.advance(t.WarmUp)
	lag()
	t.inject()
	t.advance(t.at + c.cfg.Duration)
	t.finish()
}

// begin makes one member campaign early to save time, because the first election is not measured.
func (t *labTrial) begin() {
	n := t.c.members[t.rng.IntN(len(t.c.members))].node
	t.c.net.After(firstCampaign, func() {
		_ = n.rawNode().Campaign()
		n.settle()
	})
}

// firstCampaign is late enough for all members to have connected.
const firstCampaign = 50 * time.Millisecond

// advance runs the simulation until end or the first failure, with periodic checks.
func (t *labTrial) advance(end time.Duration) {
	const look = 100 * time.Millisecond
	for now := t.c.net.Now(); now < end && len(t.c.report.Failures) == 0; now = t.c.net.Now() {
		t.c.net.Advance(min(look, end-now))
		t.c.checks.look()
	}
}

// load starts writes at random times on random members. The load is open-loop, so the number of
// writes in flight is unlimited.
func (t *labTrial) load() {
	mean := float64(time.Second) / float64(t.Rate)
	t.c.net.After(time.Duration(t.rng.ExpFloat64()*mean), func() {
		m := t.c.members[t.rng.IntN(len(t.c.members))]
		if !m.dead && m.paused == 0 {
			t.write(m)
		}
		t.load()
	})
}

func (t *labTrial) write(m *member) {
	t.number++
	call := &call{cs: t.c.clients, number: t.number, key: uint8(t.rng.IntN(keys)), put: true, begun: t.c.clients.tick(), at: t.c.net.Now()}
	t.c.clients.calls = append(t.c.clients.calls, call)
	if !m.node.propose(call, (&command{call.number, call.key}).encode(t.Size)) {
		call.over, call.rejected = true, true
	}
}

// answered records an acknowledged write.
func (t *labTrial) answered() {
	now := t.c.net.Now()
	if t.injected {
		t.result.Acked++
		t.result.Unavailable = max(t.result.Unavailable, now-t.acked)
	}
	t.acked = now
}

// lag isolates a minority of followers shortly before the fault and writes Skew entries. It returns
// a function that restores the links.
func (t *labTrial) lag() (mend func()) {
	k := &cuts{c: t.c}
	if t.Skew == 0 {
		return func() {}
	}
	t.c.net.At(t.WarmUp*3/4, func() {
		s := &injection{c: t.c, rng: t.rng}
		ms := s.shuffled()
		leader := t.c.leader()
		if leader == nil {
			return
		}
		late := len(ms) - (len(ms)-1)/2
		k.set(between(ms, func(a, b int) bool { return a < late && b < late }))
		for range t.Skew {
			t.write(leader)
		}
	})
	return func() { k.set(nil) }
}

func (t *labTrial) inject() {
	c := t.c
	t.injected, t.at, t.acked, t.timeouts.over = true, c.net.Now(), c.net.Now(), true
	for _, m := range c.members {
		t.term = max(t.term, m.node.term)
	}
	t.first = t.term
	t.before.messages = c.report.Messages
	t.bytes -= t.sent()
	t.result.TimeToLeader = -1
	if h := c.cfg.hooks.beforeFault; h != nil {
		h(c)
	}
	f := labFaults[t.Fault]
	t.victims = max(t.Crashes-1, 0)
	c.trace("%s", t.Fault)
	c.checks.elections.violate(t.Fault) // only Run checks the bound on election rounds
	f(&injection{Fault{Kind: t.Fault, At: t.at, For: c.cfg.Duration}, c, t.rng}, t)
}

// sent returns the bytes sent by the current incarnations of all live members.
func (t *labTrial) sent() (n uint64) {
	for _, m := range t.c.members {
		if m.dead {
			continue
		}
		n += m.node.sim.WireBytes()
	}
	return n
}

// killed records the bytes that a crashing member has sent.
func (t *labTrial) killed(m *member) {
	t.bytes += m.node.sim.WireBytes()
}

// emitted records that raft produced a message.
func (t *labTrial) emitted(n *node, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgPreVote:
		t.reached(n, phaseSuspicion)
	case raftpb.MsgVote:
		if at := (ballot{m.GetFrom(), m.GetTerm()}); t.injected && at.term > t.term && !t.begun[at] {
			t.begun[at] = true
		}
		t.reached(n, phaseCampaign)
	}
}

// stepped records that a message is passed to raft.
func (t *labTrial) stepped(m *raftpb.Message) {
	if at := (ballot{m.GetFrom(), m.GetTerm()}); t.injected && m.GetType() == raftpb.MsgVote && at.term > t.term {
		t.asked[at] = true
	}
}

// elected records that n became the leader.
func (t *labTrial) elected(n *node) {
	if t.injected && n.term > t.term {
		t.closeElection(true)
		t.term = n.term
		t.result.Elections++
		if t.result.TimeToLeader < 0 {
			t.result.TimeToLeader = t.c.net.Now() - t.at
		}
	}
	t.reached(n, phaseVictory)
}

// closeElection adds the current election to the result.
func (t *labTrial) closeElection(led bool) {
	r := &t.result
	rounds := len(t.asked)
	r.Rounds, r.Campaigns = max(r.Rounds, rounds), max(r.Campaigns, len(t.begun))
	if led {
		rounds--
	}
	r.SplitVotes += max(rounds, 0)
	clear(t.asked)
	clear(t.begun)
}

func (t *labTrial) finish() {
	c, r := t.c, &t.result
	t.closeElection(false)
	r.Unavailable = max(r.Unavailable, c.net.Now()-t.acked)
	last := t.first
	for _, m := range c.members {
		last = max(last, m.node.term)
	}
	r.Terms = last - t.first
	r.Messages = c.report.Messages - t.before.messages
	r.Bytes = t.bytes + t.sent()
	r.HasLeader = c.leader() != nil
	c.finish()
	r.Hash, r.Failures = c.report.Hash, c.report.Failures
}
