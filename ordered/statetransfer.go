package ordered

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// A member of a view is either current or a joiner. A current member has everything that its
// application needs to reach the group's state, although some of it may still be in the backlog. A
// joiner is waiting for a snapshot from a current member, its donor.

// donorRetry is the minimum time between a donor's last progress and the next donor's start. It
// limits the rate of attempts if every snapshot fails.
const donorRetry = time.Second

// A position identifies a point in the total order by a view's number and a count of messages in
// that view. The field that holds a position says which messages are counted.
type position struct {
	view  uint64
	index uint64
}

func (p position) isZero() bool { return p == position{} }

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.view, o.view), cmp.Compare(p.index, o.index))
}

// A joiner records which snapshot a member is waiting for.
type joiner struct {
	member fabric.MemberID
	donor  fabric.MemberID
	at     position // value of stateTransfer.position when the donor was assigned
}

func (j joiner) awaits(donor fabric.MemberID, at position) bool {
	return j.donor == donor && j.at == at
}

// stateTransfer is the part of a service that decides who sends the state to whom.
//
// Invariant: at the same point in the order, all members have the same position, and all current
// members have the same joiners.
type stateTransfer struct {
	joining bool     // whether the local member is a joiner
	joiners []joiner // empty on a joiner
	// position counts the commits and aborts of snapshots, which are the messages that change joiners.
	position position

	// version is the last point at which the local member was current, in application messages. It is
	// zero if this process has never been current. delivered counts those messages in this view.
	version   position
	delivered uint64
	// versions holds the versions that joiners have announced in this view.
	versions  map[fabric.MemberID]position
	announced bool // whether the local member has sent kindJoining or kindStateless in this view

	snapshots uint64 // see GroupState.Snapshots
	restores  uint64 // see GroupState.Restores
}

// A callback is a call of the application's Snapshot or Restore function. It is queued like an
// event, so that it happens at the right point between events. The caller of the service must call
// callbackDone when the function has returned.
type callback struct {
	upload  uint64    // the upload that is waiting for a snapshot, or 0 for Restore
	restore spoolFile // the snapshot to restore, which the caller must remove
}

// installState processes a view change. previous is the view to which the local member belonged
// until now, or nil.
func (s *service) installState(in *barrier.Installed, previous *barrier.View) {
	st := &s.state
	st.position = position{view: in.View.Number}
	st.delivered = 0
	st.versions = map[fabric.MemberID]position{}
	st.announced = false

	if !in.Stayed {
		wasCurrent := previous != nil && !st.joining

		// The member may have missed messages, so what it held for an earlier snapshot is useless. Only
		// the members of the first view need no snapshot, because they start with equal states.
		s.backlog.discardHeld()
		st.joining = s.cfg.stateful && in.Member && in.View.Number > 1
		st.joiners = nil

		if wasCurrent && st.joining {
			// The application must learn now that its state is stale, not only after the transfer.
			s.backlog.add(&Event{View: &barrier.Installed{View: in.View}})
		}
	}

	if st.joining {
		// A joiner does not know its donor. If the snapshot is from an earlier view, this view is an
		// ordinary event after it. If a donor is assigned now, the application starts at the mark.
		if in.Stayed {
			s.backlog.add(&Event{View: in})
		}
		s.backlog.hold(st.position, s.view, fabric.Timestamp{})
		return
	}

	s.backlog.add(&Event{View: in})
	if in.Member {
		st.version = st.position
	}
	if in.Stayed && s.cfg.stateful {
		s.updateJoiners()
	}
}

// updateJoiners assigns a donor to the new members of a view, and to joiners whose donor has left.
func (s *service) updateJoiners() {
	st := &s.state
	previous := s.view.Number - 1

	// A joiner that has returned as a new instance starts over.
	st.joiners = slices.DeleteFunc(st.joiners, func(j joiner) bool { return !s.presentSince(j.member, previous) })
	for _, m := range s.view.Members {
		if !s.presentSince(m.Member, previous) {
			st.joiners = append(st.joiners, joiner{member: m.Member})
		}
	}

	for _, t := range slices.Clone(s.uploads) {
		awaits := func(j joiner) bool { return j.awaits(s.self.Member, t.at) }
		if t.isSnapshot() && !slices.ContainsFunc(st.joiners, awaits) {
			s.discardTransfer(s.self, t.id) // All its receivers have left.
		}
	}

	// A new joiner has the donor 0, which is never present.
	s.assignDonor(0, func(j joiner) bool { return !s.presentSince(j.donor, previous) })
}

// assignDonor makes the selected joiners wait for a snapshot at the current position. Current
// members take turns in the order in which they joined. The donor is the one that follows failed,
// or the first if failed is 0.
func (s *service) assignDonor(failed fabric.MemberID, selected func(joiner) bool) {
	st := &s.state
	if !slices.ContainsFunc(st.joiners, selected) {
		return
	}

	// All current members compute this at the same point in the order, so they agree without a message.
	donors := slices.DeleteFunc(memberIDs(s.view.Members), func(id fabric.MemberID) bool {
		return isJoiner(st.joiners, id)
	})
	slices.SortStableFunc(donors, func(a, b fabric.MemberID) int {
		return cmp.Compare(s.view.Since[s.rank(a)], s.view.Since[s.rank(b)])
	})
	next := slices.Index(donors, failed) + 1
	donor := donors[next%len(donors)] // The local member is among donors.

	for i, j := range st.joiners {
		if selected(j) {
			st.joiners[i] = joiner{member: j.member, donor: donor, at: st.position}
		}
	}

	if donor == s.self.Member {
		st.snapshots++
		id := s.addUpload(&upload{at: st.position})
		s.backlog.add(&Event{callback: &callback{upload: id}})
	}
}

func isJoiner(joiners []joiner, id fabric.MemberID) bool {
	return slices.ContainsFunc(joiners, func(j joiner) bool { return j.member == id })
}

// replaceDonor processes the abort e of the snapshot at the given position.
func (s *service) replaceDonor(e *Event, at position) {
	s.state.position.index++
	if s.state.joining {
		// If the failed donor was this member's, the next one takes its snapshot here.
		s.backlog.hold(s.state.position, s.view, e.Timestamp)
		return
	}
	s.assignDonor(e.From.Member, func(j joiner) bool { return j.awaits(e.From.Member, at) })
}

// applyCommitState processes the commit e of a snapshot, which makes its receivers current.
func (s *service) applyCommitState(e *Event, c *control) {
	st := &s.state
	if c.at != st.position {
		// Another message has changed the joiners since the donor listed them, so it must try again.
		if t := s.upload(c.id); t != nil && e.From == s.self {
			t.ending = false
		}
		return
	}
	st.position.index++

	// A member that is still listed waits for another snapshot.
	if !s.cfg.stateful || isJoiner(c.joiners, s.self.Member) {
		return
	}

	t := s.download(e.From, c.id)
	file := s.endTransfer(e.From, c.id)
	st.joiners = c.joiners
	if !st.joining {
		s.out.remove(file.name) // the donor's copy
		return
	}

	if t != nil && t.verified {
		// The snapshot includes everything before its mark.
		if marked := s.backlog.discardBefore(t.at); marked {
			st.restores++
			s.becomeCurrent(&callback{restore: file})
			return
		}
	}
	s.fail(fmt.Errorf("%w: member %v committed a snapshot that has not arrived", ErrMalformed, e.From.Member))
}

func (s *service) becomeCurrent(restore *callback) {
	s.state.joining = false
	s.state.version = position{view: s.view.Number, index: s.state.delivered}
	s.backlog.resume(restore)
}

// sendStatus announces, once per view, that the local member is a joiner or that it cannot serve
// the joiners.
func (s *service) sendStatus() {
	st := &s.state
	if st.announced {
		return
	}

	switch {
	case st.joining:
		st.announced = s.order(control{kind: kindJoining, at: st.version})
	case !s.cfg.stateful && len(st.versions) > 0:
		st.announced = s.order(control{kind: kindStateless})
	}
}

// applyJoining records a joiner's version, and starts a recovery if all members are joiners.
func (s *service) applyJoining(from barrier.Instance, version position) {
	st := &s.state
	if _, known := st.versions[from.Member]; known {
		return
	}
	st.versions[from.Member] = version

	if st.joining && len(st.versions) >= len(s.view.Members) {
		s.recoverState()
	}
}

// recoverState makes the member with the newest state current, in a view that has only joiners.
func (s *service) recoverState() {
	st := &s.state

	// This requires all voters, because an absent one could have a newer state.
	voters := slices.Concat(s.view.Config.Voters, s.view.Config.Outgoing)
	absent := slices.DeleteFunc(voters, func(id fabric.MemberID) bool { return s.rank(id) >= 0 })
	if len(absent) > 0 {
		s.warn("no member of view %d has the current state; "+
			"start the voters %v, which may have it, or remove them with SetConfig", s.view.Number, absent)
		return
	}

	// MaxFunc returns the first of equal elements, so all members choose the same one.
	newest := slices.MaxFunc(memberIDs(s.view.Members), func(a, b fabric.MemberID) int {
		return st.versions[a].compare(st.versions[b])
	})
	s.warn("no member of view %d has the current state, so the group continues with the state of member %v, "+
		"which may lack delivered messages", s.view.Number, newest)
	s.backlog.discardBefore(st.position)
	s.backlog.recovered = true
	if newest != s.self.Member {
		return
	}

	// The application keeps the state that it has, and all other members get a snapshot of it.
	s.becomeCurrent(nil)
	for _, m := range s.view.Members {
		if m != s.self {
			st.joiners = append(st.joiners, joiner{member: m.Member})
		}
	}
	s.assignDonor(0, func(joiner) bool { return true })
}

// setConfig is like Endpoint.SetConfig, but refuses to remove all members that have the state.
func (s *service) setConfig(now Instant, cfg barrier.Config) error {
	if s.losesState(cfg) {
		return fmt.Errorf("%w: none of the voters %v has the group's state; "+
			"add them first, and remove the old voters when the new ones are ready", barrier.ErrConfig, cfg.Voters)
	}
	return s.endpoint.SetConfig(now, cfg)
}

// losesState reports whether cfg is known to be a new configuration without any current member.
func (s *service) losesState(cfg barrier.Config) bool {
	// Only a current member knows who else is current.
	if !s.cfg.stateful || s.checkCurrent() != nil {
		return false
	}
	if cfg.Epoch <= s.view.Config.Epoch {
		return false
	}

	return !slices.ContainsFunc(slices.Concat(cfg.Voters, cfg.Outgoing), func(id fabric.MemberID) bool {
		return s.rank(id) >= 0 && !isJoiner(s.state.joiners, id)
	})
}

var errSnapshotUnneeded = errors.New("ordered: the snapshot is no longer needed")

// snapshotProgress records that the application is working on the snapshot for an upload. It
// returns an error if the application should stop.
func (s *service) snapshotProgress(now Instant, id uint64) error {
	s.now = now
	t := s.upload(id)
	if t == nil || t.err != nil {
		return errSnapshotUnneeded
	}
	t.progressAt = now.Mono
	return nil
}

// snapshotWritten takes ownership of the snapshot for an upload, or records why there is none.
func (s *service) snapshotWritten(now Instant, id uint64, file spoolFile, err error) {
	unneeded := s.snapshotProgress(now, id)
	switch {
	case unneeded != nil:
		s.out.remove(file.name)
	case err != nil:
		s.abort(id, fmt.Errorf("write snapshot: %w", err))
	default:
		s.upload(id).file = file
	}
}

// callbackDone records that the application has returned from a callback.
func (s *service) callbackDone() { s.backlog.callbacks-- }

// runBacklog passes delayed events to the application as far as its queue has space.
func (s *service) runBacklog() {
	b := &s.backlog
	b.updateAllowance()
	if !s.queue.all.full && b.canRelease() {
		b.release()
	}

	if b.err != nil {
		s.fail(fmt.Errorf("access the backlog of messages: %w", b.err))
	} else if s.state.joining && b.bytes > b.limit {
		s.fail(fmt.Errorf("more than %d bytes of messages arrived during the state transfer; "+
			"raise GroupConfig.MaxBacklog or reduce the load", b.limit))
	}
	s.applyBackpressure()
}

// passed returns a timestamp up to which all messages have been queued for the application.
func (s *service) passed() fabric.Timestamp {
	// The core's answer holds only if nothing that it has delivered is still on its way to the queue.
	if s.backlog.active() || s.failure != nil || len(s.endpoint.core.output.Events) > 0 {
		return s.backlog.passed
	}
	return s.endpoint.core.deliveredUpTo()
}
