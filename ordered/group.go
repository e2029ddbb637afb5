package ordered

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/durable"
)

// GroupConfig configures one member of a group. Zero values select the defaults.
type GroupConfig struct {
	// Self is the ID of the local member. It is required.
	Self fabric.MemberID
	// Voters lists the initial members, at most barrier.MaxMembers. It is required and must be the
	// same on all members. Once the member knows a view, the view's configuration takes precedence.
	Voters []fabric.MemberID
	// Dir is the directory in which the member stores its incarnation number and its votes on
	// views. It is required, must not be shared, and is created if necessary. Its subdirectory "spool"
	// holds large messages, snapshots and the backlog, unencrypted, and is emptied by Open and Close.
	Dir string
	// NewMember declares that the member has never run before if Dir contains no votes. Otherwise
	// such a member is assumed to have lost its disk, and does not vote until a view contains it.
	// Setting NewMember after losing Dir lets the member vote twice, so that two different views
	// with the same number can be decided (invariant V1).
	NewMember bool

	// Network connects the members over udp, TCP, shared memory or RDMA. Its Peers are required, and
	// its Logger also receives view changes and errors. If TLS is set, it must authenticate both ends.
	Network mesh.Config
	// Attach, if not nil, opens another port to use instead of Network, such as a single fabric that
	// the program connects itself. The port must pass its input to h. The group closes it.
	Attach func(h fabric.Handler, incarnation uint64) (fabric.Port, error)

	// Snapshot and Restore enable state transfer. They must be set on all members or on none, and the
	// members of the first view must start with equal states. A member that joins later, or again,
	// gets a call of Restore, then the view in which the snapshot was taken, and then every ordered
	// message and view that follows the snapshot. Receive calls both functions, and the group
	// continues while they run.
	//
	// Snapshot captures the state that results from the ordered messages and views that Receive has
	// returned, and returns a function that writes it. That function is called once, on another
	// goroutine, while the application applies further events. It should return when a write fails, and
	// Close does not wait for it. If it fails, or if the member leaves, another member takes a new
	// snapshot.
	Snapshot func() (write func(io.Writer) error)
	// Restore replaces the whole state with a snapshot, which has been received completely and
	// verified. If Restore fails, the group closes and Receive returns the error.
	Restore func(io.Reader) error
	// MaxBacklog limits the size in bytes of the messages that are kept on disk during a state
	// transfer. A large message counts as 256 KiB. A member that exceeds the limit before it has the
	// snapshot fails. After that, it behaves as at MaxEvents. The default is 4 GiB, and the minimum is
	// 16 MiB.
	MaxBacklog int64
	// TransferTimeout is how long a large message or a snapshot may make no progress before its sender
	// abandons it. This includes the time that Snapshot takes. The default is 30s.
	TransferTimeout time.Duration

	// Endpoint holds the protocol settings. Open overwrites Self, Incarnation, Config and
	// NewMember.
	Endpoint EndpointConfig
	// MaxEvents limits the number of events queued for Receive. The default is 4096. At the limit
	// the member stops admitting frames and Send fails with ErrWindowFull. The other members then
	// wait, and exclude it after StallAfter. Frames in flight and frames delivered by a view change
	// can exceed the limit by the sum of all members' windows. The queue is also full at 64 MiB.
	MaxEvents int
}

// saveRetry is the delay before a failed write of the view state is retried.
const saveRetry = time.Second

// Defaults and limits of GroupConfig.
const (
	defaultMaxEvents       = 4096
	defaultMaxBacklog      = 4 << 30
	minBacklog             = 16 << 20
	defaultTransferTimeout = 30 * time.Second
	// minFrame is the frame size that a port must support, which fits every control message.
	minFrame = 2 << 10
)

// MaxMessage is the maximum size in bytes of a message for Send and Produce. Larger frames would
// delay the order for so long that live members are suspected. SendLarge has no limit.
const MaxMessage = 1 << 20

// ErrClosed is returned after the group has been closed.
var ErrClosed = errors.New("ordered: the group is closed")

// ErrMissed is returned by WaitDelivered if the member joined or rejoined the group after the
// requested timestamp. The application must obtain earlier messages from another member.
var ErrMissed = errors.New("ordered: member joined after the requested timestamp and may have missed messages; " +
	"use a later timestamp or another member")

// ErrTooLarge is returned if a message exceeds MaxMessage or the port's maximum frame size.
var ErrTooLarge = errors.New("ordered: message too large")

// ErrDestination is returned if the list of destinations is invalid.
var ErrDestination = errors.New("ordered: invalid destinations")

// overhead is the maximum size of the header that the group adds to a message.
const overhead = 64

// Validate applies the defaults and returns an error that lists every invalid setting.
func (c GroupConfig) Validate() error {
	errs := settingErrors{c.Endpoint.Validate()}

	if c.Self == 0 {
		errs.add("Self must be set to the local member's ID")
	}
	if len(c.Voters) == 0 || len(c.Voters) > barrier.MaxMembers {
		errs.add("%d Voters: want 1 to %d", len(c.Voters), barrier.MaxMembers)
	}
	if slices.Contains(c.Voters, 0) {
		errs.add("Voters contains the invalid member ID 0")
	}

	if c.Dir == "" {
		errs.add("Dir must be set, because a member without saved state could vote twice")
	}
	errs = append(errs, c.checkNetwork())
	if c.MaxEvents < 0 {
		errs.add("MaxEvents is %d: want a positive number", c.MaxEvents)
	}

	if (c.Snapshot == nil) != (c.Restore == nil) {
		errs.add("Snapshot and Restore must be set together")
	}
	if c.Snapshot != nil && c.Endpoint.ExternalConfig {
		errs.add("Endpoint.ExternalConfig must not be set with Snapshot, " +
			"because it lets a group start over without its state")
	}
	if c.Endpoint.Turns {
		errs.add("Endpoint.Turns must not be set, because WaitDelivered needs promises that follow the clock")
	}
	if c.MaxBacklog != 0 && c.MaxBacklog < minBacklog {
		errs.add("MaxBacklog is %d: want at least %d bytes", c.MaxBacklog, minBacklog)
	}
	if c.TransferTimeout < 0 {
		errs.add("TransferTimeout is %v: want a positive duration", c.TransferTimeout)
	}

	return errors.Join(errs...)
}

func (c GroupConfig) withDefaults() GroupConfig {
	c.MaxEvents = cmp.Or(c.MaxEvents, defaultMaxEvents)
	c.MaxBacklog = cmp.Or(c.MaxBacklog, defaultMaxBacklog)
	c.TransferTimeout = cmp.Or(c.TransferTimeout, defaultTransferTimeout)
	c.Network = c.Network.WithDefaults()
	return c
}

// A Group is the local member of a set of processes that deliver the same messages in the same
// order. It is safe for concurrent use.
//
// The goroutine that submits an input also processes it, unless another goroutine is already
// processing inputs. The processing goroutine owns the endpoint, the service and the driver. No
// lock is held during calls to the port.
type Group struct {
	cfg     GroupConfig
	started time.Time
	log     *slog.Logger
	port    fabric.Port
	loop    loop

	// These fields are owned by the goroutine that is processing inputs.
	endpoint      *Endpoint
	service       *service
	driver        *portDriver
	tickets       map[ownFrame]*Ticket // outstanding agreed and safe messages
	directTickets map[uint64]*Ticket   // outstanding FIFO and unordered messages, keyed by the port's ticket
	streams       [2]uint64            // last sequence numbers assigned to unordered and to FIFO frames
	largeSends    map[uint64]largeSend // keyed by the ID of the upload
	retryProduce  chan struct{}        // closed when blocked producers should try again; nil if there are none

	spool           *spool
	largeTurn       chan struct{} // held by the call of SendLarge whose transfer is running; capacity 1
	receiving       atomic.Bool   // a call of Receive is in progress in a group with state transfer
	snapshotWriters atomic.Int32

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

	// Delivered counts agreed and safe messages.
	Delivered uint64
	// Views counts installed views.
	Views uint64
	// Exclusions counts how often the local member was excluded from a view.
	Exclusions uint64
	// Faults counts protocol violations by peers.
	Faults uint64
	// Waited counts the messages whose delivery had to wait for a promise. It is keyed by the voter
	// that was furthest behind. A voter with a high count has a slow clock or a poor link, or sends
	// many messages itself.
	Waited map[fabric.MemberID]uint64
	// LastFault is the latest protocol violation.
	LastFault error
	// SaveError is the error of the latest write of the view state, or nil if the write succeeded.
	SaveError error

	// Joining reports that the member belongs to the view but is waiting for the group's state.
	Joining bool
	// Incoming lists the large messages and snapshots that the member is receiving.
	Incoming []Transfer
	// Backlog is the approximate size in bytes of the events that are delayed because of a state
	// transfer. It excludes the events that are already queued for Receive.
	Backlog int64
	// Snapshots counts how often the member was chosen to send the state, and Restores counts how
	// often it has received the state.
	Snapshots uint64
	Restores  uint64
	// OpenKeys is the number of keys for whose seals the member is waiting. SealedKeys counts the keys
	// that have ended, and IncompleteKeys counts those of them with missing producers.
	OpenKeys       int
	SealedKeys     uint64
	IncompleteKeys uint64
	// Warnings counts problems with state transfer and seals, such as a failed snapshot. LastWarning is
	// the latest of them. It is not cleared when the problem ends.
	Warnings    uint64
	LastWarning error
}

// A Transfer describes the progress of an incoming large message or snapshot, in bytes.
type Transfer struct {
	From     fabric.MemberID
	Snapshot bool
	Received int64
	Size     int64
}

// Open starts a member and returns without waiting for a view. The first view forms once a majority
// of the voters is running, and a member that starts later joins the next view.
func Open(cfg GroupConfig) (*Group, error) {
	g, err := openGroup(cfg)
	if err != nil && cfg.Network.Listener != nil {
		cfg.Network.Listener.Close()
	}
	return g, err
}

func openGroup(cfg GroupConfig) (*Group, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()

	started := time.Now()
	e, saved, err := openDir(&cfg, started)
	if err != nil {
		return nil, err
	}

	g := &Group{
		cfg:           cfg,
		started:       started,
		log:           cfg.Network.Logger,
		tickets:       map[ownFrame]*Ticket{},
		directTickets: map[uint64]*Ticket{},
		largeSends:    map[uint64]largeSend{},
		largeTurn:     make(chan struct{}, 1),
		saves:         make(chan []byte, 1),
		stop:          make(chan struct{}),
		closed:        make(chan struct{}),
		state:         GroupState{Waited: map[fabric.MemberID]uint64{}},
	}
	g.events.init(cfg.MaxEvents)
	g.loop.init(g)

	// The port may call the handler at once. The loop queues that input until start is done.
	g.port, err = g.openPort(e.Incarnation)
	if err != nil {
		g.loop.stop()
		return nil, fmt.Errorf("ordered: open the port: %w", err)
	}

	if err := g.start(e, saved); err != nil {
		g.loop.stop()
		return nil, errors.Join(err, g.port.Close())
	}
	return g, nil
}

// openDir begins a new incarnation in the member's directory. It returns the endpoint's
// configuration, and the saved view state if there is one.
func openDir(cfg *GroupConfig, now time.Time) (e EndpointConfig, saved []byte, err error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return e, nil, fmt.Errorf("ordered: create state directory: %w", err)
	}

	viewPath := filepath.Join(cfg.Dir, viewFile)
	saved, err = os.ReadFile(viewPath)
	absent := errors.Is(err, fs.ErrNotExist)
	if err != nil && !absent {
		return e, nil, fmt.Errorf("ordered: read view state: %w; "+
			"make the file readable, and do not delete it to restart as a new member", err)
	}

	e = cfg.Endpoint
	e.Self = cfg.Self
	e.NewMember = cfg.NewMember
	e.Config = barrier.Config{Epoch: 1, Voters: cfg.Voters}
	e.Incarnation, err = durable.NextIncarnation(filepath.Join(cfg.Dir, incarnationFile), now)
	if err != nil {
		return e, nil, fmt.Errorf("ordered: %w", err)
	}

	// Record that a new member has never voted. If it crashed before its first vote and restarted
	// without NewMember, it would otherwise appear to have lost its disk.
	if absent && cfg.NewMember {
		saved, err = barrier.InitialState(e.Settings.Settings)
		if err != nil {
			return e, nil, fmt.Errorf("ordered: %w", err)
		}
		if err := durable.Write(viewPath, saved); err != nil {
			return e, nil, fmt.Errorf("ordered: persist initial view state: %w", err)
		}
	}
	return e, saved, nil
}

// start runs the protocol on the group's port.
func (g *Group) start(e EndpointConfig, saved []byte) (err error) {
	maxFrame := g.port.Capabilities().MaxFrame
	if maxFrame < minFrame {
		return fmt.Errorf("%w: the port's MaxFrame is %d: want at least %d bytes", ErrSettings, maxFrame, minFrame)
	}

	g.endpoint, err = NewEndpoint(e, saved, g.now())
	if err != nil {
		return err
	}
	g.spool, err = openSpool(filepath.Join(g.cfg.Dir, spoolDir), g.stop)
	if err != nil {
		return fmt.Errorf("ordered: create spool directory: %w", err)
	}

	g.service = newService(serviceConfig{
		stateful:     g.cfg.Snapshot != nil,
		blockSize:    min(maxBlock, maxFrame-maxPacketHeader),
		segmentBytes: segmentBytes,
		maxBacklog:   g.cfg.MaxBacklog,
		timeout:      g.cfg.TransferTimeout,
	}, g.endpoint)
	g.driver = newPortDriver(g.endpoint, g.port)
	g.updateState(&serviceOutput{})

	g.workers.Go(g.writeVotes)
	g.workers.Go(g.loop.background)
	g.workers.Go(func() {
		g.spool.run(func(op *diskOp) {
			g.loop.post(func(now Instant) { g.service.diskDone(now, op) })
		})
	})
	g.loop.begin()
	return nil
}

const (
	viewFile        = "view"
	incarnationFile = "incarnation"
	spoolDir        = "spool"
)

func (g *Group) now() Instant {
	return Instant{Mono: time.Since(g.started), Clock: g.port.Now()}
}

// Self returns the ID of the local member.
func (g *Group) Self() fabric.MemberID { return g.cfg.Self }

// Send sends a message in total order to all members of the view, including the local one. The
// class must be fabric.ClassAgreed or fabric.ClassSafe. Send copies body, which has at most
// MaxMessage bytes.
//
// ErrWindowFull, barrier.ErrNotMember and barrier.ErrWedged are temporary. Retry the first after
// messages have been delivered, and the other two after WaitReady returns. ErrTooLarge, ErrClass
// and ErrClosed are permanent.
func (g *Group) Send(class fabric.Class, body []byte) (*Ticket, error) {
	if err := checkOrdered(class); err != nil {
		return nil, err
	}
	if most := min(MaxMessage, g.port.Capabilities().MaxFrame-overhead); len(body) > most {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit of %d; use SendLarge", ErrTooLarge, len(body), most)
	}

	t := newTicket(1)
	return t, g.loop.do(func(now Instant) error {
		seq, err := g.service.send(now, class, body)
		if err == nil {
			g.track(t, g.service.self, seq)
		}
		return err
	})
}

// SendTo sends a message to the given members, independently of views. The class must be
// fabric.ClassFIFO or fabric.ClassUnordered. A lost message is reported by the returned Ticket and
// is not retransmitted. SendTo copies body.
func (g *Group) SendTo(to []fabric.MemberID, class fabric.Class, body []byte) (*Ticket, error) {
	if class != fabric.ClassFIFO && class != fabric.ClassUnordered {
		return nil, fmt.Errorf("%w: messages of class %v go to all members, so use Send instead of SendTo",
			ErrClass, class)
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
	return t, g.loop.do(func(Instant) error { return g.sendTo(to, class, body, t) })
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
// an agreed message that announces the change. With state transfer, a member that has the state
// refuses a configuration that would remove all such members.
func (g *Group) SetConfig(cfg barrier.Config) error {
	return g.loop.do(func(now Instant) error { return g.service.setConfig(now, cfg) })
}

// State returns a snapshot of the local member's status.
func (g *Group) State() GroupState {
	g.stateMu.Lock()
	defer g.stateMu.Unlock()

	// updateState modifies Waited and Incoming in place.
	s := g.state
	s.Waited = maps.Clone(s.Waited)
	s.Incoming = slices.Clone(s.Incoming)
	return s
}

// WaitReady blocks until the local instance belongs to the view and no view change is in progress,
// so that it can send. With state transfer, it also waits until the snapshot has arrived, which
// requires the other members to call Receive. It does not wait for Restore.
func (g *Group) WaitReady(ctx context.Context) error {
	for {
		// Get the channel before reading the state, so that no change in between is missed.
		changed := g.loop.changed()
		if err := g.events.err(); err != nil {
			return err
		}
		if s := g.State(); s.Member && !s.Changing && !s.Joining {
			return nil
		}

		select {
		case <-changed:
		case <-g.stop:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Close stops the member as a crash would, except that the port notifies the peers. Pending sends
// fail with ErrClosed. Dir may be reopened once Close returns. Close must not be called from the
// group's logger.
func (g *Group) Close() error {
	if first := g.loop.stop(); !first {
		<-g.closed
		return nil
	}
	defer close(g.closed)

	// Release the port's callbacks that are blocked on the event queue before closing the port.
	g.events.close(ErrClosed)
	close(g.stop)
	err := g.port.Close()
	g.workers.Wait()
	g.loop.waitIdle()

	// No goroutine processes inputs any more, so this one owns the pending sends.
	for _, t := range g.tickets {
		t.settle(ErrClosed, false)
	}
	for _, t := range g.directTickets {
		t.settle(ErrClosed, false)
	}
	for _, send := range g.largeSends {
		send.done <- ErrClosed
	}

	_ = os.RemoveAll(g.spool.dir) // The next Open tries again.
	return err
}
