package barrier

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Settings of a Core.
type Settings struct {
	// Self is this member. Incarnation is its process's, which is never used again.
	Self        fabric.MemberID
	Incarnation uint64
	// Config is this member's configuration. The first view is formed by members that have the same
	// one.
	Config Config
	// ExternalConfig: the configuration is decided outside of this package, as by Raft. A member
	// that knows no view then moves on to the newest configuration; members that were added one
	// after the other find each other that way.
	//
	// Do not set it for a group whose state is kept in the agreed order alone: if all that decided
	// the first view are removed before anybody else hears of it, the others start again from
	// nothing. See ViewID.Replaces.
	ExternalConfig bool
	// NewMember: this member never ran before. Without it, a member that has no saved state may
	// have voted earlier, so it does not vote until a view contains it.
	NewMember bool
	// Now is the fabric's clock at the start of the process. With 0 the member knows no time until
	// it is told one.
	Now int64
}

// Output is what is to be done, in the order of the fields.
type Output struct {
	// Save is the whole state to write to stable storage; call Saved afterwards. Nil: nothing new.
	Save []byte
	// Installed lists the new views, in order.
	Installed []Installed
	// Publish: the row has news that other members wait for.
	Publish bool
}

// Installed says that a view is in force. View number 0 means that there is no view.
type Installed struct {
	View *View
	// Stayed: this instance is a member of this view and of the one before. It delivers the frames
	// up to View.Cuts, in their order, before anything of this view, and drops the frames beyond.
	Stayed bool
	// Member: this instance is a member of the view. If Stayed is false it joined with this view,
	// and misses what it had not delivered of earlier ones.
	Member bool
}

// Core is one member's state machine. It is not safe for concurrent use. The package comment says
// what its caller has to do.
type Core struct {
	self           Instance
	votesLost      bool   // earlier votes may be lost with the disk: it does not vote
	returned       bool   // it had abandoned this view and came back; it may have voted here, so it does not vote until the next view
	externalConfig bool   // see Settings.ExternalConfig
	abandoned      ViewID // the newest view that it gave up, see restartViews
	initialVotes   votes  // votes in the last view 0 that it was in, to which it may return
	config         Config // newest configuration that this member was told
	peers          []*peer
	peerIDs        []fabric.MemberID // ids of peers
	configIDs      []fabric.MemberID // of the view's configuration, sorted; masks in rows are over them
	view           *View
	viewID         ViewID
	rank           int // this instance's index in view.Members, -1 if it is no member

	// Streams of agreed frames. streams and memberPeers are indexed by rank in the view.
	clock            fabric.Timestamp // hybrid logical clock: the latest stamp that was given, seen or promised
	sent             uint64
	promise          fabric.Timestamp
	wedged           bool
	streams          []stream
	memberPeers      []*peer // nil for this member
	barrier          fabric.Timestamp
	now              int64 // latest reading of the fabric's clock
	reservedUntil    int64 // as saved, see lease.go
	priorReservation int64 // earlier processes of this member promised nothing later
	farAhead         int64 // see leaseUntil

	// View change.
	votes         votes
	savedVotes    votes // votes on stable storage, which rows may show
	saving        *saving
	unsaved       bool
	excluded      set      // whom the promised ballot leaves out
	everExcluded  set      // whom any promised ballot of this view left out
	cut           []uint64 // of the promised ballot, nil while it has none
	leading       bool     // this process owns the promised ballot
	nextConfig    Config   // of the ballot that is led here
	suspects      []fabric.MemberID
	hears         []fabric.MemberID
	heartbeat     uint32
	progress      uint64    // see Progress
	revision      uint64    // see Revision
	peersRevision uint64    // see PeersRevision
	forwards      []Forward // cache of Forwards, as of revision forwardsAt
	forwardsAt    uint64
	partlyCut     bool                // likewise, of PartlyCut
	relayCache    [][]fabric.MemberID // cache of Relays by index in configIDs, as of revision relaysAt
	relaysCached  set                 // which of relayCache are valid
	relaysAt      uint64
	output        Output
	lastTaken     section // the row's section at the last Take
	scratch       section
}

// stream is what is known of one member's agreed frames in this view.
type stream struct {
	received      uint64           // number of frames that are here, without a gap
	lastTimestamp fabric.Timestamp // of the last of them
	barrier       fabric.Timestamp // everything of this member stamped at or before it is here
}

// votes is a Paxos acceptor's state: its votes on the successor of the view named here.
type votes struct {
	view     ViewID
	promised ballot
	accepted ballot
	value    *View
}

// Errors of rows and frames. The first three mean that the sender broke the protocol.
var (
	// ErrUnknownMember: the sender is in no configuration that is known here.
	ErrUnknownMember = errors.New("barrier: unknown member")
	// ErrRow: a row contradicts the one before it.
	ErrRow = errors.New("barrier: row does not follow the one before")
	// ErrTimestamp: an agreed frame breaks its sender's promise.
	ErrTimestamp = errors.New("barrier: stamp breaks a promise")
	// ErrNotMember: this instance is no member of a view, and cannot send.
	ErrNotMember = errors.New("barrier: not a member of a view")
	// ErrWedged: the view is changing, or this member's disk is far behind (see lease.go). Send
	// again when that is over.
	ErrWedged = errors.New("barrier: the view is changing, or the disk is behind")
)

// New returns the core of a process that has just started. saved is the last Output.Save of an
// earlier process, nil if there is none.
func New(s Settings, saved []byte) (*Core, error) {
	if s.Self == 0 || s.Incarnation == 0 {
		return nil, fmt.Errorf("%w: self %v, incarnation %x: neither may be 0", ErrConfig, s.Self, s.Incarnation)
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

// Self is this instance.
func (c *Core) Self() Instance { return c.self }

// View is the newest known view; member says whether this instance belongs to it. Do not modify it.
func (c *Core) View() (v *View, member bool) { return c.view, c.rank >= 0 }

// ViewID names that view.
func (c *Core) ViewID() ViewID { return c.viewID }

// Wedged reports whether the view is changing: nothing can be stamped until the next one.
func (c *Core) Wedged() bool { return c.wedged }

// Take returns what is to be done since the last call.
func (c *Core) Take() Output {
	out := c.output
	c.output = Output{}
	section := &c.scratch
	c.fillSection(section)
	// Own frames already tell others their stamps; only a promise beyond them is news.
	promises := c.rank >= 0 && section.promise != c.lastTaken.promise && c.streams[c.rank].lastTimestamp.Before(section.promise)
	out.Publish = out.Publish || promises || section.hasNews(&c.lastTaken)
	c.lastTaken, c.scratch = c.scratch, c.lastTaken
	return out
}

// SetConfig says which configuration this member has applied. One that is older than the view's has
// no effect.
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

// SetSuspects says whom this member suspects, by its own observation.
func (c *Core) SetSuspects(ids []fabric.MemberID) {
	c.suspects = slices.Clone(ids)
	c.revision++
	c.step()
}

// SetHeartbeat says how often this member publishes its row at least. Rows tell it with microsecond
// precision.
func (c *Core) SetHeartbeat(every time.Duration) {
	c.heartbeat = uint32(min(every/time.Microsecond, math.MaxUint32))
}

// SetHears says whom this member hears directly. Relays are chosen by that.
func (c *Core) SetHears(ids []fabric.MemberID) {
	c.hears = slices.Clone(ids)
	c.revision++
}

// mask is the set of those ids that are in the view's configuration.
func (c *Core) mask(ids []fabric.MemberID) (s set) {
	for _, id := range ids {
		if i := c.configIndex(id); i >= 0 {
			s |= 1 << i
		}
	}
	return s
}

// enterView starts a view. stays: this instance was a member of the one before, too.
func (c *Core) enterView(v *View, stays bool) {
	previous := c.view
	if previous != nil && c.viewID.Number == 0 {
		c.initialVotes = c.votes
	}
	id := v.ID()
	if previous != nil && (v.PreviousHash != c.viewID.Hash || !id.Follows(c.viewID)) { // the number may follow without the hash, and the other way round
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
	} else { // a floor of another origin may be lower; see nextView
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

// adopt enters a view that was decided. This instance ends if the view leaves it out, or if it
// missed a view in between; the process goes on as the next one.
func (c *Core) adopt(v *View) {
	wasMember := c.rank >= 0
	follows := v.ID().Follows(c.viewID)
	stays := wasMember && follows && v.PreviousHash == c.viewID.Hash && v.contains(c.self) && c.hasFrames(v.Cuts)
	if wasMember && !stays || v.contains(c.self) && !follows {
		c.self.Generation++
	}
	if v.Origin != c.viewID.Origin && c.initialVotes.view.Origin == math.MaxUint64 { // earlier instances can have known any view of another origin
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

// hasFrames reports whether all frames up to the cuts are here.
func (c *Core) hasFrames(cuts []uint64) bool {
	for i := range c.streams {
		if c.streams[i].received < cuts[i] {
			return false
		}
	}
	return true
}

// configIndex is a member's bit in masks, -1 if it has none.
func (c *Core) configIndex(id fabric.MemberID) int {
	if i, ok := slices.BinarySearch(c.configIDs, id); ok {
		return i
	}
	return -1
}

// AppendSection appends this package's section of the row, header included.
func (c *Core) AppendSection(dst []byte) []byte {
	c.fillSection(&c.scratch)
	return c.scratch.append(dst)
}

// fillSection writes the current state into s and reuses its slices. s.cut is the exception: it is
// shared with the core, which replaces it and never modifies it.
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
			if c.cut != nil && d.accepted != d.promised { // an accepted value contains the cut
				s.flags, s.cut = s.flags|flagCut, c.cut
			}
		}
		if d.value != nil {
			s.flags, s.value = s.flags|flagValue, appendValue(s.value, d.value, c.view)
		}
	}
}
