package ordered

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A member of a view is either current or a joiner. A current member has everything that its
// application needs to reach the group's state, although some of it may still be in the backlog. A
// joiner is waiting for an archive from a current member, its donor.

// donorRetry is the minimum time between a donor's last progress and the next donor's start. It
// limits the rate of attempts if every snapshot fails.
const donorRetry = time.Second

// A joiner records which archive a member is waiting for.
type joiner struct {
	member fabric.MemberID
	donor  fabric.MemberID // 0 until one is assigned
	at     position        // value of stateTransfer.position when the donor was assigned
}

// An announcement tells the other members what a joiner still has.
type announcement struct {
	// base is the version from which the joiner can continue. It is zero if there is none.
	base version
	// last is the position of its last entry. In a durable group, that need not be committed.
	last   position
	intact bool // see logHeader.intact
}

// stateTransfer is the part of a service that decides who sends the state to whom.
//
// Invariant: at the same point in the order, all members have the same position, and all current
// members have the same joiners.
type stateTransfer struct {
	joining bool     // whether the local member is a joiner
	joiners []joiner // empty on a joiner
	// position counts the messages that change joiners: announcements, and the commits and aborts of
	// archives.
	position position

	// last is the latest entry that the member has delivered. version is the value that it had when the
	// member ceased to be current, and is zero if this process has never been current.
	last    version
	version version
	// recovery is the number of the latest view before which the group may have lost messages.
	recovery uint64

	announcements map[fabric.MemberID]announcement // of this view
	announced     bool                             // whether the local member need not announce itself
	otherMode     bool                             // whether a member of this view has another mode
	modeSent      bool

	snapshots uint64 // see GroupState.Snapshots
	restores  uint64 // see GroupState.Restores
	catchUps  uint64 // see GroupState.CatchUps
}

// installState processes a view change. previous is the view to which the local member belonged
// until now, or nil.
func (s *service) installState(in *barrier.Installed, previous *barrier.View) {
	st := &s.state
	isLateJoin := in.Member && !in.Stayed && in.View.Number > 1
	if !in.Stayed {
		s.leaveHistory(in, previous != nil && !st.joining)
		st.joining = s.cfg.mode != modeStateless && isLateJoin
	}

	e := &Event{View: in}
	st.last = st.last.next(e)
	st.position = position{view: in.View.Number}
	st.announcements = map[fabric.MemberID]announcement{}
	st.announced = !st.joining && !isLateJoin
	st.otherMode = false
	st.modeSent = false

	switch {
	case st.joining && in.Stayed:
		// If the archive is from an earlier view, this view is an ordinary entry after it.
		s.backlog.add(e)
	case st.joining:
		s.backlog.hold(st.position, s.view)
	case in.Stayed:
		s.continueInto(e, previous)
	case s.cfg.mode == modeStateless:
		s.backlog.add(e)
	case in.Member:
		// Only the members of the first view need no donor, because they start with equal states.
		if s.log != nil {
			s.log.found()
		}
		s.backlog.add(e)
	}
}

// continueInto processes the view e at a member that was current in the previous one and has stayed.
func (s *service) continueInto(e *Event, previous *barrier.View) {
	if s.log == nil && majorityHasLeft(previous, s.view) {
		e.Recovered = true
		s.state.recovery = s.view.Number
		s.warn("a majority of the voters has left before view %d, so acknowledged messages may be lost", s.view.Number)
	}

	hasLeft := func(m barrier.Instance) bool { return !slices.Contains(s.view.Members, m) }
	if slices.ContainsFunc(previous.Members, hasLeft) {
		s.retention.graceUntil = s.now.Mono + returnGrace
	}

	s.backlog.add(e)
	s.updateJoiners()
}

// majorityHasLeft reports whether the instances that belong to old but not to next form a majority of
// the voters. They may then have acknowledged a message that no other member has (invariant O4).
func majorityHasLeft(old, next *barrier.View) bool {
	return old.Config.Majority(func(id fabric.MemberID) bool {
		return slices.ContainsFunc(old.Members, func(m barrier.Instance) bool {
			return m.Member == id && !slices.Contains(next.Members, m)
		})
	})
}

// leaveHistory processes a view into which the local instance does not continue from the previous one,
// so that it may have missed entries.
func (s *service) leaveHistory(in *barrier.Installed, wasCurrent bool) {
	if s.cfg.mode == modeStateless {
		return
	}

	st := &s.state
	st.joiners = nil
	if wasCurrent {
		st.version = st.last
	}
	if last := s.history.last().version.at; in.Member && last.view >= in.View.Number {
		s.fail(fmt.Errorf("this member has entries of view %d, but the group is only at view %d; "+
			"check that no member was started with NewMember after losing its directory", last.view, in.View.Number))
	}

	// What the member held for an earlier archive is useless.
	s.backlog.discardHeld()
	add := s.backlog.add
	if s.log != nil {
		s.backlog.discardQueue() // The member announces its log, and none of this is in it.
		s.log.leave()
		add = s.log.notify
	}

	// The application must learn now that its state is stale, not only after the transfer.
	if wasCurrent || !in.Member {
		add(&Event{View: &barrier.Installed{View: in.View}, Notice: true})
	}
}

// updateJoiners lists the new members of a view, and the joiners whose donor has left, as needing a donor.
func (s *service) updateJoiners() {
	if s.cfg.mode == modeStateless {
		return
	}
	st := &s.state
	previous := s.view.Number - 1

	// A joiner that has returned as a new instance starts over.
	st.joiners = slices.DeleteFunc(st.joiners, func(j joiner) bool { return !s.presentSince(j.member, previous) })
	for i, j := range st.joiners {
		if !s.presentSince(j.donor, previous) {
			st.joiners[i] = joiner{member: j.member}
		}
	}
	for _, m := range s.view.Members {
		if !s.presentSince(m.Member, previous) {
			st.joiners = append(st.joiners, joiner{member: m.Member})
		}
	}

	for _, t := range slices.Clone(s.uploads) {
		if t.isArchive() && !slices.ContainsFunc(st.joiners, s.awaits(t)) {
			s.discardTransfer(s.self, t.id) // All its receivers have left.
		}
	}
}

// awaits returns a function that reports whether a joiner is waiting for an upload of the local member.
func (s *service) awaits(t *upload) func(joiner) bool {
	return awaitsArchive(s.self.Member, t.at, t.joiners)
}

func awaitsArchive(donor fabric.MemberID, at position, receivers []fabric.MemberID) func(joiner) bool {
	return func(j joiner) bool { return j.donor == donor && j.at == at && slices.Contains(receivers, j.member) }
}

func isJoiner(joiners []joiner, id fabric.MemberID) bool {
	return slices.ContainsFunc(joiners, func(j joiner) bool { return j.member == id })
}

// currentMembers returns the members of the view that are not joiners. The local member must be one.
func (s *service) currentMembers() []fabric.MemberID {
	return slices.DeleteFunc(memberIDs(s.view.Members), func(id fabric.MemberID) bool {
		return isJoiner(s.state.joiners, id)
	})
}

// sendAnnouncement announces, once per view, that the local member is a joiner. A new member of a group
// without state transfer announces itself too, so that the others can compare its mode.
func (s *service) sendAnnouncement() {
	st := &s.state
	if st.otherMode && !st.modeSent {
		st.modeSent = s.order(control{kind: kindMode})
	}
	if st.announced {
		return
	}

	a := announcement{base: st.version, last: st.version.at}
	if s.log != nil {
		a = announcement{base: s.log.committedVersion(), last: s.history.last().version.at, intact: s.log.intact}
	}
	st.announced = s.order(control{kind: kindJoining, announcement: a})
}

// checkMode warns, once per view, if the sender of a control message has another mode. It stops a member
// that has strayed into a durable group.
func (s *service) checkMode(from fabric.MemberID, c *control) {
	if c.mode == s.cfg.mode {
		return
	}

	err := fmt.Errorf("member %v has %v, but this member has %v; "+
		"set Snapshot, Restore and Durable on all members or on none", from, c.mode, s.cfg.mode)
	if !s.state.otherMode {
		s.state.otherMode = true
		s.warn("%w", err)
	}

	// The durable members would wait for this one's reports forever.
	if c.kind == kindReport {
		s.fail(err)
	}
}

// applyJoining processes the announcement e of a joiner.
func (s *service) applyJoining(e *Event, a announcement) {
	st := &s.state
	if _, known := st.announcements[e.From.Member]; known {
		return
	}
	st.announcements[e.From.Member] = a
	st.position.index++

	if s.log != nil {
		s.applyReport(e.From.Member, position{})
	}
	if !st.joining {
		s.assignNewJoiners()
		return
	}

	// A joiner does not know its donor. If one is assigned now, its archive ends at this mark.
	s.backlog.hold(st.position, s.view)
	if len(st.announcements) == len(s.view.Members) {
		s.recoverState()
	}
}

// assignNewJoiners assigns a donor to the joiners without one, once all of them have announced what
// they have. They can then share an archive.
func (s *service) assignNewJoiners() {
	isNew := func(j joiner) bool { return j.donor == 0 }
	for _, j := range s.state.joiners {
		if _, announced := s.state.announcements[j.member]; isNew(j) && !announced {
			return
		}
	}
	s.assignDonor(0, isNew)
}

// assignDonor makes the selected joiners wait for archives that end at the current position. Current
// members take turns in the order in which they joined. The donor is the one that follows failed,
// or the first if failed is 0.
func (s *service) assignDonor(failed fabric.MemberID, selected func(joiner) bool) {
	st := &s.state
	if !slices.ContainsFunc(st.joiners, selected) {
		return
	}

	// All current members compute this at the same point in the order, so they agree without a message.
	donors := s.currentMembers()
	slices.SortStableFunc(donors, func(a, b fabric.MemberID) int {
		return cmp.Compare(s.view.Since[s.rank(a)], s.view.Since[s.rank(b)])
	})
	next := slices.Index(donors, failed) + 1
	donor := donors[next%len(donors)] // The local member is among donors.

	var assigned []fabric.MemberID
	for i, j := range st.joiners {
		if selected(j) {
			st.joiners[i] = joiner{member: j.member, donor: donor, at: st.position}
			assigned = append(assigned, j.member)
		}
	}

	if donor == s.self.Member {
		s.donate(assigned)
	}
}

// replaceDonor processes the abort c of an archive from the given donor.
func (s *service) replaceDonor(donor fabric.MemberID, c *control) {
	s.state.position.index++
	if s.state.joining {
		// If the failed donor was this member's, the archive of the next one ends here.
		s.backlog.hold(s.state.position, s.view)
		return
	}
	s.assignDonor(donor, awaitsArchive(donor, c.at, c.receivers))
}

// applyCommitState processes the commit e of an archive, which makes its receivers current.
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

	// A member that is still listed waits for another archive.
	if s.cfg.mode == modeStateless || isJoiner(c.joiners, s.self.Member) {
		return
	}

	t := s.download(e.From, c.id)
	file := s.endTransfer(e.From, c.id)
	st.joiners = c.joiners
	st.recovery = max(st.recovery, c.recovery)
	if !st.joining {
		s.files.release(file.name) // the donor's copy
		return
	}

	// The archive includes everything before its mark.
	if t == nil || t.index == nil || !s.backlog.discardBefore(t.at) {
		s.fail(fmt.Errorf("%w: member %v committed a state that has not arrived", endpoint.ErrMalformed, e.From.Member))
		return
	}

	first := []*backlogEntry{{step: func() { s.beginArchive(t.index) }, file: file.name, size: s.cfg.segmentBytes}}
	if entries := t.index.entries; len(entries) > 0 {
		s.files.share(file.name)
		first = append(first, &backlogEntry{data: entries, file: file.name, size: len(entries)})
	}
	s.becomeCurrent(first)
}

// beginArchive prepares the history and the application for the entries of an archive.
func (s *service) beginArchive(index *archiveIndex) {
	needsSnapshot := s.needsSnapshot(index)
	if needsSnapshot && index.snapshot.name == "" {
		s.fail(fmt.Errorf("%w: the donor's entries do not continue this member's history", endpoint.ErrMalformed))
		return
	}

	if needsSnapshot {
		s.state.restores++
	} else {
		s.state.catchUps++
	}

	switch {
	case s.log != nil:
		s.log.begin(index)
	case needsSnapshot:
		s.files.release(s.history.reset(index.start)...)
		s.files.share(index.snapshot.name)
		s.emit(new(restoreEvent(snapshot{version: index.start, file: index.snapshot})))
	}
}

// needsSnapshot reports whether the local member must restore a snapshot to reach the start of an archive.
func (s *service) needsSnapshot(index *archiveIndex) bool {
	if s.log != nil {
		return s.log.needsSnapshot(index.start)
	}
	return index.start != s.history.last().version
}

// becomeCurrent ends the wait of a joiner. first leads the application to the first mark.
func (s *service) becomeCurrent(first []*backlogEntry) {
	st := &s.state
	st.joining = false
	st.announced = true

	// A loss concerns the application if it happened while this process had a state or waited for one.
	since := s.view.Since[s.rank(s.self.Member)]
	if !st.version.isZero() {
		since = st.version.at.view + 1
	}
	s.backlog.resume(first, st.recovery >= since)
}

// recoverState makes the member with the newest state current, in a view that has only joiners.
func (s *service) recoverState() {
	st := &s.state
	if err := s.checkRecovery(); err != nil {
		s.warn("no member of view %d has the current state; %v", s.view.Number, err)
		return
	}

	// MaxFunc returns the first of equal elements, so all members choose the same one.
	newest := slices.MaxFunc(memberIDs(s.view.Members), func(a, b fabric.MemberID) int {
		return st.announcements[a].last.compare(st.announcements[b].last)
	})
	if s.log == nil {
		st.recovery = s.view.Number
		s.warn("no member of view %d has the current state, so the group continues with the state of member %v, "+
			"which may lack delivered messages", s.view.Number, newest)
	}

	s.backlog.discardBefore(st.position)
	if newest != s.self.Member {
		return
	}

	// This member's history becomes that of the group, and continues with the view.
	if s.log != nil {
		s.log.matched = s.history.last().version
	}
	view := &backlogEntry{event: &Event{View: &barrier.Installed{View: s.view}}, size: s.cfg.segmentBytes}
	s.becomeCurrent([]*backlogEntry{view})

	for _, m := range s.view.Members {
		if m != s.self {
			st.joiners = append(st.joiners, joiner{member: m.Member})
		}
	}
	s.assignNewJoiners()
}

// checkRecovery returns an error if a voter that has not announced a state could have a newer one.
func (s *service) checkRecovery() error {
	cfg := &s.view.Config
	if s.log != nil {
		isIntact := func(id fabric.MemberID) bool { return s.state.announcements[id].intact }
		if cfg.Majority(isIntact) {
			return nil
		}
		return fmt.Errorf("a majority of the voters must return with intact logs, but the voters %v are absent "+
			"or have lost their directories", slices.DeleteFunc(slices.Clone(cfg.Voters), isIntact))
	}

	voters := slices.Concat(cfg.Voters, cfg.Outgoing)
	absent := slices.DeleteFunc(voters, func(id fabric.MemberID) bool { return s.rank(id) >= 0 })
	if len(absent) > 0 {
		return fmt.Errorf("start the voters %v, which may have it, or remove them with SetConfig", absent)
	}
	return nil
}

// setConfig is like Endpoint.SetConfig, but refuses to remove all members that have the state.
func (s *service) setConfig(now endpoint.Instant, cfg barrier.Config) error {
	current := s.endpoint.Barrier().Config()
	sameVoters := slices.Equal(slices.Sorted(slices.Values(cfg.Voters)), current.Voters)
	if cfg.Epoch == 0 || (cfg.Epoch == current.Epoch && !sameVoters) {
		return fmt.Errorf("%w: the epoch %d has the voters %v; use a higher one to change them",
			barrier.ErrConfig, current.Epoch, current.Voters)
	}

	if s.losesState(cfg) {
		return fmt.Errorf("%w: none of the voters %v has the group's state; "+
			"add them first, and remove the old voters when the new ones are ready", barrier.ErrConfig, cfg.Voters)
	}
	if s.log != nil {
		if err := s.checkDurableConfig(cfg); err != nil {
			return err
		}
	}
	return s.endpoint.SetConfig(now, cfg)
}

// losesState reports whether cfg is known to be a new configuration without any current member.
func (s *service) losesState(cfg barrier.Config) bool {
	// Only a current member knows who else is current.
	if s.cfg.mode == modeStateless || s.checkCurrent() != nil {
		return false
	}
	if cfg.Epoch <= s.view.Config.Epoch {
		return false
	}

	return !slices.ContainsFunc(slices.Concat(cfg.Voters, cfg.Outgoing), func(id fabric.MemberID) bool {
		return s.rank(id) >= 0 && !isJoiner(s.state.joiners, id)
	})
}
