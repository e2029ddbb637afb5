package transport

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/wire"
)

// A BlamelessError is a result of Config.CheckProposal that a correct sender can cause, for example
// because it passes on a client's request or is ahead of this member. The proposal is refused, but its
// sender is not reported.
type BlamelessError struct{ Err error }

// Error implements the error interface.
func (e BlamelessError) Error() string { return e.Err.Error() }

// Unwrap returns the reason for the refusal.
func (e BlamelessError) Unwrap() error { return e.Err }

// checkProposal returns an error if m is a proposal that Config.CheckProposal refuses, and reports the
// sender. postedFrom is empty if the sender is authenticated. Otherwise it is the address from which m
// was posted in the name of from.
//
// Followers check too. Raft forwards a proposal that reaches a follower, and the leader would then
// blame that follower.
func (st *stepper) checkProposal(from fabric.MemberID, postedFrom string, m *raftpb.Message) error {
	err := st.checkEntries(m)
	if err == nil {
		return nil
	}

	if _, blameless := errors.AsType[BlamelessError](err); !blameless {
		st.driver.report(st.badProposal(from, postedFrom, err))
	}
	return wire.Refused(from, wire.RefusedUnsafe, "MsgProp has an entry that cannot be applied: %w", err)
}

// checkEntries returns the first error of Config.CheckProposal for the entries of m, if m is a proposal.
func (st *stepper) checkEntries(m *raftpb.Message) error {
	if m.GetType() != raftpb.MsgProp || st.cfg.CheckProposal == nil {
		return nil
	}

	for _, entry := range m.GetEntries() {
		if err := st.cfg.CheckProposal(entry); err != nil {
			return err
		}
	}
	return nil
}

func (st *stepper) badProposal(from fabric.MemberID, postedFrom string, reason error) audit.Finding {
	f := audit.Finding{Member: from, Verdict: audit.BadProposal}
	p := st.peers.get(types.ID(from))

	switch {
	case p != nil && postedFrom != "":
		// The member may be innocent. An ID that belongs to no member can be named without harm.
		f.Member = 0
		f.Text = fmt.Sprintf("a proposal that cannot be applied was posted from %s in the name of member %s, "+
			"without proof of its sender, and was refused: %v", postedFrom, from, reason)
	case p != nil && p.isStock():
		f.Text = fmt.Sprintf("member %s sent a proposal that cannot be applied, which was refused: %v. "+
			"That member runs stock etcd, and may have passed on what another sender gave it", from, reason)
	default:
		f.Text = fmt.Sprintf("member %s sent a proposal that cannot be applied, which was refused: %v", from, reason)
	}
	return f
}
