package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
)

// A Member is a member of the cluster.
type Member struct {
	ID fabric.MemberID
	// URL is where the member that was asked reaches this one.
	URL string
	// Voter is false for a learner.
	Voter bool
}

// Members returns the members of the cluster, in ascending order of their IDs. It is linearizable, like [Replica.Read],
// but does not wait for the state machine.
func (r *Replica[R]) Members(ctx context.Context) ([]Member, error) {
	if _, err := r.readIndex(ctx); err != nil {
		return nil, err
	}
	conf := r.conf.Load()

	urls := map[fabric.MemberID]string{r.cfg.ID: r.cfg.Network.Peers[r.cfg.ID]}
	for _, p := range r.State().Peers {
		if len(p.URLs) > 0 {
			urls[p.Member] = p.URLs[0]
		}
	}

	var members []Member
	for _, id := range slices.Sorted(slices.Values(slices.Concat(conf.GetVoters(), conf.GetLearners()))) {
		members = append(members, Member{
			ID:    fabric.MemberID(id),
			URL:   urls[fabric.MemberID(id)],
			Voter: slices.Contains(conf.GetVoters(), id),
		})
	}
	return members, nil
}

// SetURL tells this member that the member id has moved to url. Call it at every other member, and also correct their
// Network.Peers, because a member forgets the URL when it stops. It needs no majority, and returns an error if the URL
// is malformed, or if id is this member or a removed one.
func (r *Replica[R]) SetURL(id fabric.MemberID, url string) error {
	return cmp.Or(r.Err(), r.node.AddPeer(id, url))
}

// Add adds the member id, which listens at url, as a learner. A learner serves Propose and Read, but does not count for
// the majority. Add may be repeated until the member is promoted. It returns an error if id is a voter or has been
// removed, or if another member has the URL, and otherwise the errors of [Replica.Propose].
func (r *Replica[R]) Add(ctx context.Context, id fabric.MemberID, url string) error {
	ctx, cancel := r.withDeadline(ctx)
	defer cancel()

	if err := r.checkNewMember(ctx, id, url); err != nil {
		return fmt.Errorf("replica: cannot add member %v: %w", id, err)
	}
	return r.change(ctx, raftpb.ConfChangeAddLearnerNode, id, url)
}

func (r *Replica[R]) checkNewMember(ctx context.Context, id fabric.MemberID, url string) error {
	if err := r.cfg.checkMember(id, url); err != nil {
		return err
	}
	members, err := r.Members(ctx)
	if err != nil {
		return err
	}

	for _, other := range members {
		if other.ID != id && other.URL == url {
			return fmt.Errorf("member %v has the URL %s: remove that member first", other.ID, url)
		}
	}
	return nil
}

// Promote makes this member a voter, unless it is one. It first waits until the member has caught up, so that the
// majority never depends on a member that does not work. Give ctx a deadline that allows for the transfer of a
// snapshot. Promote returns the errors of [Replica.Propose].
func (r *Replica[R]) Promote(ctx context.Context) error {
	if err := r.Read(ctx, func() {}); err != nil {
		return fmt.Errorf("replica: wait for member %v to catch up, which requires that it has been added: %w", r.cfg.ID, err)
	}
	if slices.Contains(r.conf.Load().GetVoters(), uint64(r.cfg.ID)) {
		return nil
	}
	return r.change(ctx, raftpb.ConfChangeAddNode, r.cfg.ID, "")
}

// Remove removes a voter or a learner, whose replica then stops with [raftdv.ErrRemoved]. If a majority of the remaining
// voters is not running, the cluster stops until it is. Remove returns an error if id is not a member,
// [raftdv.ErrLastVoter] if it is the only voter, and otherwise the errors of [Replica.Propose].
func (r *Replica[R]) Remove(ctx context.Context, id fabric.MemberID) error {
	ctx, cancel := r.withDeadline(ctx)
	defer cancel()

	err := r.change(ctx, raftpb.ConfChangeRemoveNode, id, "")
	if id != r.cfg.ID {
		return err
	}

	// The program may exit as soon as Remove returns, but the others may need this member until they know of the commit.
	if err == nil {
		select {
		case <-r.ctx.Done():
			err = fmt.Errorf("%w: %w", ErrUnknownOutcome, r.Err())
		case <-ctx.Done():
			err = fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
		}
	}
	if errors.Is(err, raftdv.ErrRemoved) {
		return nil
	}
	return err
}

// change commits a change of members, and waits until this member has applied it.
func (r *Replica[R]) change(ctx context.Context, typ raftpb.ConfChangeType, member fabric.MemberID, url string) error {
	return r.request(ctx, 0, func(ctx context.Context, id uint64) error {
		cc := &raftpb.ConfChange{Id: &id, Type: &typ, NodeId: new(uint64(member)), Context: []byte(url)}
		return r.node.ProposeConfChange(ctx, cc)
	}).writeError()
}

// applyChange applies the change of members in e, or rejects it. It does not wait for earlier commands.
func (r *Replica[R]) applyChange(e *raftpb.Entry) error {
	cc := new(raftpb.ConfChange)
	if e.GetType() != raftpb.EntryConfChange || proto.Unmarshal(e.GetData(), cc) != nil {
		return unknownEntry(e)
	}

	rejection := checkChange(cc, r.conf.Load())
	if rejection != nil {
		cc.NodeId = nil
	}
	conf, err := r.node.TryApplyConfChange(cc)
	if errors.Is(err, raftdv.ErrLastVoter) {
		rejection = err
	} else if err != nil {
		return err
	}

	r.conf.Store(conf)
	r.requests.complete(cc.GetId(), outcome[R]{err: rejection})
	return nil
}

// checkChange returns an error if cc must be rejected in the configuration conf. The proposer cannot decide that,
// because another change may be committed first.
func checkChange(cc *raftpb.ConfChange, conf *raftpb.ConfState) error {
	id := fabric.MemberID(cc.GetNodeId())
	isVoter := slices.Contains(conf.GetVoters(), cc.GetNodeId())
	isMember := isVoter || slices.Contains(conf.GetLearners(), cc.GetNodeId())

	switch {
	case cc.GetId() == 0: // The change adds one of the first voters.
		return nil
	case cc.GetType() == raftpb.ConfChangeAddLearnerNode && isVoter: // Raft would demote it.
		return fmt.Errorf("replica: cannot add member %v, because it is a voter already: give a new member a new ID", id)
	case cc.GetType() != raftpb.ConfChangeAddLearnerNode && !isMember: // A promotion would add it again.
		return fmt.Errorf("replica: %v is not a member: it has been removed, or was never added", id)
	}
	return nil
}
