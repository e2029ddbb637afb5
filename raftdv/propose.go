package raftdv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport"
)

// MaxProposal is the size of the largest proposal, in bytes. A Node also lowers
// raft.Config.MaxSizePerMsg to this value, because the network could not carry a much larger message.
const MaxProposal = 16 << 20

// defaultRetryTimeout is the default of Config.RetryTimeout.
const defaultRetryTimeout = 10 * time.Second

// These errors are returned, possibly wrapped, for a request that exceeds a limit. Package multiraft has
// the same ones.
var (
	// ErrTooLarge means that a proposal exceeds [MaxProposal].
	ErrTooLarge = wire.ErrTooLarge
	// ErrBusy means that 65,536 reads are pending.
	ErrBusy = wire.ErrBusy
)

// ErrNotLeader means that a proposal was valid only while this member led in a certain term, and that it is not and
// never will be committed.
var ErrNotLeader = errors.New("this member does not lead in that term")

// Propose proposes that data be appended to the log. As with raft.Node.Propose, it blocks while
// there is no leader, returns before the entry is committed, and keeps data, which must not be
// modified afterwards. It returns [ErrTooLarge] if data is longer than [MaxProposal].
//
// Unless Config.DisableRetry is set, a proposal that is lost for certain, because the leader failed
// or dropped it, is proposed again in the background. Each call commits at most one entry. Retries
// end at the deadline of ctx, or after Config.RetryTimeout if it has none. Canceling ctx after
// Propose has returned does not end them.
//
// While the leader stays, a proposal is never committed after one that was made on this Node after its call
// had returned. A proposal that the leader has dropped is therefore retried only if all later ones were dropped
// too. When the leader changes, the lost proposals are retried in their order, ahead of new ones. They may
// then follow a later proposal that survived the change or could not be retried. Propose blocks while 65,536
// proposals wait behind retries.
//
// A proposal can still be lost, so the program needs a timeout. In particular, it is not retried if
// data is empty, if it may be contained in a snapshot that this member receives, or if another
// proposal with the same data or XXH64 hash is in flight at any member. Include a request ID in data
// to avoid the last case.
// A follower also drops proposals while 65,536 others, or 1 GiB, are on their way to the leader.
//
// A leader returns raft.ErrProposalDropped if data would exceed raft.Config.MaxUncommittedEntriesSize, or if
// more bytes than that wait for a transfer of leadership. The proposal is then never committed. As with raft,
// a follower does not return that error. If its proposals in flight, or those that wait behind them, exceed the
// limit, it gives up retrying the ones that it has sent. With DisableRetry, a leader returns all of raft's errors.
//
// With Config.Fallback, a proposal for a leader that no fabric reaches is sent once, and may lose its place.
//
// With raft.Config.DisableProposalForwarding, nothing is retried, and a member that does not lead returns
// raft.ErrProposalDropped.
func (n *Node) Propose(ctx context.Context, data []byte) error {
	p := transport.Proposal{Entry: &raftpb.Entry{Data: data}, LimitedBytes: uint64(len(data))}
	if n.cfg.DisableRetry {
		p.Unbound = func(ctx context.Context) error { return n.raft.Propose(ctx, data) }
	}
	return n.propose(ctx, p)
}

// ProposeInTerm appends data to the log if this member leads in the given term, and otherwise returns [ErrNotLeader].
// The proposal is neither forwarded nor retried, so no entry of another term ever holds it. It may overtake proposals
// that wait for a retry.
//
// During a transfer of leadership, ProposeInTerm returns raft.ErrProposalDropped. Its limits are those of Propose.
// If ctx ends or the node stops, the entry may still be appended.
func (n *Node) ProposeInTerm(ctx context.Context, term uint64, data []byte) error {
	if err := checkSize(data); err != nil {
		return err
	}
	if !n.limit.admit(uint64(len(data))) {
		return raft.ErrProposalDropped
	}

	refusal, err := call(ctx, n.raft, func() error {
		if s := n.raft.rn.BasicStatus(); s.RaftState != raft.StateLeader || s.GetTerm() != term {
			return ErrNotLeader
		}
		return n.raft.stepProposal(proposalOf(&raftpb.Entry{Data: data}))
	})
	if err := cmp.Or(err, refusal); err != nil {
		n.limit.cancel(uint64(len(data)))
		return err
	}
	return nil
}

// ProposeConfChange proposes a configuration change, and retries it as Propose does. A change that
// the leader drops because another one is pending is retried too. Retries end if the log gains a
// removal that was not committed before the call: a promotion could otherwise add the removed member
// again, and a second removal could destroy the majority. A change keeps its place among the
// proposals unless it is retried, so wait until it is applied before proposing anything that depends on it.
// It is never refused for raft.Config.MaxUncommittedEntriesSize.
//
// To add a member, put its URL into the change's Context. Every member then learns the URL from the
// log or from a snapshot, and remembers it across restarts. If the change adds several members, or
// the program uses Context for something else, call AddPeer at every member instead.
//
// ProposeConfChange returns an error if cc adds a member whose URL is unknown, unless Config.Fallback is
// set, or if it reuses the ID of a removed member. If raft adds such an ID nevertheless, as in a log that
// plain raft wrote, the ID is an ordinary member again.
//
// A change may have to wait, for example until an earlier change is applied. Proposals that are made after the
// waiting change can then be committed before it.
func (n *Node) ProposeConfChange(ctx context.Context, cc raftpb.ConfChangeI) error {
	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		return err
	}

	known := n.committed.Load()
	if cc != nil { // Raft takes nil as the request to leave a joint configuration.
		if err := n.cluster.check(cc.AsV2()); err != nil {
			return err
		}
	}

	return n.propose(ctx, transport.Proposal{
		Entry:   &raftpb.Entry{Type: typ.Enum(), Data: data},
		Unbound: func(ctx context.Context) error { return n.raft.ProposeConfChange(ctx, cc) },
		MayRetry: func(ctx context.Context) bool {
			// The read makes a follower that lags learn of a removal first.
			return n.askRaft(ctx) == nil && n.lastRemoval.Load() <= known
		},
	})
}

func checkSize(data []byte) error {
	if len(data) > MaxProposal {
		return fmt.Errorf("raftdv: entry of %d bytes exceeds the limit of %d: %w", len(data), MaxProposal, ErrTooLarge)
	}
	return nil
}

// propose proposes p, whose field Until it sets.
func (n *Node) propose(ctx context.Context, p transport.Proposal) error {
	if err := checkSize(p.Entry.Data); err != nil {
		return err
	}

	// The transport would queue the proposal until there is a leader, but raft.Node blocks.
	for l := n.leader.Load(); l.id == raft.None; l = n.leader.Load() {
		select {
		case <-l.changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-n.ctx.Done():
			return n.Err()
		}
	}

	n.transport.CatchUp(ctx)
	if err := n.Err(); err != nil {
		return err
	}

	// The proposal is refused before its first attempt, so it cannot be committed.
	if !n.limit.admit(p.LimitedBytes) {
		return raft.ErrProposalDropped
	}

	p.Until = n.retryDeadline(ctx)
	err := n.transport.Propose(ctx, p)
	if err != nil {
		n.limit.cancel(p.LimitedBytes)
	}
	return err
}

// A submitter is the view of a Node that takes the transport's accepted proposals to raft's goroutine.
type submitter Node

func (s *submitter) Queue(ctx context.Context, c *transport.Call) error {
	// A follower sends its proposals even while the program has a Ready.
	u := atOnce
	if s.leader.Load().self {
		u = forAppend
	}
	return s.raft.addProposal(ctx, input{call: c}, u)
}

func (s *submitter) Wake() { s.raft.inbox.postOvertaking(s.raft.submitCalls) }

// retryDeadline returns the time at which the retries of a request end.
func (n *Node) retryDeadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(n.cfg.RetryTimeout)
}

// proposalID identifies a proposal by a hash of its data. Equal IDs can hide the loss of a proposal
// but cannot cause a retry (see docs/design/requests.md#retries). All members must compute the same
// ID, because a leader's report of a dropped proposal names it by that ID. Entries without data have no ID,
// because raft appends such entries itself.
func proposalID(e *raftpb.Entry) uint64 {
	if len(e.GetData()) == 0 {
		return 0
	}
	return xxhash.Sum64(e.GetData())
}
