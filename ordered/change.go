package ordered

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// These times are in units of StallAfter.
const (
	// newcomerStalls is how long AddVoter waits for a silent newcomer.
	newcomerStalls = 5
	// rejoinStalls is how long RemoveVoter waits for voters that it needs, and that run outside the view. It exceeds
	// the time for which a member stays out after it has left twice in quick succession.
	rejoinStalls = 5
	// confirmStalls is how long a confirmation may wait behind other messages before its sender ends the view. It
	// exceeds the time after which a member that holds up a safe message is suspected, which is the cheaper remedy.
	confirmStalls = 5
	// maxRestStalls is the longest wait between a proposal that has failed and the next attempt.
	maxRestStalls = endpoint.MaxInsistStalls
	// retryStalls is how long unreliable members stay out of the view after it has interrupted a change.
	retryStalls = endpoint.MaxWaitStalls
)

// A change is a call of AddVoter or RemoveVoter.
type change struct {
	member fabric.MemberID
	add    bool
	url    string
	// isRefused is set by the caller once the process at the newcomer's URL has refused this member as no peer.
	isRefused bool

	// done reports that the change has ended with err. Until then, err says what it is waiting for.
	done bool
	err  error

	epoch      uint64 // of the voters that it changes, or zero until a view has been confirmed
	introduced bool   // see changer.introduce
	begunAt    time.Duration
	heardAt    time.Duration // when the newcomer was last known to run
	retryAt    time.Duration // the earliest time for the next attempt
	endedView  bool          // whether it has ended a view because the confirmation was overdue
	attempt    changeAttempt
}

// A changeAttempt is the progress of a change in one view and with one process of the newcomer.
type changeAttempt struct {
	view       *viewchange.View
	newcomer   process
	seq        uint64        // of the kindConfirm, or zero until it has been sent
	overdueAt  time.Duration // when the kindConfirm should have been delivered, or zero until step 1 has begun
	confirmed  bool
	proposed   bool
	proposedAt time.Duration
}

func (c *change) holdsIn(cfg *viewchange.Config) bool {
	return slices.Contains(cfg.Voters, c.member) == c.add
}

// applyTo returns the configuration that results from the change.
func (c *change) applyTo(cfg *viewchange.Config) *viewchange.Config {
	voters := slices.DeleteFunc(slices.Clone(cfg.Voters), func(id fabric.MemberID) bool { return id == c.member })
	if c.add {
		voters = append(voters, c.member)
	}
	return &viewchange.Config{Epoch: cfg.Epoch + 1, Voters: voters}
}

// A change waits for these reasons.
var (
	errAwaitsView         = errors.New("this member is not in a working view")
	errAwaitsCommit       = errors.New("the present voters have not committed anything yet")
	errAwaitsNewcomer     = errors.New("the new member has not answered")
	errAwaitsIntroduction = errors.New("the new member does not know this one yet")
	errAwaitsReturn       = errors.New("voters that the change needs are running, but have not rejoined the view")
	errAwaitsState        = errors.New("too few of the new voters have caught up and are linked to this member")
	errAwaitsDecision     = errors.New("the voters have not decided and saved the change")
)

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}

// A changer is the part of a service that changes the voters. It makes one change at a time, in these steps, and
// starts over if another view intervenes:
//
//  1. It confirms that the view is the latest and that its members are running, by sending them a safe message.
//  2. It checks that the new voters would have a majority, and invites a newcomer.
//  3. It proposes the new voters for the next view.
//  4. It waits until they are settled.
//
// These steps need a view that lasts for several round trips to its slowest member, and the caller's ballot must be the
// one that ends it. The first member to send the message of step 1 in a view therefore insists on its ballot. If the
// next view has the same voters, all members keep the unreliable ones out for the next attempt. See
// docs/design/order.md#changes-of-the-voters.
type changer struct {
	*local
	membership *membership
	state      *stateTransfer
	commits    *commits

	current *change

	// These fields describe the changes of all members.
	firstCaller  fabric.MemberID // the sender of the view's first kindConfirm, or zero
	confirmedAt  time.Duration   // when the latest one was delivered
	protectUntil time.Duration   // see needsView
}

// install prepares for the view that has replaced previous.
func (c *changer) install(previous *viewchange.View) {
	limit := c.membership.stalls(retryStalls)
	wasAttempted := c.firstCaller != 0 && c.now.Mono-c.confirmedAt < limit
	c.firstCaller = 0

	switch {
	case previous == nil || c.view == nil || previous.Config.Epoch != c.view.Config.Epoch:
		c.protectUntil = 0
	case wasAttempted:
		c.protectUntil = c.now.Mono + limit
	}
}

// needsView reports whether unreliable members should be kept from ending the view, because some member is probably
// repeating a change. That member may have given up, so the wait is limited.
func (c *changer) needsView() bool { return c.now.Mono < c.protectUntil }

// begin starts a change. No other may be in progress.
func (c *changer) begin(ch *change) {
	ch.begunAt = c.now.Mono
	ch.heardAt = c.now.Mono
	ch.err = errAwaitsView
	c.current = ch
}

// end abandons the change in progress, if there is one.
func (c *changer) end() {
	if c.current != nil {
		c.restart(changeAttempt{})
		c.current = nil
	}
}

// restart withdraws the current attempt in favor of another.
func (c *changer) restart(next changeAttempt) {
	if a := &c.current.attempt; a.proposed {
		c.endpoint.ProposeVoters(c.now, nil)

		// The proposal has paused the group. Let it work for as long, or a series of failures could keep it from
		// committing anything.
		rest := min(c.now.Mono-a.proposedAt, c.membership.stalls(maxRestStalls))
		c.current.retryAt = c.now.Mono + rest
	}
	c.membership.invite(process{})
	c.current.attempt = next
}

// run advances the change in progress.
func (c *changer) run() {
	ch := c.current
	if ch == nil {
		return
	}

	ch.err = c.advance(ch)
	if ch.err == nil || errors.Is(ch.err, ErrRefused) || errors.Is(ch.err, ErrConflict) {
		ch.done = true
		c.end()
	}
}

// advance takes the steps that are possible, and returns the outcome or the reason for waiting.
func (c *changer) advance(ch *change) error {
	view := c.membership.latest()
	cfg := &view.Config

	isDecided := ch.epoch != 0 && ch.holdsIn(cfg)
	switch {
	case isDecided && c.membership.isSettled():
		return nil
	case isDecided:
		return errAwaitsDecision
	case ch.epoch != 0 && cfg.Epoch != ch.epoch:
		return fmt.Errorf("%w: the voters are now %v; repeat the call if it is still needed", ErrConflict, cfg.Voters)
	}

	newcomer, err := c.findNewcomer(ch, cfg)
	if a := &ch.attempt; a.view != view || a.newcomer != newcomer {
		c.restart(changeAttempt{view: view, newcomer: newcomer})
	}

	switch {
	case err != nil && !c.endpoint.ViewChange().CanSend():
		return errAwaitsView // A refusal could be false, because the next view may have the newcomer.
	case err == errAwaitsIntroduction:
		return c.introduce(ch, cfg)
	case err != nil:
		return err
	case !ch.attempt.confirmed && c.awaitsReturn(ch, cfg):
		return errAwaitsReturn // After a confirmation, the members might keep those voters out; see needsView.
	case !ch.attempt.confirmed:
		return c.confirm(ch)
	case !ch.attempt.proposed:
		return c.propose(ch, ch.applyTo(cfg))
	}
	return errAwaitsDecision
}

// findNewcomer returns the process that the change adds to cfg, if there is one.
func (c *changer) findNewcomer(ch *change, cfg *viewchange.Config) (process, error) {
	if ch.add && c.membership.isStranger(ch.member) {
		return process{}, refused("member %v belongs to another group, and either group may be the one with your "+
			"data; find out which, stop all members of the other, and only then empty their directories", ch.member)
	}
	if !ch.add || ch.holdsIn(cfg) {
		return process{}, nil
	}

	b := c.membership.beaconOf(ch.member)
	patience := c.membership.stalls(newcomerStalls)
	switch {
	case b == nil && ch.isRefused && !ch.introduced:
		return process{}, errAwaitsIntroduction
	case b == nil && c.now.Mono-ch.heardAt < patience:
		return process{}, errAwaitsNewcomer
	case b == nil && ch.isRefused:
		return process{}, fmt.Errorf("%w: member %v refuses this member, and has not learned of it from another "+
			"voter within %v; list this member in its Network.Peers", ErrNotRunning, ch.member, patience)
	case b == nil:
		return process{}, fmt.Errorf("%w: member %v has not answered for %v; start it first, "+
			"with a running voter among its peers and with the same ClusterID", ErrNotRunning, ch.member, patience)
	case b.mode != c.cfg.mode:
		return process{}, refused("member %v has %v, but the group has %v", ch.member, b.mode, c.cfg.mode)
	}

	ch.heardAt = c.now.Mono
	return process{member: ch.member, incarnation: b.incarnation}, nil
}

// awaitsReturn reports whether a removal lacks a majority only because running voters are outside the view, and
// should still wait for them.
func (c *changer) awaitsReturn(ch *change, cfg *viewchange.Config) bool {
	if ch.add || c.view == nil || c.now.Mono-ch.begunAt >= c.membership.stalls(rejoinStalls) {
		return false
	}

	next := ch.applyTo(cfg)
	isInView := func(id fabric.MemberID) bool { return c.rank(id) >= 0 }
	isRunning := func(id fabric.MemberID) bool { return isInView(id) || c.membership.hears(id) }
	return !next.Majority(isInView) && next.Majority(isRunning)
}

// introduce spreads the address of a newcomer that does not list this member as a peer. The voter that it does list
// then connects to it, and tells it the addresses of the others; see membership.meetVoters.
func (c *changer) introduce(ch *change, cfg *viewchange.Config) error {
	// With outdated voters, this member could replace the address of one that has been added meanwhile.
	if !ch.attempt.confirmed {
		return c.confirm(ch)
	}

	c.spreadAddress(ch, ch.applyTo(cfg))
	ch.introduced = true
	ch.heardAt = c.now.Mono
	return errAwaitsNewcomer
}

// confirm sends the message of step 1.
func (c *changer) confirm(ch *change) error {
	a := &ch.attempt
	if c.view != a.view || c.now.Mono < ch.retryAt {
		return errAwaitsView
	}

	if c.cfg.mode == modeDurable && !c.keepsCommits(ch) {
		return errAwaitsCommit
	}

	if a.seq == 0 {
		a.seq, _ = c.orderAs(fabric.ClassSafe, control{kind: kindConfirm})
	}
	if a.overdueAt == 0 {
		a.overdueAt = c.now.Mono + c.membership.stalls(confirmStalls)
	}

	// Whole windows of messages may precede the confirmation, and pass a thin link one by one. In the next view it
	// is among the first. Once is therefore enough, and each view change adds to the queue of a slow application.
	if c.now.Mono >= a.overdueAt && !ch.endedView {
		ch.endedView = true
		c.endpoint.EndView(c.now)
	}
	return errAwaitsView
}

// keepsCommits reports whether every majority of the new voters includes a member that has the committed entries.
// As in Raft, that holds if one voter changes at a time, and only after a commit with the present ones (Ongaro,
// "Consensus: Bridging Theory and Practice", 2014, section 4.1).
func (c *changer) keepsCommits(ch *change) bool {
	present := &c.view.Config
	committed := &c.commits.config
	if committed.Epoch == present.Epoch {
		return true
	}

	// An addition that blocks the commits can be undone, because a majority of the earlier voters overlaps the
	// majorities of both configurations.
	restoresVoters := !ch.add && slices.Equal(ch.applyTo(present).Voters, committed.Voters)
	return restoresVoters && committed.Epoch+1 == present.Epoch
}

// applyConfirm processes the delivery of a kindConfirm.
func (c *changer) applyConfirm(e *event) {
	c.firstCaller = cmp.Or(c.firstCaller, e.From.Member)
	c.confirmedAt = c.now.Mono

	ch := c.current
	if ch == nil || ch.attempt.view != c.view {
		return
	}

	if e.From == c.self && e.Seq == ch.attempt.seq {
		ch.attempt.confirmed = true
		ch.epoch = c.view.Config.Epoch
	}
}

// propose takes the steps 2 and 3.
func (c *changer) propose(ch *change, next *viewchange.Config) error {
	newcomer := ch.attempt.newcomer
	isRunning := func(id fabric.MemberID) bool { return c.rank(id) >= 0 || id == newcomer.member }
	switch {
	case len(next.Voters) == 0 || len(next.Voters) > viewchange.MaxMembers:
		return refused("a group has 1 to %d voters", viewchange.MaxMembers)
	case !next.Majority(isRunning):
		return fmt.Errorf("%w: the voters %v would have no majority without %v, which are not in the view; "+
			"start or remove those first, or wait until they have rejoined",
			ErrNotRunning, next.Voters, slices.DeleteFunc(slices.Clone(next.Voters), isRunning))
	}

	if ch.add {
		c.invite(ch, next)
		if b := c.membership.beaconOf(ch.member); !b.isIntact || b.savedEpoch != ch.epoch {
			return errAwaitsNewcomer
		}
	}

	// A volatile group without its state waits for all voters, so it must be able to give up an absent one.
	givesUpVoter := c.cfg.mode == modeVolatile && c.state.isStranded() && !isRunning(ch.member)
	isReady := func(id fabric.MemberID) bool { return id == newcomer.member || c.isReady(id, ch) }
	if !givesUpVoter && !next.Majority(isReady) {
		return errAwaitsState
	}

	c.endpoint.ProposeVoters(c.now, next.Voters)
	if c.firstCaller == c.self.Member {
		c.endpoint.Insist(c.now)
	}
	ch.attempt.proposed = true
	ch.attempt.proposedAt = c.now.Mono
	return errAwaitsDecision
}

// invite lets the newcomer enroll, and spreads its address.
func (c *changer) invite(ch *change, next *viewchange.Config) {
	m := c.membership
	if m.invited == ch.attempt.newcomer {
		return
	}

	c.spreadAddress(ch, next)
	m.invite(ch.attempt.newcomer)
}

// spreadAddress makes all members connect to the newcomer that next is to add.
func (c *changer) spreadAddress(ch *change, next *viewchange.Config) {
	earlier := c.membership.own.addresses.lookup(ch.member)
	c.membership.learn(address{member: ch.member, url: ch.url, epoch: next.Epoch, attempt: earlier.attempt + 1})
}

// isReady reports whether the group can rely on a present voter after the change, even if all members restart.
func (c *changer) isReady(id fabric.MemberID, ch *change) bool {
	b := c.membership.beaconOf(id)
	if b == nil || c.rank(id) < 0 || b.view.Number != c.view.Number {
		return false
	}

	lacksAddress := ch.add && b.addresses.lookup(ch.member) != c.membership.own.addresses.lookup(ch.member)
	return b.hasState && b.isIntact && !lacksAddress
}
