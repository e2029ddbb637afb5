package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// chosenContext is the context of a MsgTimeoutNow whose receiver the operator has chosen. Raft ignores it.
const chosenContext = "Chosen"

// Transfers carries out the transfers of leadership that the engine decides on. They give way to the transfers
// that are requested, by an operator or a shutdown, because raft lets any transfer replace the one in progress.
type Transfers struct {
	*env
	successors *Successors

	// waiting counts the requests that have not reached raft yet. Raft may work on the latest until busyUntil.
	waiting   int
	busyUntil time.Duration
	// choice is the successor in the latest request, or 0 if no operator has made it.
	choice fabric.MemberID
	// chosenTerm is the term for which the operator has last chosen this member. That choice ends at chosenUntil.
	chosenTerm  uint64
	chosenUntil time.Duration

	own ownTransfer // zero unless one may have to be aborted

	motive Motive // of the latest transfer for which raft has been asked
	log    []LoggedTransfer
}

// An ownTransfer is one that the engine has decided on.
type ownTransfer struct {
	successor fabric.MemberID
	term      uint64
	motive    Motive
	// Writes wait during a transfer, so it is aborted at abortAt, in case the successor hangs.
	abortAt time.Duration
	// ordered is set once the successor has been told to campaign. An unhurried transfer is then left to raft,
	// because after an abort that campaign would depose this leader and lose.
	ordered   bool
	unhurried bool
}

// BeginRequest records that the program is going to ask raft for a transfer. The caller must first pass raft the
// messages in Output.Raft, and call EndRequest when it has asked raft or given up. If byOperator is set, the
// successor keeps the leadership for placement.ChoicePeriod, if it stays healthy.
func (t *Transfers) BeginRequest(now endpoint.Instant, successor fabric.MemberID, byOperator bool) {
	t.begin(now)
	t.waiting++
	t.request(successor, byOperator)
}

// EndRequest ends what BeginRequest has begun.
func (t *Transfers) EndRequest(now endpoint.Instant) {
	t.begin(now)
	t.waiting--
	t.busyUntil = t.now + t.cfg.RaftTimeout
}

func (t *Transfers) request(successor fabric.MemberID, byOperator bool) {
	t.busyUntil = t.now + t.cfg.RaftTimeout

	// The request may first wait for its successor. A later abort would end the requested transfer.
	if t.own.term != 0 && !t.own.ordered {
		t.askRaft(t.cfg.Self, t.own.term)
	}
	t.own = ownTransfer{}

	t.choice = 0
	t.motive = Motive{Reason: ForShutdown}
	if byOperator {
		t.choice = successor
		t.motive = Motive{Reason: ForOperator}
	}
	if t.choice == t.cfg.Self && t.arbiter != nil && t.arbiter.TrustedLeader() == t.cfg.Self {
		t.noteChosen(t.arbiter.State().Term)
	}
}

// noteChosen records that the operator has just chosen this member to lead the given term.
func (t *Transfers) noteChosen(term uint64) {
	t.chosenTerm = term
	t.chosenUntil = t.now + placement.ChoicePeriod
}

// isChosen reports whether the operator's choice of this member for the given term is in force.
func (t *Transfers) isChosen(term uint64) bool { return term == t.chosenTerm && t.now < t.chosenUntil }

// isRequested reports whether a requested transfer is in progress.
func (t *Transfers) isRequested() bool { return t.waiting > 0 || t.now < t.busyUntil }

// isBusy reports whether the engine must begin no transfer in the given term.
func (t *Transfers) isBusy(term uint64) bool {
	return t.isRequested() || (t.own.term == term && t.now < t.own.abortAt)
}

func (t *Transfers) start(own ownTransfer) {
	t.choice = 0
	t.own = own
	t.motive = own.motive
	t.askRaft(own.successor, own.term)
}

// handOver makes the one attempt of a leader that was elected for the given term although it cannot apply entries,
// as soon as a peer may take over. A requested transfer takes the place of that attempt.
func (t *Transfers) handOver(term uint64) {
	successors := t.successors.choose(forStall, t.peers.ids(), nil)
	if len(successors) == 0 {
		return
	}

	t.arbiter.HandedOver()
	if !t.isRequested() {
		t.choice = 0
		t.motive = Motive{Reason: ForHealth, Cause: health.ApplyStalled}
		t.askRaft(successors[0], term)
	}
}

func (t *Transfers) askRaft(successor fabric.MemberID, term uint64) {
	t.out.toRaft(&raftpb.Message{
		Type: raftpb.MsgTransferLeader.Enum(),
		From: new(uint64(successor)), // Raft takes the successor from this field.
		To:   new(uint64(t.cfg.Self)),
		Term: new(term), // Raft ignores the request in a later term, instead of forwarding it.
	})
}

// received notes a request that a follower has forwarded, and an order to campaign.
func (t *Transfers) received(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgTransferLeader:
		if t.arbiter == nil || t.arbiter.IsVoter(sender(m)) {
			t.request(sender(m), true)
		}
	case raftpb.MsgTimeoutNow:
		if t.arbiter == nil || t.arbiter.Claimant() != sender(m) {
			return
		}
		t.logOrder(m, t.motiveOfSender(m))
		if string(m.GetContext()) == chosenContext {
			t.noteChosen(m.GetTerm() + 1)
		}
	}
}

// outgoing returns the message to send in place of m.
func (t *Transfers) outgoing(m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgTimeoutNow {
		return m
	}
	t.logOrder(m, t.motive)
	t.own.ordered = addressee(m) == t.own.successor
	if addressee(m) != t.choice {
		return m
	}

	m = proto.CloneOf(m)
	m.Context = []byte(chosenContext)
	return m
}

func (t *Transfers) deadline() time.Duration {
	if t.own.term == 0 || (t.own.ordered && t.own.unhurried) {
		return never
	}
	return t.own.abortAt
}

// advance ends an overdue transfer. leads is the term that this member still leads, or 0.
func (t *Transfers) advance(leads uint64) {
	if t.now < t.deadline() {
		return
	}

	if t.own.term == leads {
		t.askRaft(t.cfg.Self, leads) // A transfer to the leader itself ends the one in progress.
	}
	t.own = ownTransfer{}
}
