package simulate

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/audit"
)

// A cluster is the state of one run.
type cluster struct {
	cfg      Config
	net      *sim.Network
	base     sim.Faults // behavior of all links in the absence of faults
	wideArea bool       // whether links have wide-area delays; see baseOf
	members  []*member  // in order of first start; IDs are 1, 2, 3, ...
	rng      *rand.Rand
	diskRNG  *rand.Rand

	hash    uint64 // digest of all applied entries
	streams uint64 // number of frames sent directly
	// relayed is the number of frames sent through relays, plus 1<<63 so that their IDs differ from
	// those of direct frames.
	relayed    uint64
	linkFaults []*linkFault
	cut        map[[2]*member]int        // number of active cuts for each directed link
	links      map[[2]*member]sim.Faults // behavior of each directed link that departs from base
	failover   *failover                 // most recent failover
	trial      *labTrial                 // state of the experiment; nil unless started by RunLab
	ongoing    map[string]int            // number of active faults of each kind
	// faultsPausedUntil suppresses new faults so that a restarted member can query its peers.
	faultsPausedUntil time.Duration
	kernelRNG         *rand.Rand
	sampleRNG         *rand.Rand
	lateRNG           *rand.Rand
	clients           *clients
	report            Report
	lostAt            time.Duration // when the leader crashed or was paused; -1 if it was not
	checks            checks
}

// A member is the state of a cluster member that outlives restarts.
type member struct {
	c      *cluster
	id     fabric.MemberID
	rank   int // index in cluster.members
	disk   disk
	node   *node             // the member's most recently started process
	others []fabric.MemberID // buffer for cluster.others
	skew   float64           // relative rate error of the clock
	// clockAt is the member's clock reading at simulated time clockFrom, when skew last changed.
	clockAt, clockFrom time.Duration
	upClock            time.Duration // the member's clock reading at its last start or resume
	joining            bool          // whether an operator is still adding the member
	removed            bool          // whether the member was permanently removed
	died               time.Duration // time of the last crash
	up                 time.Duration // time of the last start or resume
	dead               bool
	// paused is the number of active faults that pause the member.
	paused   int
	copies   []disk    // earlier states of the disk; see faults_disk.go
	lost     []disk    // state of the disk before each time it was rolled back
	rollback *rollback // nil if the disk was never rolled back

	// keys holds the public signing keys that the member has created, and leaderKeys the keys of its peers
	// that it has saved.
	keys       [][32]byte
	leaderKeys []*audit.Key
}

// firstIndex and firstTerm are the position of the empty log that all members start with.
const (
	firstIndex = 1
	firstTerm  = 1
)

func newCluster(cfg Config) (*cluster, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	c := &cluster{
		cfg:       cfg.withDefaults(),
		lostAt:    -1,
		relayed:   1 << 63,
		cut:       map[[2]*member]int{},
		links:     map[[2]*member]sim.Faults{},
		sampleRNG: stream(cfg.Seed, streamSamples),
		lateRNG:   stream(cfg.Seed, streamLate),
		ongoing:   map[string]int{},
		kernelRNG: stream(cfg.Seed, streamKernels),
		rng:       stream(cfg.Seed, streamCluster),
		diskRNG:   stream(cfg.Seed, streamDisk),
	}
	c.report = newReport(&c.cfg)

	var err error
	c.net, err = sim.New(c.network())
	if err != nil {
		return nil, err
	}
	c.checks.init(c)

	voters := &raftpb.ConfState{}
	for i := range c.cfg.Members {
		voters.Voters = append(voters.Voters, uint64(i+1))
	}
	for range voters.Voters {
		m := c.addMember()
		m.disk.snapshot = &raftpb.Snapshot{
			Data: new(state).encode(),
			Metadata: &raftpb.SnapshotMetadata{
				ConfState: voters,
				Index:     new(uint64(firstIndex)),
				Term:      new(uint64(firstTerm)),
			},
		}
		m.disk.hard = &raftpb.HardState{Term: new(uint64(firstTerm)), Commit: new(uint64(firstIndex))}
	}

	if err := c.linkSites(); err != nil {
		return nil, err
	}
	for _, m := range c.members {
		m.start()
	}

	c.wideArea = cfg.lab == nil && cfg.hasFastFollowers() && cfg.Seed%4 == 0
	if c.wideArea || cfg.hooks.delay != nil {
		c.relink()
	}

	c.clients = newClients(c)
	return c, nil
}

// addMember creates the next member with an empty disk. It does not start the member.
func (c *cluster) addMember() *member {
	m := &member{c: c, id: fabric.MemberID(len(c.members) + 1), rank: len(c.members), dead: true}
	m.disk.latency = time.Duration(200+c.rng.IntN(2000)) * time.Microsecond
	c.members = append(c.members, m)
	return m
}

// member returns the member with the given ID, or nil.
func (c *cluster) member(id fabric.MemberID) *member {
	if id == 0 || id > fabric.MemberID(len(c.members)) {
		return nil
	}
	return c.members[id-1]
}

// size returns the number of members that have not been removed, including dead ones.
func (c *cluster) size() (n int) {
	for _, m := range c.members {
		if !m.removed {
			n++
		}
	}
	return n
}

// others returns the IDs of all members except m and removed members. The result is valid until the
// next call for m.
func (c *cluster) others(m *member) []fabric.MemberID {
	m.others = m.others[:0]
	for _, o := range c.members {
		if o != m && !o.removed {
			m.others = append(m.others, o.id)
		}
	}
	return m.others
}

// leader returns the live leader with the highest term, or nil.
func (c *cluster) leader() (leader *member) {
	term := uint64(0)
	for _, m := range c.members {
		if n := m.node; !m.dead && n.leads && n.term > term {
			leader = m
			term = n.term
		}
	}
	return leader
}

// mix adds x to the hash of the run.
func (c *cluster) mix(x uint64) {
	c.hash = bits.RotateLeft64((c.hash^x)*0x9fb2_1c65_1e98_df25, 29) + 0x1656_67b1_9e37_79f9
}

func (c *cluster) trace(format string, args ...any) {
	if c.cfg.Trace != nil {
		c.cfg.Trace(c.net.Now(), fmt.Sprintf(format, args...))
	}
}

// running reports whether the member is neither dead nor paused.
func (m *member) running() bool { return !m.dead && m.paused == 0 }

// isRunningVoter reports whether the member is running and has a vote in conf.
func (m *member) isRunningVoter(conf *raftpb.ConfState) bool {
	return !m.removed && m.running() && isVoter(conf, uint64(m.id))
}

// start starts or restarts the member.
func (m *member) start() {
	n, err := newNode(m)
	if err != nil {
		m.c.fail("raft", "start member %s: %v", m.id, err)
		return
	}

	m.node = n
	m.dead = false
	m.markRunning()
	m.c.checks.elections.checkMajority()

	if m.paused > 0 {
		m.c.net.Pause(m.id)
	}
	n.begin()
}

// markRunning records that the member was started or resumed.
func (m *member) markRunning() {
	m.up = m.c.net.Now()
	m.upClock = m.clock()
}

// kill crashes either the member's process or its machine.
func (m *member) kill() { m.stop(m.c.kernelRNG.IntN(2) == 0) }

// stop crashes the member. If the kernel survives, it closes the member's connections.
func (m *member) stop(kernelSurvives bool) {
	m.c.leaderless(m)
	m.c.net.Kill(m.id)
	m.dead = true
	m.died = m.c.net.Now()
	m.c.checks.elections.checkMajority()
	m.node.leads = false

	if kernelSurvives {
		m.notifyClosed()
	}
	m.crash()
}

// A run ends with a fault-free period (calm) in which the cluster must serve requests, followed by
// a period without clients (settle) in which every sent frame must be reported as acknowledged or
// lost.
const (
	calm   = 10 * time.Second
	settle = ticketTimeout + 2*time.Second
)

// Run simulates one seed. It returns an error only if the cluster cannot be created from cfg.
// Invariant violations are listed in the report.
func Run(cfg Config) (*Report, error) {
	defer seedEntropy(stream(cfg.Seed, streamRaft))()
	started := time.Now()
	if cfg.priority == nil && hasRandomPriorities(cfg.Seed) {
		cfg.priority = randomPriorities(cfg.Seed)
	}
	cfg.library = cfg.library || cfg.isLibrarySeed()

	c, err := newCluster(cfg)
	if err != nil {
		return nil, err
	}

	c.guarded(c.run)
	c.finish()
	c.report.Wall = time.Since(started)
	return &c.report, nil
}

// guarded calls f and records a panic, typically from raft, as a failure.
func (c *cluster) guarded(f func()) {
	defer func() {
		if p := recover(); p != nil {
			c.fail("raft", "panic: %v", p)
		}
	}()
	f()
}

// run injects the faults while the clients work, lets the cluster become idle, and runs the final checks.
func (c *cluster) run() {
	end := c.cfg.Duration
	schedule := c.schedule(end - calm)
	c.inject(schedule)
	c.clients.start()
	if c.cfg.library {
		c.clients.startRuns()
	}

	needsProposals := func() bool { return c.report.Acked < c.cfg.Proposals && c.net.Now() < maxSimulated }
	for c.net.Now() < end || needsProposals() {
		c.net.Advance(100 * time.Millisecond)
		c.checks.look()
		if len(c.report.Failures) > 0 || c.report.UnsafeRollbacks > 0 {
			return
		}
	}

	c.clients.stop()
	c.awaitExpelled()
	c.net.Advance(settle)
	c.awaitMove()
	c.checks.end()
	c.exercised()
}

// finish completes the report.
func (c *cluster) finish() {
	r := &c.report
	r.Simulated = c.net.Now()
	r.Events = c.net.Events()
	c.mix(c.net.Hash())
	r.Hash = c.hash

	for _, m := range c.members {
		r.Syncs += m.disk.syncs
		for _, peer := range m.node.sim.Stats(nil) {
			r.Retransmissions += int(peer.Retransmissions)
		}
	}
}

// exercised fails a run that did too little to be meaningful.
func (c *cluster) exercised() {
	r := &c.report
	if n := r.faultsInjected(); n < c.cfg.MinFaults {
		c.fail("exercised", "only %d faults took effect, want at least %d", n, c.cfg.MinFaults)
	}
	if r.Acked < c.cfg.Proposals {
		c.fail("exercised", "%d proposals were acknowledged in %v, want %d", r.Acked, c.net.Now(), c.cfg.Proposals)
	}

	if c.cfg.usesLeases() && r.Confirmations == 0 {
		c.fail("exercised", "no leader ever confirmed its leadership during the simulation")
	}
	if c.cfg.Audit && c.cfg.Members > 1 && r.AuditPackets == 0 {
		c.fail("exercised", "auditing is enabled, but no member sent a signed audit statement")
	}
	if c.cfg.library && r.HeldAttempts == 0 {
		c.fail("exercised", "the members run as Nodes, but no leader held an attempt for group commit")
	}
	if r.Elections == 0 {
		c.fail("exercised", "no leader was elected")
	}

	readsFromQuorum := c.cfg.QuorumReads && !c.cfg.Strict
	if readsFromQuorum && c.cfg.Members > 1 && r.QuorumReads == 0 {
		c.fail("exercised", "quorum reads are enabled, but no follower served one")
	}

	// Early commit takes effect only if all voters have it.
	commitsEarly := c.cfg.EarlyCommit && !c.cfg.Mixed
	if commitsEarly && c.cfg.Members > 1 && r.EarlyCommits == 0 {
		c.fail("exercised", "early commit is enabled, but no follower committed an entry early")
	}
}

// fail records a failure of the named check. Only the first few failures are kept.
func (c *cluster) fail(check, format string, args ...any) {
	const enough = 10
	if c.cfg.attack.excuses(check) || c.checks.disks.excuse(check) {
		return
	}

	if len(c.report.Failures) < enough && !c.cfg.hooks.mute[check] {
		what := fmt.Sprintf(format, args...)
		c.report.Failures = append(c.report.Failures, Failure{Check: check, At: c.net.Now(), Message: what})
		c.failedE2(check, what)
	}
}
