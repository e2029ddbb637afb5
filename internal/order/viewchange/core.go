package viewchange

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier/frontier"
	"github.com/raftdv/dv/fabric"
)

// Settings configures a Core.
type Settings struct {
	// Self is this member's ID, and Incarnation identifies its current process. Neither may be
	// zero, and the incarnation must be higher than those of the member's earlier processes.
	Self        fabric.MemberID
	Incarnation uint64
	// Config is this member's configuration. The first view is formed by members that have the same
	// configuration.
	Config Config
	// ExternalConfig indicates that the configuration is decided outside this package, for example
	// by Raft. A member without a usable view then starts over from the newest configuration, which
	// lets members that were added one at a time form a view.
	//
	// Do not set it for a group whose state exists only in the agreed order. If all members that
	// decided the first view are removed before any other member learns of it, the others start
	// again with empty state. See ViewID.Replaces.
	ExternalConfig bool
	// NewMember indicates that this member has never run before. If it is false, a member without
	// saved state is assumed to have lost its votes, and does not vote until a view contains it.
	NewMember bool
	// Now is the fabric's clock, in nanoseconds, at the start of the process. If it is zero, the
	// Core has no time until a later call provides one.
	Now int64
	// Turns suits a group in which one member at a time does most of the sending, and in which all
	// members can reach each other. It must be the same at all members. A member that has sent a frame
	// holds a turn until another one sends, and its further frames can be delivered on arrival. Promise
	// then has no effect, and frames are forwarded only for a member that is being excluded.
	Turns bool
}

// Output is the work that the caller must do, in the order of the fields.
type Output struct {
	// Save is the complete state to write to stable storage, or nil if nothing has to be written.
	// Call Saved when the write is durable.
	Save []byte
	// Installed lists the newly installed views, oldest first.
	Installed []Installed
	// Publish is true if the row has changed in a way that other members are waiting for.
	Publish bool
}

// Installed reports that a view has taken effect. View number 0 means that there is no view.
type Installed struct {
	View *View
	// Stayed is true if this instance is a member of both this view and the previous one. The
	// caller must then deliver the previous view's frames up to the per-sender counts in View.Cuts,
	// in order, before any frame of this view, and must drop the remaining ones.
	Stayed bool
	// Member is true if this instance is a member of the view. If Stayed is false, the instance
	// joined with this view and never delivers the outstanding frames of earlier views.
	Member bool
}

// Core is one member's state machine. It is not safe for concurrent use. See the package
// documentation for the responsibilities of the caller.
type Core struct {
	self  Instance
	turns bool // see Settings.Turns
	// votesLost is true if earlier votes may have been lost with the disk. The member must not
	// vote.
	votesLost bool
	// returned is true if the member left this view because it seemed to have lost its quorum, and
	// later came back to it. The member may have voted in the view before, so it does not vote
	// until the next view.
	returned       bool
	externalConfig bool   // see Settings.ExternalConfig
	abandoned      ViewID // newest view that this member abandoned; see maybeRestartViews
	// votes cast on the group's first view, kept in case the member has to vote on that view again
	initialVotes votes

	proposed   *Config // see ProposeVoters
	insists    bool    // see SetInsists
	endsView   bool    // see EndView
	savedEpoch uint64  // see SavedEpoch

	config  Config // newest configuration known to this member
	peers   []*peer
	peerIDs []fabric.MemberID // IDs of the elements of peers

	// sorted member IDs of the view's configuration; bit i of a member set refers to element i
	configIDs []fabric.MemberID
	view      *View
	viewID    ViewID
	rank      int // index of this instance in view.Members, or -1 if it is not a member

	// State of the totally ordered frames in this view. streams and memberPeers are indexed like
	// view.Members.
	clock       fabric.Timestamp // hybrid logical clock: the latest timestamp assigned, seen or promised
	sent        uint64
	promise     fabric.Timestamp
	wedged      bool
	streams     []stream
	marks       frontier.Frontier // all of a member's frames up to its mark have been admitted
	memberPeers []*peer           // nil at this member's own rank
	barrier     fabric.Timestamp

	// State of the reservation, in nanoseconds on the fabric's clock. See reservation.go.
	now              int64 // latest reading of that clock
	reservedUntil    int64 // end of the reservation on stable storage
	priorReservation int64 // the reservation that this process found when it started
	farAhead         int64 // the logical clock when it was first found far ahead of now; see reservationFor

	// State of the view change.
	votes      votes
	savedVotes votes   // votes on stable storage; only these are published
	saving     *saving // the write in progress, or nil
	unsaved    bool    // whether the state has changed since the last write began

	excluded     set      // members that the promised ballot excludes from the next view
	everExcluded set      // members excluded by any ballot promised in this view
	cut          []uint64 // cut of the promised ballot, or nil if it is not known yet
	leading      bool     // whether this process owns the promised ballot
	nextConfig   Config   // configuration proposed by this member's ballot

	// What the caller has reported, for publication in the row.
	suspects  []fabric.MemberID
	hears     []fabric.MemberID
	heartbeat uint32

	expelled []fabric.MemberID // see SetExpelled

	progress      uint64 // see Progress
	revision      uint64 // see Revision
	peersRevision uint64 // see PeersRevision
	forwards      forwardCache
	relays        relayCache

	output    Output
	lastTaken section // this member's section as of the last call to Take
	scratch   section
}

// stream tracks the totally ordered frames that one member has sent in the current view.
type stream struct {
	received      uint64           // number of consecutive frames admitted
	lastTimestamp fabric.Timestamp // timestamp of the last admitted frame
}

// votes is the state of a Paxos acceptor that is voting on the successor of view.
type votes struct {
	view     ViewID
	promised ballot
	accepted ballot
	value    *View
}

// Errors returned for rows and frames. The first three indicate a protocol violation by the sender.
var (
	// ErrUnknownMember is returned for a sender that is not in any known configuration.
	ErrUnknownMember = errors.New("viewchange: unknown member")
	// ErrRow is returned for a row that contradicts the peer's previous row or the current view.
	ErrRow = errors.New("viewchange: peer published inconsistent state")
	// ErrTimestamp is returned for a frame whose timestamp breaks its sender's promise.
	ErrTimestamp = errors.New("viewchange: frame timestamp is not above the lower bound that its sender announced")
	// ErrNotReady is wrapped by ErrNotMember and ErrWedged. Package ordered exports it.
	ErrNotReady = errors.New("ordered: not ready")
	// ErrNotMember is returned when this instance cannot send because it is not a member of a view.
	ErrNotMember = fmt.Errorf("%w: this process is not a member of the current view", ErrNotReady)
	// ErrWedged is returned when sending is temporarily blocked, because the view is changing or
	// this member's reservation has not been renewed on disk in time. The caller should retry when
	// CanSend reports true.
	ErrWedged = fmt.Errorf("%w: sending is blocked by a view change or a slow disk", ErrNotReady)
)

// New returns the Core for a process that has just started. saved is the last Output.Save that an
// earlier process wrote, or nil if there is none. The error wraps ErrConfig for invalid settings,
// ErrState or ErrView for invalid saved state, and format.ErrLater for that of a later release.
func New(s Settings, saved []byte) (*Core, error) {
	if s.Self == 0 || s.Incarnation == 0 {
		return nil, fmt.Errorf("%w: member ID %v and incarnation %x must both be nonzero",
			ErrConfig, s.Self, s.Incarnation)
	}
	if err := s.Config.validate(); err != nil {
		return nil, err
	}

	config := s.Config.sorted()
	old := &state{view: initialView(config), votesLost: !s.NewMember}
	if saved != nil {
		var err error
		old, err = parseState(saved)
		if err != nil {
			return nil, err
		}
	}

	c := &Core{
		self:             Instance{Member: s.Self, Incarnation: s.Incarnation, Generation: 1},
		turns:            s.Turns,
		votesLost:        old.votesLost,
		externalConfig:   s.ExternalConfig,
		abandoned:        old.abandoned,
		initialVotes:     old.initialVotes,
		savedEpoch:       old.votingEpoch(),
		config:           config,
		now:              s.Now,
		reservedUntil:    old.reservedUntil,
		priorReservation: old.reservedUntil,
	}
	c.enterView(old.view, false)

	// The new instance is not a member of the saved view, but it is the same acceptor, and is bound
	// by its predecessor's votes. Restore them after enterView, which resets them.
	c.returned = old.returned
	if saved != nil {
		old.votes.view = c.viewID
		c.votes = old.votes
		c.savedVotes = old.votes
		c.updatePeers()
	}

	// The view in which a process starts is not reported as installed.
	c.maybeRestartViews()
	c.output = Output{}
	c.step()
	return c, nil
}

// Self returns the current instance of this member.
func (c *Core) Self() Instance { return c.self }

// View returns the newest known view and reports whether this instance is a member of it. The
// caller must not modify the view.
func (c *Core) View() (v *View, member bool) { return c.view, c.rank >= 0 }

// ViewID returns the ID of the newest known view.
func (c *Core) ViewID() ViewID { return c.viewID }

// Wedged reports whether this member is taking part in a view change. Such a member cannot send
// totally ordered frames until the next view.
func (c *Core) Wedged() bool { return c.wedged }

// Take returns the work that has accumulated since the previous call.
func (c *Core) Take() Output {
	out := c.output
	c.output = Output{}

	current := &c.scratch
	c.fillSection(current)

	// A frame implies a promise of its own timestamp, so the promise needs a row only if it goes
	// beyond the last frame sent.
	promiseRaised := c.rank >= 0 && current.promise != c.lastTaken.promise
	promiseIsNews := promiseRaised && c.streams[c.rank].lastTimestamp.Before(current.promise)
	if promiseIsNews || current.hasNews(&c.lastTaken) {
		out.Publish = true
	}

	// Swap instead of copying, so that the two sections never share the slices that they reuse.
	c.lastTaken, c.scratch = c.scratch, c.lastTaken
	return out
}

// SetConfig records the configuration that this member has applied. It has no effect unless the
// epoch is higher than that of the newest known configuration. The error wraps ErrConfig.
func (c *Core) SetConfig(cfg Config) error {
	if err := cfg.validate(); err != nil {
		return err
	}

	if cfg.Epoch > c.config.Epoch {
		c.config = cfg.sorted()
		c.updatePeers()
		c.step()
	}
	return nil
}

// SetSuspects sets the members that the local failure detector suspects.
func (c *Core) SetSuspects(ids []fabric.MemberID) {
	c.suspects = slices.Clone(ids)
	c.revision++
	c.step()
}

// SetHeartbeat sets the maximum interval at which this member will publish its row. The interval
// is announced to peers with microsecond precision.
func (c *Core) SetHeartbeat(every time.Duration) {
	c.heartbeat = uint32(min(every/time.Microsecond, math.MaxUint32))
}

// SetHears sets the members from which this member receives traffic directly. The Core uses the
// list to choose relays for members that have no direct link.
func (c *Core) SetHears(ids []fabric.MemberID) {
	c.hears = slices.Clone(ids)
	c.revision++
}

// mask converts ids to a set, ignoring members that are not in the view's configuration.
func (c *Core) mask(ids []fabric.MemberID) (s set) {
	for _, id := range ids {
		if i := c.configIndex(id); i >= 0 {
			s |= 1 << i
		}
	}
	return s
}

// enterView resets the per-view state for v. stays is true if this instance is a member of both v
// and the previous view.
func (c *Core) enterView(v *View, stays bool) {
	previous := c.view
	if previous != nil && c.viewID.Number == 0 {
		// maybeRestartViews may bring this member back to the view 0 that it is leaving.
		c.initialVotes = c.votes
	}

	// The cuts of v refer to the ranks of its direct predecessor, and mean nothing for another view.
	// Compare both the number and the hash, because either can match without the other.
	id := v.ID()
	if previous != nil && (v.PreviousHash != c.viewID.Hash || !id.Follows(c.viewID)) {
		previous = nil
	}

	c.view = v
	c.viewID = id
	c.configIDs = v.Config.ids()
	c.returned = false
	c.rank = -1
	if v.contains(c.self) {
		c.rank, _ = v.rankOf(c.self.Member)
	}
	if v.Config.Epoch > c.config.Epoch {
		c.config = v.Config
	}

	// Each view has its own run of Paxos.
	c.votes = votes{view: c.viewID}
	if c.initialVotes.view == c.viewID {
		c.votes = c.initialVotes
	}
	c.excluded = 0
	c.everExcluded = 0
	c.cut = nil
	c.leading = false
	c.wedged = false
	c.proposed = nil
	c.insists = false
	c.endsView = false

	c.updatePeers()
	c.resetStreams(previous, stays)

	// Rows that arrived ahead of this view could not be checked against it until now.
	for _, p := range c.peers {
		p.value = nil
		if err := c.checkRow(p); err != nil {
			p.row = nil
		}
	}
	c.output.Publish = true
}

// resetStreams starts the order of the view that was just entered. previous is its direct
// predecessor, or nil if this member did not come from there.
func (c *Core) resetStreams(previous *View, stays bool) {
	v := c.view
	if !stays {
		c.sent = 0
	}

	c.streams = make([]stream, len(v.Members))
	c.marks = slices.Repeat(frontier.Frontier{v.Floor}, len(v.Members))
	for i, m := range v.Members {
		c.streams[i] = stream{lastTimestamp: v.Floor}
		if previous != nil && previous.contains(m) {
			// Sequence numbers belong to the instance, so they continue from the cut.
			k, _ := previous.rankOf(m.Member)
			c.streams[i].received = v.Cuts[k]
		}
	}

	// All timestamps of this view are above its floor (invariant B2).
	c.clock = MaxTimestamp(c.clock, v.Floor)
	c.promise = MaxTimestamp(c.promise, v.Floor)
	if c.rank >= 0 {
		c.barrier = v.Floor
	} else {
		// A non-member keeps its barrier, because a view of another origin may have a lower floor.
		// See nextView.
		c.barrier = MaxTimestamp(c.barrier, v.Floor)
	}
	c.raisePromise()
}

// adopt enters a decided view. If the view excludes this member, or the member has missed a view in
// between, the process must rejoin the group as a new instance.
func (c *Core) adopt(v *View) {
	wasMember := c.rank >= 0
	listed := v.contains(c.self)
	follows := v.ID().Follows(c.viewID)
	isSuccessor := follows && v.PreviousHash == c.viewID.Hash

	// An instance stays only if it can deliver the whole cut (invariant O1).
	continues := wasMember && listed && isSuccessor
	stays := continues && c.hasFrames(v.Cuts)

	// Any gap in its history ends the instance, even if v lists it. The others see the new generation
	// in the row, and replace the old one in the next view.
	left := wasMember && !stays
	missedView := listed && !follows
	if left || missedView {
		c.self.Generation++
	}

	// A member that once lost its disk cannot know whether it has voted in views of another origin,
	// so it stops voting again.
	if v.Origin != c.viewID.Origin && c.initialVotes.view.Origin == lostDiskOrigin {
		c.votesLost = true
	}

	c.unsaved = true
	c.install(v, stays)
	if c.rank >= 0 {
		c.regainVote()
	}
}

func (c *Core) install(v *View, stays bool) {
	c.enterView(v, stays)
	c.output.Installed = append(c.output.Installed, Installed{View: v, Stayed: stays, Member: c.rank >= 0})
}

// hasFrames reports whether this member has admitted at least cuts[i] frames from the i-th member
// of the view, for every i.
func (c *Core) hasFrames(cuts []uint64) bool {
	for i := range c.streams {
		if c.streams[i].received < cuts[i] {
			return false
		}
	}
	return true
}

// configIndex returns the member's bit position in masks, or -1 if it is not in the view's
// configuration.
func (c *Core) configIndex(id fabric.MemberID) int {
	if i, ok := slices.BinarySearch(c.configIDs, id); ok {
		return i
	}
	return -1
}

// AppendSection appends this package's section of the member's row to dst.
func (c *Core) AppendSection(dst []byte) []byte {
	c.fillSection(&c.scratch)
	return c.scratch.append(dst)
}

// fillSection writes the current state into s, reusing its slices. The exception is s.cut, which
// aliases c.cut. That is safe because the Core replaces c.cut and never modifies it.
func (c *Core) fillSection(s *section) {
	*s = section{
		view:       c.viewID,
		generation: c.self.Generation,
		sent:       c.sent,
		promise:    c.promise,
		barrier:    c.barrier,
		highest:    c.highestTimestamp(),
		heartbeat:  c.heartbeat,
		hears:      c.mask(c.hears),
		suspects:   c.mask(c.suspects),
		received:   s.received[:0],
		value:      s.value[:0],
	}

	if c.rank >= 0 {
		s.flags |= flagMember
		for i := range c.streams {
			s.received = append(s.received, c.streams[i].received)
		}
	}
	if c.wedged {
		s.flags |= flagWedged
	}
	startedOver := c.viewID.Number == 0 && c.abandoned != (ViewID{})
	if c.returned || startedOver {
		s.flags |= flagAbandoned
	}

	// Only saved votes are published. A vote that a crash could take back must not count toward any
	// majority (invariant V1).
	saved := &c.savedVotes
	if saved.view != c.viewID {
		return
	}
	s.promised = saved.promised
	s.accepted = saved.accepted

	if c.leading && saved.promised == c.votes.promised {
		s.flags |= flagLeads
		s.excluded = c.excluded
		// The cut is published separately only until a value is accepted, which contains it.
		if c.cut != nil && saved.accepted != saved.promised {
			s.flags |= flagCut
			s.cut = c.cut
		}
	}

	if saved.value != nil {
		s.flags |= flagValue
		s.value = appendValue(s.value, saved.value, c.view)
	}
}
