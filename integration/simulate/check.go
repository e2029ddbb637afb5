package simulate

import (
	"hash/crc32"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
)

// A Failure is a violation that a run detected.
type Failure struct {
	// Check names the invariant or other property that was violated.
	Check   string        `json:"check"`
	At      time.Duration `json:"at"`
	Message string        `json:"message"`
}

// Names of the checks. The checks of raft's own safety properties share a prefix.
const (
	checkLeader   = "raft: one leader per term"
	checkLog      = "raft: log matching"
	checkComplete = "raft: leader completeness"
	checkMachine  = "raft: state machine safety"
	checkDurable  = "raft: committed is on a majority of disks"
	checkVotes    = "raft: one vote per term"
	checkLinear   = "linearizable"
	checkLive     = "live"
	// checkElections fails if a member's arbiter rejects input from an honest
	// member.
	checkElections = "elections"
)

// checks holds the invariant checkers of a run and forwards events to them.
type checks struct {
	c             *cluster
	ledger        ledger // frame order, delivery reports and queue limits (F1 to F3)
	rows          emittedAcks
	leaders       leaderCheck
	logs          logCheck
	commits       commitCheck
	votes         voteCheck
	rounds        rounds
	givenUp       givenUp
	elections     electionCheck     // bound on the rounds of an election (E1)
	holds         heldCheck         // bound on how long messages are held (E3)
	endorsements  endorsementCheck  // each member supports one candidate per election attempt (E4)
	logBounds     logBoundsCheck    // an idle follower publishes exactly where its log ends (E6)
	bestLeader    bestLeaderCheck   // no voter stays clearly better than the leader (E7)
	moveBound     moveBoundCheck    // bound on the transfers for placement (E8)
	orders        orderCheck        // totally ordered delivery and membership views (B1 to V2)
	early         earlyCheck        // early commit and quorum reads (C1 to Q1)
	confirms      confirmCheck      // no stale leader is confirmed (L1)
	once          onceCheck         // no put is committed twice (X1)
	callOrder     callOrderCheck    // a Node's puts commit in their order (X4)
	disks         diskCheck         // detection of disk rollbacks (H1 and H4)
	rollbackVotes rollbackVoteCheck // votes of rolled-back members (H11)
	queue         int               // queue limit of the ports, in bytes
}

func (k *checks) init(c *cluster) {
	k.c = c
	k.queue = queueBytes
	if h := c.cfg.hooks.network; h != nil {
		cfg := sim.Config{QueueBytes: queueBytes}
		h(&cfg)
		k.queue = cfg.QueueBytes
	}

	k.ledger = newLedger(c)
	k.rows.seen = map[ackKey]struct{}{}
	k.leaders.of = map[uint64]*member{}
	k.logs.seen = map[position]logRecord{}
	k.votes.cast = map[ballot]uint64{}
	k.votes.spoken = map[*member]uint64{}
	k.rounds.init()
	k.givenUp.init()
	k.elections.init(c)
	k.endorsements.seen = map[attempt]endorsement{}
	k.orders.init(c)
	k.bestLeader.c = c
	k.disks.c = c
	k.rollbackVotes.c = c
	k.once = onceCheck{}
	k.callOrder.init()
	k.early.heard = map[*node]time.Duration{}

	if c.cfg.Elections != election.Off {
		k.holds.limit = c.cfg.electionTimeout()
		k.endorsements.window = election.RestartPause
	}
}

// started records that a member started or restarted.
func (k *checks) started(n *node) {
	k.votes.started(n)
	k.confirms.started(n)
}

// role records that a member's raft role changed.
func (k *checks) role(n *node) {
	if n.leads {
		k.rollbackVotes.elected(n)
		k.leaders.leads(n)
		k.rounds.elected(n)
		k.elections.elected(n)
		k.bestLeader.elected(n)
		if t := k.c.trial; t != nil {
			t.elected(n)
		}
	}
}

// stepped records that a message is passed to raft.
func (k *checks) stepped(n *node, m *raftpb.Message) {
	k.early.stepped(n, m)
	k.disks.stepped(n, m)
	k.bestLeader.stepped(m)

	if m.GetType() == raftpb.MsgVote {
		k.rounds.stepped(n, m)
		k.elections.stepped(m)
		if t := k.c.trial; t != nil {
			t.stepped(m)
		}
	}
}

// emitted records that raft produced a message.
func (k *checks) emitted(n *node, m *raftpb.Message) {
	k.rows.emitted(m)
	k.elections.emitted(n, m)
	k.bestLeader.emitted(m)
	if t := k.c.trial; t != nil {
		t.emitted(n, m)
	}
}

// sent records that the engine released a message for sending.
func (k *checks) sent(n *node, m *raftpb.Message) {
	k.votes.sent(n, m)
	k.disks.sent(n, m)
	k.rollbackVotes.sent(n, m)
}

// moved records that a leader began a transfer for placement.
func (k *checks) moved(n *node) {
	k.bestLeader.moved(n)
	k.moveBound.moved(n)
}

// published records that a member published its row.
func (k *checks) published(n *node, row *fabric.Row) { k.endorsements.published(n, row) }

// idle records that a member has processed all its input, and that its raft has no Ready.
func (k *checks) idle(n *node) { k.logBounds.idle(n) }

// fromRow records that a raft acknowledgement was reconstructed from a peer's row.
func (k *checks) fromRow(n *node, m *raftpb.Message) { k.rows.made(n, m) }

// stored records that a write was appended to raft's log.
func (k *checks) stored(n *node, w *write) {
	k.logs.stored(n, w)
	k.commits.complete(n)
}

// committed records that raft reported entries as committed, before they are applied.
func (k *checks) committed(n *node, entries []*raftpb.Entry) {
	k.commits.committed(n, entries)
	k.confirms.committed(entries)
}

// applied records that a put was applied to the state machine.
func (k *checks) applied(n *node, index uint64) { k.commits.applied(n, index) }

// restored records that a snapshot replaced the state machine.
func (k *checks) restored(n *node, s *raftpb.Snapshot) {
	k.commits.restored(n, s)
}

// answered records that a put is about to be acknowledged to its client. That happens as soon as it is applied, which
// is when a watcher would learn of it, and thus demands the most of reads.
func (k *checks) answered(n *node, c *call, index uint64) {
	if !n.unannounced.Contains(index) {
		k.early.mayAcknowledge(n, index)
	}
	if !c.over {
		k.early.acked = max(k.early.acked, index)
	}
}

// read records that a get is about to return to its client.
func (k *checks) read(n *node, r *read) { k.early.read(n, r) }

// look runs the periodic checks.
func (k *checks) look() {
	k.ledger.look()
	k.holds.look(k.c)
	k.rollbackVotes.look()
	k.bestLeader.look()
}

// end runs the final checks, after the cluster has become idle.
func (k *checks) end() {
	k.ledger.end()
	k.elections.settled(k.elections.last)
	k.c.clients.linearizable()
	k.c.clients.answered()
	k.c.caughtUp()
	k.c.checkHealthy()
	k.orders.settled()
	k.c.checkEpisodesEnded()
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// digest returns a hash of an entry's data, term and type.
func digest(e *raftpb.Entry) uint64 {
	return uint64(crc32.Checksum(e.GetData(), castagnoli))<<32 ^ e.GetTerm()<<4 ^ uint64(e.GetType())
}
