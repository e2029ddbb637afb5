package ordered

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// Settings of a Core. Those of the barrier have no defaults; for the others zero stands for the
// default.
type Settings struct {
	barrier.Settings
	// Window is how many frames of this member may be on their way: sent, and not known to be at
	// all members. Default 1024, at most MaxWindow. WindowBytes bounds the sum of their bodies,
	// though a single larger one is allowed. Default 16 MiB, at most MaxWindowBytes. The settings
	// of members may differ.
	Window      int
	WindowBytes int
}

// The largest windows. They bound what a member keeps of another one's frames.
const (
	MaxWindow      = 1 << 14
	MaxWindowBytes = 64 << 20
)

func (s Settings) withDefaults() Settings {
	if s.Window == 0 {
		s.Window = 1024
	}
	if s.WindowBytes == 0 {
		s.WindowBytes = 16 << 20
	}
	return s
}

// validate checks the windows; the barrier checks the rest.
func (s Settings) validate() error {
	if s.Window < 1 || s.Window > MaxWindow || s.WindowBytes < 1 || s.WindowBytes > MaxWindowBytes {
		return fmt.Errorf("%w: Window %d, WindowBytes %d: want positive numbers, at most %d and %d, as others keep no more", ErrSettings, s.Window, s.WindowBytes, MaxWindow, MaxWindowBytes)
	}
	return nil
}

// Errors of Send. It also fails with barrier.ErrNoMember and barrier.ErrWedged: try again when the
// next view is installed.
var (
	// ErrWindowFull: too much is on its way. Try again when frames have been delivered.
	ErrWindowFull = errors.New("ordered: the window is full")
	// ErrClass: the class is neither agreed nor safe.
	ErrClass = errors.New("ordered: neither agreed nor safe")
	// ErrSettings: invalid settings.
	ErrSettings = errors.New("ordered: bad settings")
)

// coreOutput is what is to be done, in the order of the fields.
type coreOutput struct {
	// Save and Publish are as in barrier.Output.
	Save []byte
	// Events are deliveries and views, in order.
	Events  []Event
	Sends   []Send
	Publish bool
	// PublishTo lists the members whose frames were taken. They wait for the row, also if Publish is not set.
	PublishTo []fabric.MemberID
	// Faults name the members whose frames were dropped because they broke the rules.
	Faults []Fault
}

// Fault says how a member broke the rules.
type Fault struct {
	Member fabric.MemberID
	Err    error
}

// Event is a delivery, or a view if View is set.
type Event struct {
	// Fields of a delivery. Seq is the number that Core.Send returned to the sender, and that
	// Ticket.ID has.
	From      barrier.Instance
	Class     fabric.Class
	Seq       uint64
	Timestamp fabric.Timestamp
	// Body must not be modified.
	Body []byte
	// Safe: all members of the view are known to have the frame. It is false for a safe frame that
	// is delivered because its view ends: members that the next view leaves out may lack it.
	Safe bool
	// Relayed: another member than From sent it here, and could have made it up.
	Relayed bool
	// WaitedFor is the member whose promise was furthest from Stamp when the frame came, 0 if all had promised that much.
	WaitedFor fabric.MemberID

	// View is set for a view. If this instance did not stay from the view before to this one,
	// deliveries in between are lost to it, and nothing says which.
	View *barrier.Installed
}

// Send is a frame for some members. Do not modify what it contains.
type Send struct {
	To        []fabric.MemberID
	Class     fabric.Class
	Stream    uint64
	Timestamp fabric.Timestamp
	Body      []byte
}

// core is one member's state machine. It is not safe for concurrent use.
type core struct {
	barrier       *barrier.Core
	settings      Settings
	view          *barrier.View
	viewID        barrier.ViewID
	rank          int               // this instance's index in view.Members, -1 if it is no member
	otherMembers  []fabric.MemberID // of the view, if this instance is one
	streams       []stream          // by rank
	parked        []parkedQueue     // frames of the next view, or that cannot be taken now
	full          bool              // see SetFull
	safePublished fabric.Timestamp  // up to here others have been told that all safe frames are here
	output        coreOutput
	// repairedUpTo is the last frame of the i-th member that was sent to the j-th one for a cut, at
	// index i × members + j.
	repairedUpTo []uint64
}

// stream is what is kept of one member's frames of the view.
type stream struct {
	messages  []message // in order; those that all members have are dropped
	delivered int       // how many of messages
	bytes     int       // of messages
}

func (n *stream) add(m message) {
	n.messages, n.bytes = append(n.messages, m), n.bytes+len(m.body)
}

// isFull reports whether another message would exceed so many frames or bytes.
func (n *stream) isFull(frames, bytes int, body []byte) bool {
	return len(n.messages) >= frames || n.bytes > 0 && n.bytes+len(body) > bytes
}

// newCore returns the core of a process that has just started; see barrier.New.
func newCore(s Settings, saved []byte) (*core, error) {
	s = s.withDefaults()
	if err := s.validate(); err != nil {
		return nil, err
	}
	b, err := barrier.New(s.Settings, saved)
	if err != nil {
		return nil, err
	}
	c := &core{barrier: b, settings: s, viewID: b.ViewID(), rank: -1}
	c.view, _ = b.View()
	c.advance()
	return c, nil
}

// take returns what is to be done since the last call.
func (c *core) take() coreOutput {
	o := c.output
	c.output = coreOutput{}
	return o
}

// isIdle reports whether Take would return nothing.
func (c *core) isIdle() bool {
	d := &c.output
	return d.Save == nil && !d.Publish && len(d.Events)+len(d.Sends)+len(d.PublishTo)+len(d.Faults) == 0
}

// send numbers, stamps and sends a frame to all members of the view, this one included. now is the
// fabric's clock. The body is copied. Numbers count the frames of this instance.
func (c *core) send(now int64, class fabric.Class, body []byte) (seq uint64, err error) {
	if class != fabric.ClassAgreed && class != fabric.ClassSafe {
		return 0, fmt.Errorf("%w: %v", ErrClass, class)
	}
	if c.full {
		return 0, fmt.Errorf("%w: this member has not received what was delivered to it", ErrWindowFull)
	}
	if c.rank >= 0 {
		if own := &c.streams[c.rank]; own.isFull(c.settings.Window, c.settings.WindowBytes, body) {
			return 0, fmt.Errorf("%w: %d frames, %d bytes are not known to be at all %d members", ErrWindowFull, len(own.messages), own.bytes, len(c.view.Members))
		}
	}
	seq, stamp, err := c.barrier.AssignTimestamp(now)
	if err != nil {
		return 0, err
	}
	m := message{from: c.barrier.Self(), view: c.viewID, seq: seq, timestamp: stamp, class: class, body: bytes.Clone(body)}
	m.waitsFor = c.barrier.SlowestMember(stamp)
	c.streams[c.rank].add(m)
	if len(c.otherMembers) > 0 {
		c.emit(c.otherMembers, &m)
	}
	c.advance()
	return seq, nil
}

func (c *core) emit(to []fabric.MemberID, m *message) {
	c.output.Sends = append(c.output.Sends, Send{To: to, Class: m.class, Stream: m.seq, Timestamp: m.timestamp, Body: appendMessage(nil, m, c.barrier.Self().Member)})
}

// sendView sends the view to a member that is behind; see barrier.Core.Behind.
func (c *core) sendView(to fabric.MemberID) {
	c.output.Sends = append(c.output.Sends, Send{To: []fabric.MemberID{to}, Class: fabric.ClassAgreed, Timestamp: c.view.Floor, Body: barrier.AppendView([]byte{flagView}, c.view)})
}

// frame takes an agreed or safe frame from a peer. It keeps the frame's body. The origin of a
// forwarded frame is not authenticated; see the package documentation.
func (c *core) frame(from fabric.MemberID, f *fabric.Frame) error {
	if v, err := parseView(from, f); err != nil || v != nil {
		if err == nil {
			err = c.learn(v)
		}
		return err
	}
	if to, body := parseForwardTo(f); to != 0 {
		return c.forwardTo(from, to, &fabric.Frame{Header: f.Header, Body: body})
	}
	m, err := parseMessage(from, f)
	if err != nil {
		return err
	}
	if err := c.park(from, m); err != nil {
		return err
	}
	c.advance()
	return nil
}

// forwardTo passes a frame on at the request of a peer. The addressee would blame this member for
// a malformed frame, so that is refused here, where its sender is known.
func (c *core) forwardTo(from, to fabric.MemberID, f *fabric.Frame) error {
	if _, err := parseMessage(from, f); err != nil {
		return err
	}
	if f.Timestamp.IsZero() { // a port would send it without a stamp
		return fmt.Errorf("%w: %v asks to forward a frame with a zero stamp", ErrMalformed, from)
	}
	if to != from && slices.Contains(c.barrier.Peers(), to) { // the sender may know a newer configuration
		c.output.Sends = append(c.output.Sends, Send{To: []fabric.MemberID{to}, Class: f.Class, Stream: f.Stream, Timestamp: f.Timestamp, Body: f.Body})
	}
	return nil
}

// setFull says whether there is no room for further deliveries. Then no frame is taken or sent, so
// that memory stays bounded (F3). The others wait, and leave this member out if it lasts.
func (c *core) setFull(full bool) {
	if c.full != full {
		c.full = full
		c.advance()
	}
}

// row takes a peer's row; see barrier.Core.Row.
func (c *core) row(from fabric.MemberID, incarnation uint64, raw *fabric.Section) error {
	err := c.barrier.Row(from, incarnation, raw)
	c.advance()
	return err
}

// learn takes a view that a peer says was decided.
func (c *core) learn(v *barrier.View) error {
	err := c.barrier.Learn(v)
	c.advance()
	return err
}

// saved says that the last Output.Save is on stable storage.
func (c *core) saved() {
	c.barrier.Saved()
	c.advance()
}

// setConfig says which configuration this member has applied.
func (c *core) setConfig(cfg barrier.Config) error {
	err := c.barrier.SetConfig(cfg)
	c.advance()
	return err
}

// setSuspects says whom this member suspects.
func (c *core) setSuspects(ids []fabric.MemberID) {
	c.barrier.SetSuspects(ids)
	c.advance()
}

// setHears says whom this member hears directly.
func (c *core) setHears(ids []fabric.MemberID) {
	c.barrier.SetHears(ids)
	c.advance()
}

// propose starts a ballot for the next view if there is a reason to.
func (c *core) propose() bool {
	ok := c.barrier.Propose()
	c.advance()
	return ok
}

// promise renews this member's promise; see barrier.Core.Promise.
func (c *core) promise(now int64, ahead time.Duration) {
	c.barrier.Promise(now, ahead)
	c.advance()
}

// needs reports whether a frame that did not reach a member may still be of use to it.
func (c *core) needs(to fabric.MemberID, s *Send) bool {
	if len(s.Body) > 0 && s.Body[0] == flagView {
		return false // the view is sent again while the member's row is behind
	}
	f := fabric.Frame{Header: fabric.Header{Class: s.Class, Stream: s.Stream, Timestamp: s.Timestamp, Has: fabric.HasTimestamp}, Body: s.Body}
	m, err := parseMessage(c.barrier.Self().Member, &f)
	i, member := c.memberRank(to)
	origin, known := c.memberRank(m.from.Member)
	return err == nil && member && known && m.view == c.viewID && i != c.rank && c.barrier.Lacks(i, origin, m.seq)
}

// lost says that a send did not reach a member. It is sent again if the member needs it.
func (c *core) lost(to fabric.MemberID, s *Send) {
	if c.needs(to, s) {
		again := *s
		again.To = []fabric.MemberID{to}
		c.output.Sends = append(c.output.Sends, again)
	}
}

// resend sends frames again that a member should have by now: its port has acked some of them, and
// they were dropped all the same, for example because the member's clock was behind. They are
// frames of the origin-th member of the view, which is this one or one whose frames this one forwards.
// At most most are sent, as they may still be on their way. upTo is the number of the last one, 0
// if none was sent.
func (c *core) resend(to fabric.MemberID, origin, most int) (upTo uint64) {
	i, member := c.memberRank(to)
	if !member || i == c.rank || c.barrier.Wedged() || origin != c.rank && !slices.Contains(c.barrier.Forwards(), barrier.Forward{Origin: c.view.Members[origin].Member, To: to}) {
		return 0
	}
	for k := range c.streams[origin].messages {
		if m := &c.streams[origin].messages[k]; most > 0 && c.barrier.Lacks(i, origin, m.seq) {
			c.emit([]fabric.MemberID{to}, m)
			most, upTo = most-1, m.seq
		}
	}
	return upTo
}

// repair sends a member once more what this one has to send it for a cut.
func (c *core) repair(to fabric.MemberID) {
	if i, member := c.memberRank(to); member {
		for origin := range c.streams {
			c.repairedUpTo[origin*len(c.streams)+i] = 0
		}
		c.sendRepairs()
	}
}

// repairVia sends the same through a third member. That one need not be in the view; then it has no
// frames, and forwards none on its own.
func (c *core) repairVia(via, to fabric.MemberID) {
	for _, r := range c.barrier.Repairs() {
		for k := range c.streams[r.Origin].messages {
			if m := &c.streams[r.Origin].messages[k]; r.To == to && m.seq >= r.First && m.seq <= r.Last {
				body := binary.LittleEndian.AppendUint64([]byte{flagForwardTo}, uint64(to))
				c.output.Sends = append(c.output.Sends, Send{To: []fabric.MemberID{via}, Class: m.class, Stream: m.seq, Timestamp: m.timestamp, Body: appendMessage(body, m, 0)})
			}
		}
	}
}

func (c *core) memberRank(id fabric.MemberID) (int, bool) {
	i := slices.IndexFunc(c.view.Members, func(m barrier.Instance) bool { return m.Member == id })
	return i, i >= 0 && c.rank >= 0
}
