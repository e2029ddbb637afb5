package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// AddVoter adds a member to the group. Call it at any one voter. The new member must be running on an empty
// directory, or on the one with which it has stopped with ErrRemoved, and must list a running voter in
// Network.Peers. The members tell each other its URL and store it. Leave url empty if all of them list it in
// Network.Peers, or use Attach. The ID of a removed member may be used again.
//
// AddVoter returns nil when a majority has stored the change, also if the member was a voter already. The new
// member then obtains the state. A durable group that needs it for a majority, as a group of one does, commits
// nothing until it has the state. So to replace a dead member, remove that one first.
//
// If the group needs the new member for a majority and that member stops, as it does if its Restore fails, the
// group stops too. Keep the other members running, and open the new one again on the same directory: with a Restore
// that works, or without calling Receive, so that it only votes while [Group.RemoveVoter] removes it.
//
// AddVoter waits for a view and for earlier changes to take effect. With state transfer, that requires the members
// to call Receive, on other goroutines. It fails with ErrNotRunning if the new member cannot be reached for five
// times StallAfter, with ErrOtherURL, with another ErrRefused if the member does not fit the group, and with
// ErrConflict. After ErrClosed or the context's error the change may still happen, and the call can be repeated.
//
// If a durable group pauses until the new member has the state, RemoveVoter at another member ends the pause,
// but only while both the new member and the member that added it are still running. It cannot do so once the
// latter has restarted. If a new member that the majority needs is lost for good, so is the majority; see
// [Recover].
//
// After a failed AddVoter for the same ID, the members may prefer the URL of that call to the one in their
// Network.Peers. To add the member at another URL, pass the new URL.
func (g *Group) AddVoter(ctx context.Context, id fabric.MemberID, url string) error {
	return g.changeVoters(ctx, &change{member: id, add: true, url: url})
}

// RemoveVoter removes a member from the group. Call it at any one voter, which may be that member. It returns nil
// when the group no longer needs the member, also if it was no voter. Shortly after the removed member hears of
// that, it closes itself, and its Receive returns ErrRemoved.
//
// A member that is down hears of its removal when it returns at the same URL, if a voter that it has known still
// runs. For that purpose, each voter stores the URLs of the last eight members that have missed their removal, and
// dials them at least every 15 seconds. [Group.RemovePeer] ends that.
//
// RemoveVoter fails with ErrNotRunning unless a majority of the remaining voters is in the view, or is running and
// rejoins it within five times StallAfter. It waits until such a majority has the state. Otherwise it is like
// [Group.AddVoter].
func (g *Group) RemoveVoter(ctx context.Context, id fabric.MemberID) error {
	return g.changeVoters(ctx, &change{member: id})
}

func (g *Group) changeVoters(ctx context.Context, ch *change) error {
	if ch.member == 0 {
		return refused("0 is not a member's ID")
	}

	select {
	case g.changeTurn <- struct{}{}:
		defer func() { <-g.changeTurn }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if ch.add {
		if err := g.connectNewcomer(ch); err != nil {
			return err
		}
		g.refusals.remove(ch.member)
	}

	begun := false
	err := g.await(ctx, &g.blockedCalls, func(now endpoint.Instant) error {
		if !begun {
			begun = true
			g.service.changeVoters(now, ch)
		}
		if !ch.done {
			ch.isRefused = g.refusals.contains(ch.member)
			return waitError{reason: ch.err}
		}
		return ch.err
	})

	// This fails only if the group is closed, which has ended the change too.
	_ = g.loop.do(func(endpoint.Instant) error {
		g.service.changer.end()
		return nil
	})

	if ch.add && (errors.Is(err, ErrNotRunning) || errors.Is(err, context.DeadlineExceeded)) {
		if cause := g.Peers()[ch.member].DialError; cause != "" {
			return fmt.Errorf("%w (the last dial to member %v failed: %s)", err, ch.member, cause)
		}
	}
	return err
}

// connectNewcomer connects to the URL of a change.
func (g *Group) connectNewcomer(ch *change) error {
	if ch.url == "" {
		if g.cfg.Attach == nil && len(g.peers.urlsOf(ch.member)) == 0 {
			return refused("the URL of member %v is unknown; pass it to AddVoter", ch.member)
		}
		return nil
	}

	// A mistaken call must not cut the link to a voter.
	if ch.member == g.cfg.ID || slices.Contains(g.State().View.Voters, ch.member) {
		if known := g.peers.urlsOf(ch.member); len(known) > 0 && !slices.Contains(known, ch.url) {
			return fmt.Errorf("%w: member %v is at %v; to move it, remove it and add it again",
				ErrOtherURL, ch.member, known)
		}
		return nil
	}

	err := g.peers.add(ch.member, ch.url, false)
	if errors.Is(err, fabric.ErrClosed) {
		return g.explainClosed(ErrClosed)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return nil
}
