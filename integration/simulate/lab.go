package simulate

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// MinWriteSize is the smallest value of Lab.Size.
	MinWriteSize = commandLen

	// lateRetransmit is longer than every timeout, which disables retransmission.
	lateRetransmit = time.Hour
	// firstCampaign is late enough for all members to have connected.
	firstCampaign = 50 * time.Millisecond
	// checkInterval is the time between two runs of the periodic checks.
	checkInterval = 100 * time.Millisecond
	// maxLeaderWait bounds how long the warm-up is extended while the cluster has no leader.
	maxLeaderWait = time.Minute
)

// Lab configures one trial of an experiment: a timeline of faults, with an explicit network model and
// raft settings. The members run the same code as in Run, with the timers of etcd-dv.
type Lab struct {
	// Link is the network model. Loss is a packet loss probability that is added to the model's own.
	Link sim.Model
	Loss float64
	// Distances replaces the model's delay on the links between sites.
	Distances timeline.Distances
	// Heartbeat is raft's tick interval. Election is its election timeout and must be a multiple of
	// Heartbeat.
	Heartbeat time.Duration
	Election  time.Duration
	// SuspectAfter is the value of --dv-suspect-after, or 0 for its default.
	SuspectAfter time.Duration
	PreVote      bool
	CheckQuorum  bool
	// RowAcks publishes raft's acknowledgements in each member's row instead of sending them as
	// messages. Retransmit enables retransmission of lost packets.
	RowAcks    bool
	Retransmit bool

	// Timeline may use the faults that LabFaults returns.
	Timeline timeline.Timeline
	// FirstLeader, if not empty, names the member that leads when the timeline starts. It counts as chosen by
	// the operator, so placement does not replace it for ten minutes.
	FirstLeader string
	// Priorities is empty, or holds the leader priority of each member.
	Priorities []int
	// Skew is the number of entries by which a minority of followers lags when the timeline starts.
	Skew int
	// WarmUp is the time before the timeline starts. It is extended until there is a leader.
	WarmUp time.Duration
	// Rate is the number of writes per second, and Size the size of each write in bytes.
	Rate int
	Size int

	// KeepLog fills LabResult.Log. It does not change the trial.
	KeepLog bool
}

// A LabResult holds the measurements of one RunLab call, counted from the start of the timeline.
type LabResult struct {
	Elections int // elections that produced a leader
	// Rounds is the highest number of terms in one election in which vote requests were delivered.
	// DeliveredCampaigns counts each candidate whose requests were delivered in those terms, and Campaigns
	// also those whose requests were not. All include an election that is unfinished at the end of the
	// simulation.
	Rounds             int
	DeliveredCampaigns int
	Campaigns          int
	SplitVotes         int // rounds that did not produce a leader
	GaveUp             int // elections, finished or not, that an arbiter left to raft's timers
	Terms              uint64
	// TimeToLeader is the time from the first fault, or from the start if the timeline is empty, to the
	// next leader. It is -1 if there was none.
	TimeToLeader time.Duration

	// Latencies describes the writes of the workload.
	Latencies timeline.Latencies
	// Orderable counts the appends, vote requests and leadership transfers that the members have received.
	// Ordered counts those that ordered delivery has carried.
	Orderable int
	Ordered   int

	Outages  timeline.Outages
	Acked    int    // writes of the workload
	Probes   int    // acknowledged writes that measured outages
	Messages int    // messages sent by raft
	Bytes    uint64 // network bytes of frames, rows and acknowledgements

	// Faults holds the records of the injections. Those that last until the end count as healed then.
	Faults []timeline.Record
	// HasLeader reports whether there is a leader at the end of the simulation.
	HasLeader bool
	Failures  []Failure
	Hash      uint64
	// Log holds the events of the warm-up and the timeline, if Lab.KeepLog or Config.Trace is set.
	Log []LabEvent
}

// Validate returns an error that lists all invalid fields of l.
func (l *Lab) Validate() error {
	errs := []error{CheckSupported(l.Timeline)}
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("simulate: "+format, args...))
		}
	}

	wholeTicks := l.Heartbeat > 0 && l.Election%l.Heartbeat == 0
	check(wholeTicks && l.Election > l.Heartbeat,
		"Election is %v, want a multiple of Heartbeat %v", l.Election, l.Heartbeat)
	check(l.Loss >= 0 && l.Loss < 1, "Loss is %v, want 0 to 1", l.Loss)
	check(l.Skew >= 0, "Skew is %d, want 0 or more", l.Skew)
	check(l.WarmUp >= 0, "WarmUp is %v, want 0 or more", l.WarmUp)
	check(l.Rate > 0, "Rate is %d, want 1 or more", l.Rate)
	check(l.Size >= MinWriteSize, "Size is %d, want %d or more", l.Size, MinWriteSize)
	return errors.Join(errs...)
}

// RunLab simulates a cluster under the timeline of lab, which lasts for cfg.Duration, and measures its
// effect. It also uses the fields Seed, Members, Options and Trace of cfg. As
// in the transport, features are disabled in clusters that exceed their size limits, and the arbiter is
// disabled if raft's election timeout is too short for it.
func RunLab(cfg Config, lab Lab) (*LabResult, error) {
	cfg.lab = &lab
	cfg.MinFaults = -1
	cfg = cfg.withDefaults()
	err := errors.Join(
		lab.Validate(),
		lab.Timeline.Validate(cfg.Members, cfg.Duration),
		lab.Distances.Validate(cfg.Members),
		timeline.CheckFirstLeader(lab.FirstLeader, cfg.Members),
		CheckPriorities(lab.Priorities, cfg.Members),
	)
	if err != nil {
		return nil, err
	}

	if len(lab.Priorities) > 0 {
		cfg.priority = func(rank int) int { return lab.Priorities[rank] }
	}
	if cfg.Members > election.MaxMembers || lab.Election < engine.MinElectionTimeout {
		cfg.Elections = election.Off
	}
	if cfg.Members > viewchange.MaxMembers {
		cfg.Relays = false
		cfg.Ordered = false
	}

	if lab.KeepLog || cfg.Trace != nil {
		cfg.log = &labLog{}
	}

	timeouts := &zerosFirst{over: !cfg.alignsTimers(), then: stream(cfg.Seed, streamRaft)}
	defer seedEntropy(rand.New(timeouts))()
	c, err := newCluster(cfg)
	if err != nil {
		return nil, err
	}

	t := &labTrial{Lab: lab, c: c, rng: stream(cfg.Seed, streamFault), timeouts: timeouts}
	t.result.TimeToLeader = -1
	t.load.t = t
	c.trial = t
	c.guarded(t.run)

	c.finish()
	t.result.Hash = c.report.Hash
	t.result.Log = cfg.log.since(t.start)
	t.result.Failures = c.report.Failures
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

func (c *Config) preVote() bool      { return c.lab == nil || c.lab.PreVote }
func (c *Config) checkQuorum() bool  { return c.lab == nil || c.lab.CheckQuorum }
func (c *Config) alignsTimers() bool { return c.lab != nil && c.lab.Timeline.Has(timeline.AlignTimers) }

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
	c        *cluster
	rng      *rand.Rand
	timeouts *zerosFirst
	result   LabResult
	load     labLoad

	// These fields are set when the timeline starts.
	start     time.Duration
	faults    *labFaults
	elections labElections

	deadBytes uint64 // sent by processes that have ended
}

func (t *labTrial) started() bool { return t.faults != nil }

// now returns the time since the start of the timeline.
func (t *labTrial) now() time.Duration { return t.c.net.Now() - t.start }

func (t *labTrial) run() {
	c := t.c
	leader := t.warmUp()
	if leader == nil {
		problem := "no leader committed an entry"
		if t.FirstLeader != "" {
			problem = t.FirstLeader + " did not become the first leader"
		}
		c.fail("warm-up", "%s within %v: "+
			"raise the election timeout, or lower the round-trip time or the loss", problem, maxLeaderWait)
		return
	}
	if h := c.cfg.hooks.beforeFault; h != nil {
		h(c)
	}

	term := t.highestTerm()
	messages := c.report.Messages
	bytes := t.bytesSent()

	// A false alarm during the warm-up must not hide the election that replaces the same leader.
	gaveUp := c.report.GaveUp
	delete(c.checks.givenUp.counted, leader.node.term)

	c.trace("the timeline starts")
	t.start = c.net.Now()
	t.elections = newLabElections(&t.result, leader.node.term)
	t.load.measure(leader)
	t.faults = newLabFaults(t, leader)
	t.faults.advance()
	t.advance(c.cfg.Duration)

	r := &t.result
	t.elections.close(false)
	r.Outages = t.load.meter.Outages(t.now())
	r.Latencies = t.load.latency.Latencies(t.now())
	r.Terms = max(t.highestTerm(), term) - term
	r.GaveUp = c.report.GaveUp - gaveUp
	r.Messages = c.report.Messages - messages
	r.Bytes = t.bytesSent() - bytes
	r.Faults = t.faults.records()
	r.HasLeader = c.leader() != nil
}

// warmUp runs the cluster under load until the timeline can start. It returns the leader, or nil.
func (t *labTrial) warmUp() *member {
	c := t.c

	// A trial measures the rounds of elections, and only Run checks their bound.
	c.checks.elections.violate("experiment")

	// The first election is not measured, so one member campaigns early to save time.
	random := c.members[t.rng.IntN(len(c.members))]
	n := cmp.Or(t.firstLeader(), random).node
	c.net.After(firstCampaign+max(2*c.base.Delay, t.Distances.Longest()), func() {
		_ = n.rn.Campaign()
		n.settle()
	})

	t.load.writeLater()
	t.advance(t.WarmUp * 3 / 4)
	if t.awaitLeader() == nil {
		return nil
	}

	lagging := t.isolateLaggards()
	t.advance(t.WarmUp / 4)
	lagging.set(nil)

	// The first leader counts as the operator's choice even if it has needed no transfer.
	leader := t.awaitLeader()
	if leader != nil && t.FirstLeader != "" {
		leader.node.requestTransfer(leader, true)
	}
	return leader
}

// firstLeader returns the member that must lead when the timeline starts, or nil if any may.
func (t *labTrial) firstLeader() *member {
	for _, m := range t.c.members {
		if timeline.MemberName(m.rank) == t.FirstLeader {
			return m
		}
	}
	return nil
}

// awaitLeader returns the leader as soon as there is one that has committed an entry, or else nil. If the
// trial has a first leader, any other is asked to hand over to it.
func (t *labTrial) awaitLeader() *member {
	wanted := t.firstLeader()
	for range maxLeaderWait / checkInterval {
		switch m := t.c.leader(); {
		case m == nil:
		case wanted != nil && m != wanted:
			m.node.requestTransfer(wanted, true)
		default:
			term, _ := m.node.log.Term(m.node.applied)
			if term == m.node.term {
				return m
			}
		}
		t.advance(checkInterval)
	}
	return nil
}

// isolateLaggards cuts a minority of followers off and writes Skew entries. There must be a leader.
func (t *labTrial) isolateLaggards() *cuts {
	k := &cuts{c: t.c}
	if t.Skew == 0 {
		return k
	}

	in := injection{c: t.c, rng: t.rng}
	members := in.shuffled()
	current := len(members) - (len(members)-1)/2
	k.set(between(members, func(a, b int) bool { return a < current && b < current }))
	for range t.Skew {
		t.load.write(members[0], false)
	}
	return k
}

// advance runs the simulation for the given time or until the first failure, with periodic checks.
func (t *labTrial) advance(d time.Duration) {
	for ; d > 0 && len(t.c.report.Failures) == 0; d -= checkInterval {
		t.c.net.Advance(min(checkInterval, d))
		t.c.checks.look()
	}
}

func (t *labTrial) highestTerm() (term uint64) {
	for _, m := range t.c.members {
		term = max(term, m.node.term)
	}
	return term
}

// bytesSent returns the bytes that all processes have sent.
func (t *labTrial) bytesSent() uint64 {
	bytes := t.deadBytes
	for _, m := range t.c.members {
		if !m.dead {
			bytes += m.node.sim.WireBytes()
		}
	}
	return bytes
}

// A labAlarm calls a function at the changing deadline of a state machine of package timeline.
type labAlarm struct {
	t    *labTrial
	wake func()
	at   time.Duration // timeline.Never if the alarm is not set
}

func (t *labTrial) newAlarm(wake func()) *labAlarm {
	return &labAlarm{t: t, wake: wake, at: timeline.Never}
}

// set arranges for a call at the deadline or earlier, unless the timeline has ended by then.
func (a *labAlarm) set(deadline time.Duration) {
	if deadline >= min(a.at, a.t.c.cfg.Duration) {
		return
	}

	a.at = deadline
	a.t.c.net.At(a.t.start+deadline, func() {
		if a.at == deadline {
			a.at = timeline.Never
			a.wake()
		}
	})
}
