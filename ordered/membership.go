package ordered

import (
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// These times are in units of StallAfter.
const (
	beaconsPerStall = 2
	// beaconStalls is how long a received beacon is valid.
	beaconStalls = 2
	// divergedStalls is how long most voters must be elsewhere before a member gives up. It exceeds
	// beaconStalls, so that the last beacons of members that have crashed are not enough.
	divergedStalls = 3
)

// membership is the part of a service that exchanges beacons. Through them a member finds its group and the
// addresses of the voters, and learns that it has been invited, removed or left behind.
type membership struct {
	*local
	roster  *roster
	backlog *backlog
	log     *durableLog // nil unless the group is durable

	own    beacon            // as it was last sent, except for its addresses, which are current
	config viewchange.Config // the one under which the addresses were last pruned
	dueAt  time.Duration
	links  uint64 // value of Endpoint.LinkChanges when it was sent
	heard  map[fabric.MemberID]heardBeacon

	contacts addressBook // see meetVoters
	former   formerVoters

	invited      process // the newcomer that the local member invites, if any
	settledEpoch uint64  // see standing
	wasVoter     bool    // whether this process has been able to vote since it was last invited
	// divergedSince is when most voters were first found in another history, or never.
	divergedSince time.Duration
	stopAt        time.Duration // when the member stops because it has been removed, or never
}

type heardBeacon struct {
	*beacon
	viewID viewchange.ViewID
	at     time.Duration
}

// load initializes the membership with the addresses that an earlier process has stored.
func (m *membership) load(addresses addressBook) {
	m.own = beacon{incarnation: m.endpoint.Config().Incarnation, mode: m.cfg.mode}
	m.heard = map[fabric.MemberID]heardBeacon{}
	m.config = m.latest().Config
	m.divergedSince = never
	m.stopAt = never
	m.noteVoter()

	for _, a := range addresses {
		if a.isNeeded(&m.latest().Config) {
			m.own.addresses = append(m.own.addresses, a)
			m.connect(a)
		} else if a.member != m.id() {
			m.former.add(a)
		}
	}
}

func (m *membership) id() fabric.MemberID { return m.endpoint.Config().Self }

func (m *membership) stalls(n time.Duration) time.Duration { return n * m.endpoint.Config().StallAfter }

// latest returns the latest known view, to which the local member need not belong.
func (m *membership) latest() *viewchange.View { return m.endpoint.View() }

func (m *membership) isVoterIn(v *viewchange.View) bool {
	return slices.Contains(v.Config.Voters, m.id())
}

// beaconOf returns the valid beacon of a member, which may be the local one, or nil.
func (m *membership) beaconOf(id fabric.MemberID) *beacon {
	if id == m.id() {
		return &m.own
	}
	if h := m.heard[id]; m.now.Mono-h.at < m.stalls(beaconStalls) {
		return h.beacon
	}
	return nil
}

// hears reports whether a peer is linked and sends beacons, and belongs to no other group.
func (m *membership) hears(id fabric.MemberID) bool {
	b := m.beaconOf(id)
	return b != nil && !m.isForeign(b) && slices.Contains(m.endpoint.Linked(), id)
}

// isForeign reports whether the sender of a beacon belongs to another group than the local member.
func (m *membership) isForeign(b *beacon) bool {
	group := m.latest().Origin
	return group != 0 && b.view.Origin != 0 && b.view.Origin != group
}

// isStranger reports whether a peer is known to belong to another group.
func (m *membership) isStranger(id fabric.MemberID) bool {
	h, ok := m.heard[id]
	return ok && m.isForeign(h.beacon)
}

// receive processes the beacon of a peer.
func (m *membership) receive(from fabric.MemberID, b *beacon) {
	old := m.beaconOf(from)
	isKnown := old != nil && old.incarnation == b.incarnation
	if isKnown && b.serial <= old.serial {
		return
	}
	m.heard[from] = heardBeacon{beacon: b, viewID: b.view.ID(), at: m.now.Mono}

	if m.isForeign(b) {
		if !isKnown || !m.isForeign(old) {
			m.warn("member %v is ignored, because it belongs to the group %x and this member to %x; "+
				"check its directory", from, b.view.Origin, m.latest().Origin)
		}
		return
	}

	isInvited := b.invited == process{member: m.id(), incarnation: m.own.incarnation} && !m.isStopping()
	if isInvited || m.mustTrust(b.view) {
		m.endpoint.Trust(m.now, b.view)
	}
	if m.latest().Origin == 0 && b.view.Origin != 0 {
		m.meetVoters(b)
	}
	if b.view.Origin == 0 || b.view.Origin != m.latest().Origin {
		return
	}

	m.settledEpoch = max(m.settledEpoch, b.settledEpoch)
	for _, a := range b.addresses {
		m.learn(a)
	}

	// The invitation stays in the beacons until the addition is settled, but ends when it is decided.
	if isInvited && !m.isVoterIn(b.view) && b.view.Config.Epoch == m.latest().Config.Epoch {
		m.enroll()
	}
}

// meetVoters connects a member without a group to the voters that a peer knows, so that any of them can invite it.
// It neither stores their addresses nor passes them on, because it may yet join another group.
func (m *membership) meetVoters(b *beacon) {
	for _, a := range b.addresses {
		if m.contacts.add(a, &b.view.Config) {
			m.out.peers = append(m.out.peers, peerURL{member: a.member, url: a.url})
		}
	}
}

// mustTrust reports whether the local member should take a view from a beacon, because it may never receive the
// rows that would confirm it.
func (m *membership) mustTrust(v *viewchange.View) bool {
	known, isMember := m.endpoint.ViewChange().View()
	switch {
	case known.Origin == 0:
		return m.isVoterIn(v) // The member has lost its directory. A newcomer waits for an invitation.
	case !m.isVoterIn(v):
		return true
	}

	hasMissedVoters := known.Number == 0 || v.Config.Epoch > known.Config.Epoch
	isLeftBehind := !isMember || v.Number > known.Number+1
	return isLeftBehind && hasMissedVoters
}

// enroll lets a newcomer vote and count toward a restart, although its directory may be empty.
//
// An invitation proves that the group's voters did not include this member at some time after this process had
// started, and that they had committed without it. So nothing depends on what an earlier directory held.
func (m *membership) enroll() {
	m.wasVoter = false
	m.endpoint.Enroll(m.now)
	if m.log != nil {
		m.log.setIntact()
	}
}

// learn records the address of a member, and passes it on if it is new.
func (m *membership) learn(a address) {
	if m.own.addresses.add(a, &m.latest().Config) {
		m.connect(a)
		m.dueAt = m.now.Mono
	}
}

func (m *membership) connect(a address) {
	m.out.peers = append(m.out.peers, peerURL{
		member:         a.member,
		url:            a.url,
		isNewcomer:     a.isPending(&m.latest().Config),
		isFromAddVoter: a.epoch != 0,
	})
}

// run sends a beacon if one is due.
func (m *membership) run() {
	view := m.latest()
	if view != m.own.view {
		m.noteRemovals(&m.config, &view.Config)
		m.config = view.Config
		m.own.addresses.prune(&view.Config)
		m.learn(address{member: m.id(), url: m.cfg.url})
		m.noteVoter()
	}
	if !m.isSettled() && view.Config.Majority(m.hasSavedEpoch) {
		m.settledEpoch = view.Config.Epoch
	}

	current := m.standing()
	links := m.endpoint.LinkChanges()
	if current == m.own.standing && links == m.links && m.now.Mono < m.dueAt {
		return
	}

	m.own.standing = current
	m.links = links
	m.send()

	maps.DeleteFunc(m.heard, func(id fabric.MemberID, _ heardBeacon) bool { return m.beaconOf(id) == nil })
	m.former.addresses = slices.DeleteFunc(m.former.addresses, m.needsNoVisit)
	m.checkRemoved()
	m.checkDiverged()
}

func (m *membership) standing() standing {
	b := m.endpoint.ViewChange()
	s := standing{
		view:         m.latest(),
		savedEpoch:   b.SavedEpoch(),
		settledEpoch: m.settledEpoch,
		isWorking:    b.CanSend(),
		hasState:     m.view == m.latest() && m.roster.checkCurrent() == nil && !m.backlog.active(),
		isIntact:     b.SavedEpoch() != 0 && !m.isRemoved(),
		invited:      m.invited,
	}
	if m.log != nil {
		s.hasState = s.hasState && m.log.synced.view == m.view.Number
		s.isIntact = s.isIntact && m.log.stored.intact
	}
	return s
}

func (m *membership) send() {
	m.own.serial++
	m.dueAt = m.now.Mono + m.stalls(1)/beaconsPerStall
	if peers := m.endpoint.Linked(); len(peers) > 0 {
		m.out.packets = append(m.out.packets, fabric.Outgoing{
			To:    peers,
			Body:  appendBeacon(nil, &m.own),
			Lane:  fabric.LaneControl,
			Class: fabric.ClassAgreed,
		})
	}
}

// invite replaces the invitation in the member's beacons.
func (m *membership) invite(p process) {
	if p != m.invited {
		m.invited = p
		m.dueAt = m.now.Mono
	}
}

// isSettled reports whether the voters of the latest view no longer need the earlier ones.
func (m *membership) isSettled() bool { return m.settledEpoch >= m.latest().Config.Epoch }

func (m *membership) hasSavedEpoch(id fabric.MemberID) bool {
	epoch := m.latest().Config.Epoch
	if id == m.id() {
		return m.endpoint.ViewChange().SavedEpoch() >= epoch
	}
	b := m.beaconOf(id)
	return b != nil && !m.isForeign(b) && b.savedEpoch >= epoch
}

// noteVoter records whether the local member can vote. One with an empty directory may be a newcomer that has
// learned an outdated view with its ID, and must not conclude later that it has been removed.
func (m *membership) noteVoter() {
	if m.isVoterIn(m.latest()) && !m.endpoint.ViewChange().VotesLost() {
		m.wasVoter = true
	}
}

func (m *membership) isRemoved() bool { return m.wasVoter && !m.isVoterIn(m.latest()) }

// isStopping reports whether the member is about to stop. It then accepts no invitation, which may be meant for its
// replacement.
func (m *membership) isStopping() bool { return m.stopAt != never }

// checkRemoved stops a member that has been removed. Until the change is settled, the other members may need its
// vote to decide the change again after a crash.
func (m *membership) checkRemoved() {
	isDone := m.isRemoved() && m.isSettled() && m.hasSavedEpoch(m.id())
	if !isDone && !m.isStopping() {
		return
	}

	// The voters keep visiting this member unless they get its beacon, and their links may only be coming up. It
	// therefore stays until its next beacon is due.
	m.stopAt = min(m.stopAt, m.dueAt)
	m.dueAt = m.stopAt
	if m.now.Mono >= m.stopAt {
		m.fail(ErrRemoved)
	}
}

// checkDiverged stops a member whose view can have no successor, because most of its voters have another history.
func (m *membership) checkDiverged() {
	cfg := &m.latest().Config
	if !cfg.Majority(m.hasOtherHistory) {
		m.divergedSince = never
		return
	}

	m.divergedSince = min(m.divergedSince, m.now.Mono)
	if m.now.Mono-m.divergedSince >= m.stalls(divergedStalls) {
		m.fail(diverged("most of the voters %v have founded another group, or have forgotten view %d",
			cfg.Voters, m.latest().Number))
	}
}

// hasOtherHistory reports whether a peer belongs to another group, or works in a view that is neither the local
// member's nor a later one. A voter that has accepted the local view can never do that.
func (m *membership) hasOtherHistory(id fabric.MemberID) bool {
	h, ok := m.heard[id]
	if !ok {
		return false
	}

	b := m.endpoint.ViewChange()
	isElsewhere := h.viewID != b.ViewID() && !h.viewID.Replaces(b.ViewID())

	// Rows overtake the beacons that wait in a queue.
	isOutdated := b.HasReached(id, h.incarnation)
	return m.isForeign(h.beacon) || (h.isWorking && isElsewhere && !isOutdated)
}
