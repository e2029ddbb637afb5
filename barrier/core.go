package barrier

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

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
}

// Output is the work that the caller must do, in the order of the fields.
type Output struct {
	// Save is the complete state to write to stable storage, or nil if nothing has to be written.
	// Call Saved when the write is durable.
	Save []byte
	// Installed lists the newly installed views, oldest first.
	Installed []Installed
	// Publish is true if the row (the state that this member broadcasts) has changed in a way that
	// other members are waiting for.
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
	self Instance
	// votesLost is true if earlier votes may have been lost with the disk. The member must not
	// vote.
	votesLost bool
	// returned is true if the member left this view because it seemed to have lost its quorum, and
	// later came back to it. The member may have voted in the view before, so it does not vote
	// until the next view.
	returned       bool
	externalConfig bool   // see Settings.ExternalConfig
	abandoned      ViewID // newest view that this member abandoned; see restartViews
	// votes cast on the group's first view, kept in case the member has to vote on that view again
	initialVotes votes
	config       Config // newest configuration known to this member
	peers        []*peer
	peerIDs      []fabric.MemberID // IDs of the elements of peers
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
	memberPeers []*peer // nil at this member's own rank
	barrier     fabric.Timestamp
	now         int64 // latest reading of the fabric's clock
	// time up to which this member may assign timestamps or promise to skip them; see
	// reservation.go
	reservedUntil int64
	// upper bound on the timestamps used, or promised to be skipped, before this member restarted
	priorReservation int64
	farAhead         int64 // logical clock reading when it was first found far ahead of real time; see reservationFor

	// State of the view change.
	votes        votes
	savedVotes   votes // votes on stable storage; only these are published
	saving       *saving
	unsaved      bool
	excluded     set // members that the promised Paxos ballot excludes from the next view
	everExcluded set // members excluded by any Paxos ballot promised in this view
	// number of frames per member with which the promised Paxos ballot ends this view, or nil if
	// not yet known
	cut           []uint64
	leading       bool   // whether this process owns the Paxos ballot that it has promised
	nextConfig    Config // configuration proposed by this member's ballot
	suspects      []fabric.MemberID
	hears         []fabric.MemberID
	heartbeat     uint32
	progress      uint64    // see Progress
	revision      uint64    // see Revision
	peersRevision uint64    // see PeersRevision
	forwards      []Forward // cached result of Forwards at revision forwardsAt
	forwardsAt    uint64
	partlyCut     bool                // cached result of PartlyCut at revision forwardsAt
	relayCache    [][]fabric.MemberID // cached results of Relays at revision relaysAt, indexed like configIDs
	relaysCached  set                 // valid elements of relayCache
	relaysAt      uint64
	output        Output
	lastTaken     section // this package's part of the published state, as of the last call to Take
	scratch       section
}

// stream tracks the totally ordered frames that one member has sent in the current view.
type stream struct {
	received      uint64           // number of consecutive frames admitted
	lastTimestamp fabric.Timestamp // timestamp of the last admitted frame
	barrier       fabric.Timestamp // all of the member's frames up to this timestamp have been admitted
}

// votes is the state of a Paxos acceptor that is voting on the successor of view.
type votes struct {
	view     ViewID
	promised ballot
	accepted ballot
	value    *View
}

// Errors returned for the state and frames received from peers. The first three indicate a protocol
// violation by the sender.
var (
	// ErrUnknownMember is returned for a sender that is not in any known configuration.
	ErrUnknownMember = errors.New("barrier: unknown member")
	// ErrRow is returned for a peer's published state (its row) that contradicts the peer's
	// previous row or the current view.
	ErrRow = errors.New("barrier: peer published inconsistent state")
	// ErrTimestamp is returned for a frame whose timestamp is not later than the bound that its
	// sender had promised to stay above.
	ErrTimestamp = errors.New("barrier: frame timestamp is not above the lower bound that its sender announced")
	// ErrNotMember is returned when this instance cannot send because it is not a member of a view.
	ErrNotMember = errors.New("barrier: this process is not a member of the current view")
	// ErrWedged is returned when sending is temporarily blocked, because the view is changing or
	// the upper bound on this member's timestamps has not been renewed on disk in time. The caller
	// should retry when CanSend reports true.
	ErrWedged = errors.New("barrier: sending is blocked by a view change or a slow disk")
)

// New returns the Core for a process that has just started. saved is the last Output.Save that an
// earlier process wrote, or nil if there is none. The error wraps ErrConfig for invalid settings,
// and ErrState or ErrView for invalid saved state.
func New(s Settings, saved []byte) (*Core, error) {
	if s.Self == 0 || s.Incarnation == 0 {
		return nil, fmt.Errorf("%w: member ID %v and incarnation %x must both be nonzero", ErrConfig, s.Self, s.Incarnation)
	}
	if err := s.Config.validate(); err != nil {
		return nil, err
	}
	c := &Core{self: Instance{s.Self, s.Incarnation, 1}, votesLost: !s.NewMember, externalConfig: s.ExternalConfig, config: s.Config.sorted()}
	old := &state{view: initialView(c.config), votesLost: c.votesLost}
	if saved != nil {
		var err error
		if old, err = parseState(saved); err != nil {
			return nil, err
		}
	}
	c.reservedUntil, c.votesLost, c.abandoned, c.initialVotes = old.reservedUntil, old.votesLost, old.abandoned, old.initialVotes
	c.now, c.priorReservation = s.Now, c.reservedUntil
	c.enterView(old.view, false)
	if c.returned = old.returned; saved != nil {
		old.votes.view = c.viewID
		c.votes, c.savedVotes = old.votes, old.votes
		c.updatePeers()
	}
	c.restartViews()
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
	section := &c.scratch
	c.fillSection(section)
	// A peer that receives a frame knows that the sender's future timestamps will be later. The
	// promised lower bound on those timestamps therefore needs to be published only if it goes
	// beyond the last frame sent.
	promises := c.rank >= 0 && section.promise != c.lastTaken.promise && c.streams[c.rank].lastTimestamp.Before(section.promise)
	out.Publish = out.Publish || promises || section.hasNews(&c.lastTaken)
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

// SetHeartbeat sets the maximum interval at which this member will publish its state. The interval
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
		c.initialVotes = c.votes
	}
	id := v.ID()
	// Compare both the view's number and its predecessor's hash, because either can match without
	// the other.
	if previous != nil && (v.PreviousHash != c.viewID.Hash || !id.Follows(c.viewID)) {
		previous = nil
	}
	c.view, c.viewID, c.configIDs = v, id, v.Config.ids()
	c.rank, c.returned = -1, false
	if v.contains(c.self) {
		c.rank, _ = v.rankOf(c.self.Member)
	}
	if v.Config.Epoch > c.config.Epoch {
		c.config = v.Config
	}
	c.votes = votes{view: c.viewID}
	if c.initialVotes.view == c.viewID {
		c.votes = c.initialVotes
	}
	c.updatePeers()
	c.clock = maxTimestamp(c.clock, v.Floor)
	if !stays {
		c.sent = 0
	}
	c.streams = make([]stream, len(v.Members))
	for i, m := range v.Members {
		c.streams[i] = stream{lastTimestamp: v.Floor, barrier: v.Floor}
		if previous != nil && previous.contains(m) {
			k, _ := previous.rankOf(m.Member)
			c.streams[i].received = v.Cuts[k]
		}
	}
	c.promise, c.wedged = maxTimestamp(c.promise, v.Floor), false
	if c.rank >= 0 {
		c.barrier = v.Floor
	} else {
		// A non-member keeps its barrier, because a view that descends from a different initial
		// configuration may start at a lower timestamp. See nextView.
		c.barrier = maxTimestamp(c.barrier, v.Floor)
	}
	c.raisePromise()
	c.excluded, c.everExcluded, c.cut, c.leading = 0, 0, nil, false
	for _, p := range c.peers {
		p.value = nil
		if c.checkRow(p) != nil {
			p.row = nil
		}
	}
	c.output.Publish = true
}

// adopt enters a decided view. If the view excludes this member, or the member has missed a view in
// between, the process must rejoin the group under a new identity (Instance).
func (c *Core) adopt(v *View) {
	wasMember := c.rank >= 0
	follows := v.ID().Follows(c.viewID)
	stays := wasMember && follows && v.PreviousHash == c.viewID.Hash && v.contains(c.self) && c.hasFrames(v.Cuts)
	if wasMember && !stays || v.contains(c.self) && !follows {
		c.self.Generation++
	}
	// A member that once lost its disk cannot know whether it has voted in views that descend from
	// a different initial configuration, so it stops voting again.
	if v.Origin != c.viewID.Origin && c.initialVotes.view.Origin == math.MaxUint64 {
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

// AppendSection appends this member's membership and ordering state to dst, encoded as one section
// of the state that it publishes to its peers (its row).
func (c *Core) AppendSection(dst []byte) []byte {
	c.fillSection(&c.scratch)
	return c.scratch.append(dst)
}

// fillSection writes the current state into s, reusing its slices. The exception is s.cut, which
// aliases c.cut. That is safe because the Core replaces c.cut and never modifies it.
func (c *Core) fillSection(s *section) {
	*s = section{
		view: c.viewID, generation: c.self.Generation, sent: c.sent, promise: c.promise,
		barrier: c.barrier, highest: c.highestTimestamp(), heartbeat: c.heartbeat, hears: c.mask(c.hears), suspects: c.mask(c.suspects),
		received: s.received[:0], value: s.value[:0],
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
	if c.returned || c.viewID.Number == 0 && c.abandoned != (ViewID{}) {
		s.flags |= flagAbandoned
	}
	if d := &c.savedVotes; d.view == c.viewID {
		s.promised, s.accepted = d.promised, d.accepted
		if c.leading && d.promised == c.votes.promised {
			s.flags, s.excluded = s.flags|flagLeads, c.excluded
			// The final frame counts (the cut) are published separately only until a value is
			// accepted, because the value contains them.
			if c.cut != nil && d.accepted != d.promised {
				s.flags, s.cut = s.flags|flagCut, c.cut
			}
		}
		if d.value != nil {
			s.flags, s.value = s.flags|flagValue, appendValue(s.value, d.value, c.view)
		}
	}
}
