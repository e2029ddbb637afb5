package ordered

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/durable"
)

// GroupConfig configures one member of a group. Zero values select the defaults.
type GroupConfig struct {
	// Self is the ID of the local member. It is required.
	Self fabric.MemberID
	// Voters lists the initial members, at most barrier.MaxMembers. It is required and must be the
	// same on all members. Once the member knows a view, the view's configuration takes precedence.
	Voters []fabric.MemberID
	// Dir is the directory in which the member stores its incarnation number and its votes on
	// views. It is required, must not be shared, and is created if necessary.
	Dir string
	// NewMember declares that the member has never run before if Dir contains no votes. Otherwise
	// such a member is assumed to have lost its disk, and does not vote until a view contains it.
	// Setting NewMember after losing Dir lets the member vote twice, so that two different views
	// with the same number can be decided (invariant V1).
	NewMember bool
	// Attach opens the port, which must pass its input to h. It is required. The group closes the
	// port. Peers may be connected before or after Attach returns.
	Attach func(h fabric.Handler, incarnation uint64) (fabric.Port, error)

	// Endpoint holds the protocol settings. Open overwrites Self, Incarnation, Config and
	// NewMember.
	Endpoint EndpointConfig
	// MaxEvents limits the number of events queued for Receive. The default is 4096. At the limit
	// the member stops admitting frames and Send fails with ErrWindowFull. The other members then
	// wait, and exclude it after StallAfter. Frames in flight and frames delivered by a view change
	// can exceed the limit by the sum of all members' windows.
	MaxEvents int
	// Logger receives view changes and errors. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// saveRetry is the delay before a failed write of the view state is retried.
const saveRetry = time.Second

// ErrClosed is returned after the group has been closed.
var ErrClosed = errors.New("ordered: the group is closed")

// ErrMissed is returned by WaitDelivered if the member joined or rejoined the group after the
// requested timestamp. The application must obtain earlier messages from another member.
var ErrMissed = errors.New("ordered: member joined after the requested timestamp and may have missed messages; use a later timestamp or another member")

// ErrTooLarge is returned if a message exceeds the port's maximum frame size.
var ErrTooLarge = errors.New("ordered: message too large")

// ErrDestination is returned if the list of destinations is invalid.
var ErrDestination = errors.New("ordered: invalid destinations")

// overhead is the maximum size of the header that the group adds to a message.
const overhead = 64

// Validate applies the defaults and returns an error that lists every invalid setting.
func (c GroupConfig) Validate() error {
	errs := []error{c.Endpoint.Validate()}
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("%w: "+format, append([]any{ErrSettings}, args...)...))
		}
	}
	bad(c.Self == 0, "Self must be set to the local member's ID")
	bad(len(c.Voters) == 0 || len(c.Voters) > barrier.MaxMembers, "%d Voters: want 1 to %d", len(c.Voters), barrier.MaxMembers)
	bad(slices.Contains(c.Voters, 0), "Voters contains the invalid member ID 0")
	bad(c.Dir == "", "Dir must be set, because a member without saved state could vote twice")
	bad(c.Attach == nil, "Attach must be set")
	bad(c.MaxEvents < 0, "MaxEvents is %d: want a positive number", c.MaxEvents)
	return errors.Join(errs...)
}

// A Group is the local member of a set of processes that deliver the same messages in the same
// order. It is safe for concurrent use.
//
// The goroutine that submits an input also processes it, unless another goroutine is already
// processing inputs. The processing goroutine owns the endpoint and the driver. No lock is held
// during calls to the port.
type Group struct {
	cfg     GroupConfig
	started time.Time
	log     *slog.Logger
	port    fabric.Port
	loop    loop

	// These fields are owned by the goroutine that is processing inputs.
	endpoint *Endpoint
	driver   *portDriver
	tickets  map[ownFrame]*Ticket // outstanding sends of totally ordered (agreed or safe) messages
	// outstanding sends of FIFO and unordered messages, keyed by the ID given to the port
	directTickets map[uint64]*Ticket
	streams       [2]uint64 // last sequence numbers assigned to unordered and to FIFO frames
	full          bool      // the endpoint was notified that the event queue is full

	events  eventQueue
	saves   chan []byte // view state waiting to be written; capacity 1
	stop    chan struct{}
	closed  chan struct{} // closed when Close is done
	workers sync.WaitGroup

	stateMu sync.Mutex
	state   GroupState
}

// ownFrame identifies a totally ordered frame that this process has sent.
type ownFrame struct {
	generation uint32
	seq        uint64
}

// GroupState is a snapshot of the local member's status.
type GroupState struct {
	Self barrier.Instance
	// View is the latest known view. Member reports whether the local instance belongs to it. A
	// voter that does not belong to it waits to join the next view.
	View   barrier.View
	Member bool
	// Changing reports that sending is blocked, because the view is changing or the local disk is
	// stalled.
	Changing bool
	// Suspects lists the members that the local member suspects of having failed.
	Suspects []fabric.MemberID
	// Delivered counts totally ordered (agreed and safe) messages, Views counts installed views,
	// Exclusions counts how often the local member was excluded from a view, and Faults counts
	// protocol violations by peers.
	Delivered, Views, Exclusions, Faults uint64
	// Waited counts the messages whose delivery had to wait until some voter confirmed that it
	// would send nothing with an earlier timestamp. It is keyed by the voter that was furthest
	// behind. A voter with a high count has a slow clock or a poor link, or sends many messages
	// itself.
	Waited map[fabric.MemberID]uint64
	// LastFault is the latest protocol violation. SaveError is the error of the latest write of the
	// view state, or nil if the write succeeded.
	LastFault, SaveError error
}

// Open starts a member and returns without waiting for a view. The first view forms once a majority
// of the voters is running, and a member that starts later joins the next view.
func Open(cfg GroupConfig) (*Group, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.MaxEvents == 0 {
		cfg.MaxEvents = 4096
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("ordered: create state directory: %w", err)
	}
	saved, err := os.ReadFile(filepath.Join(cfg.Dir, viewFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("ordered: read view state: %w; make the file readable, and do not delete it to restart as a new member", err)
	}
	isNew := err != nil && cfg.NewMember
	started := time.Now()
	incarnation, err := durable.NextIncarnation(filepath.Join(cfg.Dir, incarnationFile), started)
	if err != nil {
		return nil, fmt.Errorf("ordered: %w", err)
	}
	g := &Group{
		cfg: cfg, started: started, log: cfg.Logger, tickets: map[ownFrame]*Ticket{}, directTickets: map[uint64]*Ticket{},
		saves: make(chan []byte, 1), stop: make(chan struct{}), closed: make(chan struct{}),
	}
	if g.log == nil {
		g.log = slog.New(slog.DiscardHandler)
	}
	g.state.Waited = map[fabric.MemberID]uint64{}
	g.events.init(cfg.MaxEvents)
	e := cfg.Endpoint
	e.Self, e.Incarnation, e.NewMember = cfg.Self, incarnation, cfg.NewMember
	e.Settings.Config = barrier.Config{Epoch: 1, Voters: cfg.Voters}
	if isNew {
		if saved, err = barrier.InitialState(e.Settings.Settings); err != nil {
			return nil, fmt.Errorf("ordered: %w", err)
		}
		if err := durable.Write(filepath.Join(cfg.Dir, viewFile), saved); err != nil {
			return nil, fmt.Errorf("ordered: persist initial view state: %w", err)
		}
	}
	g.loop.init(g)
	if g.port, err = cfg.Attach(handler{g}, incarnation); err != nil {
		g.loop.stop()
		return nil, fmt.Errorf("ordered: open network port with GroupConfig.Attach: %w", err)
	}
	if g.endpoint, err = NewEndpoint(e, saved, g.now()); err != nil {
		g.loop.stop()
		return nil, errors.Join(err, g.port.Close())
	}
	g.driver = newPortDriver(g.endpoint, g.port)
	g.updateState(nil)
	g.workers.Go(g.writeVotes)
	g.workers.Go(g.loop.background)
	g.loop.begin()
	return g, nil
}

const (
	viewFile        = "view"
	incarnationFile = "incarnation"
)

func (g *Group) now() Instant { return Instant{time.Since(g.started), g.port.Now()} }

// Self returns the ID of the local member.
func (g *Group) Self() fabric.MemberID { return g.cfg.Self }

// Send sends a message in total order to all members of the view, including the local one. The
// class must be fabric.ClassAgreed or fabric.ClassSafe. Send copies body.
//
// ErrWindowFull, barrier.ErrNotMember and barrier.ErrWedged are temporary. Retry the first after
// messages have been delivered, and the other two after WaitReady returns. ErrTooLarge, ErrClass
// and ErrClosed are permanent.
func (g *Group) Send(class fabric.Class, body []byte) (*Ticket, error) {
	if most := g.port.Capabilities().MaxFrame - overhead; len(body) > most {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrTooLarge, len(body), most)
	}
	t := newTicket(1)
	return t, g.loop.do(&request{class: class, body: body, ticket: t})
}

// SendTo sends a message to the given members, independently of views. The class must be
// fabric.ClassFIFO or fabric.ClassUnordered. A lost message is reported by the returned Ticket and
// is not retransmitted. SendTo copies body.
func (g *Group) SendTo(to []fabric.MemberID, class fabric.Class, body []byte) (*Ticket, error) {
	if class != fabric.ClassFIFO && class != fabric.ClassUnordered {
		return nil, fmt.Errorf("%w: messages of class %v go to all members, so use Send instead of SendTo", ErrClass, class)
	}
	if most := g.port.Capabilities().MaxFrame; len(body) > most {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrTooLarge, len(body), most)
	}
	for i, id := range to {
		if id == 0 || slices.Contains(to[:i], id) {
			return nil, fmt.Errorf("%w: member ID %v is zero or is listed twice", ErrDestination, id)
		}
	}
	if len(to) == 0 {
		return nil, fmt.Errorf("%w: the list is empty", ErrDestination)
	}
	t := newTicket(len(to))
	return t, g.loop.do(&request{to: slices.Clone(to), class: class, body: body, ticket: t})
}

// Receive returns the next message or view change, blocking until one is available or ctx is done.
// Each event is returned to exactly one caller. After Close, Receive returns the remaining events
// and then ErrClosed.
func (g *Group) Receive(ctx context.Context) (Event, error) {
	e, low, err := g.events.take(ctx)
	if low {
		g.loop.input(input{kind: inputDrained})
	}
	return e, err
}

// WaitDelivered blocks until Receive has returned every agreed and safe message since the member
// joined whose timestamp is at or before t. Another goroutine must be calling Receive. Members that
// stay in the same views have then received the same messages.
//
// t.Time refers to the port's clock, which is the wall clock in Unix nanoseconds on all real ports.
// WaitDelivered returns up to one IdleHeartbeat after the slowest clock in the view has reached t.
// It may return earlier, because timestamps can be ahead of all clocks.
//
// WaitDelivered keeps waiting while the member is in no view. It fails with ErrMissed, ErrClosed or
// the context's error.
func (g *Group) WaitDelivered(ctx context.Context, t fabric.Timestamp) error {
	return g.events.waitPassed(ctx, t)
}

// SetConfig changes the voters, starting with the next view. The epoch must exceed that of the
// current view's configuration. Every member should make the same call, for example on delivery of
// an agreed message that announces the change.
func (g *Group) SetConfig(cfg barrier.Config) error {
	return g.loop.do(&request{config: &cfg})
}

// State returns a snapshot of the local member's status.
func (g *Group) State() GroupState {
	g.stateMu.Lock()
	defer g.stateMu.Unlock()
	s := g.state
	s.Waited = maps.Clone(s.Waited)
	return s
}

// WaitReady blocks until the local instance belongs to the view and no view change is in progress,
// so that it can send.
func (g *Group) WaitReady(ctx context.Context) error {
	for {
		changed := g.loop.changed()
		if s := g.State(); s.Member && !s.Changing {
			return nil
		}
		select {
		case <-changed:
		case <-g.stop:
			return ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Close stops the member as a crash would, except that the port notifies the peers. Pending sends
// fail with ErrClosed. Dir may be reopened once Close returns. Close must not be called from the
// group's logger.
func (g *Group) Close() error {
	if !g.loop.stop() {
		<-g.closed
		return nil
	}
	defer close(g.closed)
	close(g.stop)
	g.events.close()
	err := g.port.Close()
	g.workers.Wait()
	g.loop.waitIdle()
	for _, t := range g.tickets {
		t.settle(ErrClosed, false)
	}
	for _, t := range g.directTickets {
		t.settle(ErrClosed, false)
	}
	return err
}
