package engine

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Output holds the work that the engine requests from its caller, other than calls to ports. The
// caller may execute it after further inputs, but must keep the order in which Take returned it.
type Output struct {
	// Save holds this member's votes on membership views, which ordered delivery uses. The caller
	// must write them to stable storage and then call Saved. A later value replaces one that has
	// not been written yet.
	Save []byte
	// PeerPositions holds the log positions of the peers, to be written to stable storage. A later
	// value replaces an earlier one, and the write needs no confirmation.
	PeerPositions []byte
	// Window is the record of the windows that this member grants, or points to zero once they have ended. The caller
	// must write it to stable storage and then call Confirmer.WindowStored.
	Window *Window
	// ProbeDisk asks the caller to write and sync a file on the disk of raft's log, and then to call DiskProbed.
	ProbeDisk bool
	// Audit is a batch of input for the auditor. The caller may process it asynchronously and must
	// then call Audited.
	Audit *audit.Input
	// Findings lists the misbehavior that the engine itself has noticed, with or without Config.Audit.
	Findings []audit.Finding
	// DataCheckFindings is set when the result of DataCheck.Findings has changed.
	DataCheckFindings bool
	// HealthChanged is set when the cause of some member has changed, or whether it is impaired or drains.
	HealthChanged bool
	// Move is the transfer of leadership for placement that Raft begins, or nil.
	Move *Move
	// Rollbacks lists events about members whose disks were rolled back.
	Rollbacks []RollbackEvent
	// Raft lists messages to pass to raft, in order and before the message that Receive has
	// admitted.
	Raft []ToRaft
	// Read is a majority's answer for quorum reads, or zero if there is none.
	Read ReadIndex
	// Unannounced is the new range of the entries that must not be acknowledged yet, or zero if it has not changed.
	// It must take effect before the messages in Raft are passed on.
	Unannounced Unannounced
	// Confirm is set when the result of Confirmer.Confirm or Engine.FenceTerm may have changed.
	Confirm bool
	// Lost lists the attempts that will certainly never be committed and can therefore be retried,
	// oldest first.
	Lost []LostAttempt
	// ProposalsDue asks the caller to call Queue.Next.
	ProposalsDue bool
	// Forwarded lists the proposals that Proposals.Sequence has put in order. The caller must pass each
	// peer's to Receive and to raft in this order, or drop them.
	Forwarded []ForwardedProposal
	// Discarded lists received messages that will never be passed to raft.
	Discarded []*raftpb.Message
	// Unreachable lists the peers that the caller must report to raft as unreachable.
	Unreachable []fabric.MemberID
	// Elections lists election events, and Order lists ordered deliveries and view changes.
	Elections []election.Event
	Order     []endpoint.Event
	// Ordered lists the messages for this member in those deliveries. The caller must decode them and
	// pass them to Receive and to raft, in this order.
	Ordered []wire.OrderedMessage
	// Bypasses lists the episodes of bypassing that have begun or ended, and Mismatches lists the peers
	// whose digest of the order differs.
	Bypasses   []BypassEvent
	Mismatches []DigestMismatch
	// Faults lists violations of the ordering protocol by peers.
	Faults []endpoint.Fault
	// Routes lists route changes, and Links lists the peers whose direct or relayed connectivity
	// has changed.
	Routes []reach.RouteChange
	Links  []fabric.MemberID
}

func (o *Output) empty() bool {
	forDisk := o.Save != nil || o.PeerPositions != nil || o.Window != nil || o.ProbeDisk
	forAuditor := o.Audit != nil
	forRequests := o.Read.Question != 0 || o.Unannounced != Unannounced{} || o.Confirm || o.ProposalsDue
	forStatus := o.DataCheckFindings || o.HealthChanged || o.Move != nil
	if forDisk || forAuditor || forRequests || forStatus {
		return false
	}

	forRaft := len(o.Raft) + len(o.Lost) + len(o.Forwarded) + len(o.Discarded) + len(o.Unreachable)
	events := len(o.Findings) + len(o.Rollbacks) + len(o.Elections) + len(o.Routes) + len(o.Links)
	order := len(o.Order) + len(o.Ordered) + len(o.Bypasses) + len(o.Mismatches) + len(o.Faults)
	return forRaft+events+order == 0
}

func (o *Output) toRaft(m *raftpb.Message) {
	o.Raft = append(o.Raft, ToRaft{Message: m})
}

func (o *Output) discard(msgs ...*raftpb.Message) {
	o.Discarded = append(o.Discarded, msgs...)
}

// ToRaft is a message for raft: a delayed message, a synthetic heartbeat for an early commit, or an
// instruction to campaign. A message with Campaign set must be passed to raft promptly, because the
// other members wait for this member's campaign only for a limited time.
type ToRaft struct {
	*raftpb.Message
	Campaign bool
}
