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

// GroupConfig are the settings of a group's member. Zero stands for the default.
type GroupConfig struct {
	// Self is this member. Required.
	Self fabric.MemberID
	// Voters are the members of the group when it begins, at most barrier.MaxMembers; the same at
	// all of them. Once this member knows a view, that decides. Required.
	Voters []fabric.MemberID
	// Dir is a directory of this member alone. It keeps what has to outlive the process: the
	// incarnation, and votes on views. It is created if it does not exist. Required.
	Dir string
	// NewMember: if Dir holds no votes, this member never ran before. Without it such a member is
	// taken for one that lost its disk, and does not vote on views until one contains it. With it,
	// losing Dir can break the order (V1), as the member may vote twice.
	NewMember bool
	// Attach opens the port, which calls h from then on. The group closes the port. Peers may be
	// connected before or after Attach returns. Required.
	Attach func(h fabric.Handler, incarnation uint64) (fabric.Port, error)

	// Endpoint holds the endpoint's settings. Open sets Self, Incarnation, Config and NewMember.
	Endpoint EndpointConfig
	// MaxEvents bounds the deliveries that wait for Receive. When it is reached, this member takes
	// nothing more from the others and Send fails with ErrWindow; the others wait, and leave it out
	// after StallAfter. Frames that are on their way at that moment, and that a view change has to
	// deliver, may exceed it by the windows of all members. Default 4096.
	MaxEvents int
	// Logger defaults to none.
	Logger *slog.Logger
}

// saveRetry is the pause after votes could not be written.
const saveRetry = time.Second

// ErrClosed: Close was called.
var ErrClosed = errors.New("ordered: the group is closed")

// ErrMissed: this member joined the group, or joined it again, after the instant that was asked for. What
// was sent before it has to get from another member.
var ErrMissed = errors.New("ordered: this member may have missed messages up to that stamp: ask for a later one, or another member")

// ErrTooLarge: the port does not carry bodies of that size.
var ErrTooLarge = errors.New("ordered: too large for the port")

// ErrDestination: the list of destinations is invalid.
var ErrDestination = errors.New("ordered: bad destinations")

// overhead is the most that the group adds to a body.
const overhead = 64

// Validate returns all faults of the settings, after defaults are filled in.
func (c GroupConfig) Validate() error {
	errs := []error{c.Endpoint.Validate()}
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("%w: "+format, append([]any{ErrSettings}, args...)...))
		}
	}
	bad(c.Self == 0, "Self is 0: set it to this member's id")
	bad(len(c.Voters) == 0 || len(c.Voters) > barrier.MaxMembers, "%d Voters: want 1 to %d", len(c.Voters), barrier.MaxMembers)
	bad(slices.Contains(c.Voters, 0), "Voters contains 0, which is no member id")
	bad(c.Dir == "", "Dir is empty: a member that keeps nothing could vote twice")
	bad(c.Attach == nil, "Attach is nil: a member needs a port")
	bad(c.MaxEvents < 0, "MaxEvents is %d: want a positive number", c.MaxEvents)
	return errors.Join(errs...)
}

// Group is a member of a group of processes that all deliver the same messages in the same order.
// Its methods may be called concurrently.
//
// Whoever calls into it, a user or the port, also does the work that results, unless another
// goroutine is already working; then that one does it. The one that works owns endpoint and driver
// (loop.running). No lock is held while the port is called.
type Group struct {
	cfg     GroupConfig
	started time.Time
	log     *slog.Logger
	port    fabric.Port
	loop    loop

	// Owned by whoever runs the loop.
	endpoint      *Endpoint
	driver        *portDriver
	tickets       map[ownFrame]*Ticket // of agreed and safe frames
	directTickets map[uint64]*Ticket   // of fifo and unordered frames, by their number at the port
	streams       [2]uint64            // last sequence numbers of unordered and fifo frames
	full          bool                 // events are full, and the endpoint knows

	events  eventQueue
	saves   chan []byte // votes to write; holds one
	stop    chan struct{}
	closed  chan struct{} // closed when Close is done
	workers sync.WaitGroup

	stateMu sync.Mutex
	state   GroupState
}

// ownFrame identifies an agreed or safe frame of this process.
type ownFrame struct {
	generation uint32
	seq        uint64
}

// GroupState is what a group knows of itself.
type GroupState struct {
	Self barrier.Instance
	// View is the newest known view. Member says whether this instance belongs to it; if not, it
	// waits to join the next one.
	View   barrier.View
	Member bool
	// Changing: nothing can be sent now, because the view is changing, or because this member's
	// disk is far behind.
	Changing bool
	// Suspects lists whom this member suspects.
	Suspects []fabric.MemberID
	// Delivered counts agreed and safe frames; Views the installed views; Left how often a view
	// left this member out; Faults how often peers broke the rules.
	Delivered, Views, Exclusions, Faults uint64
	// Waited counts the delivered messages that had to wait for a promise, by the voter whose promise was furthest behind. One that
	// stands out has a clock that is behind, a bad link, or sends much itself.
	Waited map[fabric.MemberID]uint64
	// LastFault is the newest fault. SaveError is why the last write of votes failed, nil if it did
	// not.
	LastFault, SaveError error
}

// Open starts a member. It joins the first view as soon as a majority of the voters is there, or
// the next view.
func Open(cfg GroupConfig) (*Group, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.MaxEvents == 0 {
		cfg.MaxEvents = 4096
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("ordered: the member's directory: %w", err)
	}
	saved, err := os.ReadFile(filepath.Join(cfg.Dir, viewFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("ordered: read the member's votes: %w: make the file readable; do not delete it and start the member as a new one", err)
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
			return nil, fmt.Errorf("ordered: save that this member is new: %w", err)
		}
	}
	g.loop.init(g)
	if g.port, err = cfg.Attach(handler{g}, incarnation); err != nil {
		g.loop.stop()
		return nil, fmt.Errorf("ordered: attach the port: %w", err)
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

// Self is this member.
func (g *Group) Self() fabric.MemberID { return g.cfg.Self }

// Send sends a message to all members of the view, this one included, in the agreed order. class is
// fabric.ClassAgreed or fabric.ClassSafe. The body is copied.
//
// Errors: after ErrWindow (too much is on its way), barrier.ErrNoMember and barrier.ErrWedged (no
// view, or it is changing) try again later; WaitReady says when. ErrTooLarge, ErrClass and
// ErrClosed are final.
func (g *Group) Send(class fabric.Class, body []byte) (*Ticket, error) {
	if most := g.port.Capabilities().MaxFrame - overhead; len(body) > most {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(body), most)
	}
	t := newTicket(1)
	return t, g.loop.do(&request{class: class, body: body, ticket: t})
}

// SendTo sends a message to some members. class is fabric.ClassFIFO (in the order of this member's
// messages to them) or fabric.ClassUnordered. It does not depend on views. A lost message is not
// sent again; the ticket says so. The body is copied.
func (g *Group) SendTo(to []fabric.MemberID, class fabric.Class, body []byte) (*Ticket, error) {
	if class != fabric.ClassFIFO && class != fabric.ClassUnordered {
		return nil, fmt.Errorf("%w: %v goes to all members: use Send", ErrClass, class)
	}
	if most := g.port.Capabilities().MaxFrame; len(body) > most {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(body), most)
	}
	for i, id := range to {
		if id == 0 || slices.Contains(to[:i], id) {
			return nil, fmt.Errorf("%w: destination %v is 0, or listed twice", ErrDestination, id)
		}
	}
	if len(to) == 0 {
		return nil, fmt.Errorf("%w: the list is empty", ErrDestination)
	}
	t := newTicket(len(to))
	return t, g.loop.do(&request{to: slices.Clone(to), class: class, body: body, ticket: t})
}

// Receive returns the next event, a message or a view. It waits until there is one or the context
// ends. Each event goes to one caller. After Close it returns what is left, then ErrClosed.
func (g *Group) Receive(ctx context.Context) (Event, error) {
	e, low, err := g.events.take(ctx)
	if low {
		g.loop.input(input{kind: inputDrained})
	}
	return e, err
}

// WaitDelivered is a barrier: it returns when Receive has returned all agreed and safe messages that are stamped up to t, since this
// member joined. So it needs another goroutine that receives. Members that stay in the same views have received the same ones.
//
// t.Time is the port's clock; on all real ports that is the wall clock, in Unix nanoseconds. It passes when the slowest clock of the
// view has, and up to an IdleBeat later. It may pass early, as stamps may be ahead of all clocks: Event.Stamp is not when a message was sent.
//
// It waits while this member is in no view. Errors: ErrMissed, ErrClosed, and the context's.
func (g *Group) WaitDelivered(ctx context.Context, t fabric.Timestamp) error {
	return g.events.waitPassed(ctx, t)
}

// SetConfig sets the voters, from the next view on. The epoch has to be above that of the view's
// configuration. Do the same at all members, for example when each of them delivers an agreed
// message that says so.
func (g *Group) SetConfig(cfg barrier.Config) error {
	return g.loop.do(&request{config: &cfg})
}

// State returns what the group knows of itself.
func (g *Group) State() GroupState {
	g.stateMu.Lock()
	defer g.stateMu.Unlock()
	s := g.state
	s.Waited = maps.Clone(s.Waited)
	return s
}

// WaitReady waits until a message can be sent: this instance is a member of the view, which is not
// changing.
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

// Close ends the member as a crash would, except that the port tells the peers. Open tickets fail
// with ErrClosed. When it returns, Dir may be opened again. Do not call it from the group's own
// logger.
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
