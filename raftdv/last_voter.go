package raftdv

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Raft panics when it applies a change that leaves no voter, and again at every restart, because the change is
// committed. A Node rejects such a change when it is applied. The verdict depends only on the log, so it is the same
// at every member. That is not so when the change is proposed, because earlier changes may still be on their way.

// ErrLastVoter means that a committed configuration change was rejected, because it would have left no voter.
var ErrLastVoter = errors.New("the change would remove or demote the last voter: add another voter first")

// TryApplyConfChange is like [Node.ApplyConfChange], but also reports whether the change has taken effect. It returns
// [ErrLastVoter], possibly wrapped, if the Node has rejected the change. The Node keeps running then, and every member
// rejects the same change. Any other error means that the Node has stopped or failed. The configuration is never nil.
func (n *Node) TryApplyConfChange(cc raftpb.ConfChangeI) (*raftpb.ConfState, error) {
	conf, err := n.applyConfChange(cc.AsV2())
	switch {
	case errors.Is(err, ErrLastVoter):
		n.logger.Warn("rejected a configuration change",
			slog.String("local-member-id", fabric.MemberID(n.cluster.self).String()), slog.Any("error", err))
	case errors.Is(err, raft.ErrStopped):
		err = cmp.Or(n.Err(), err)
	case err != nil:
		n.fail(err)
	}
	return conf, err
}

// applyConfChange calls cluster.apply on raft's goroutine.
func (n *Node) applyConfChange(cc *raftpb.ConfChangeV2) (*raftpb.ConfState, error) {
	type result struct {
		conf *raftpb.ConfState
		err  error
	}

	r, err := call(context.Background(), n.raft, func() (r result) {
		n.raft.release() // The change may end this leadership.
		r.conf, r.err = n.cluster.apply(cc, n.raft.rn)
		return r
	})
	if err != nil {
		return n.cluster.confState(), err
	}
	return r.conf, r.err
}
