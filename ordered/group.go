package ordered

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// GroupConfig configures one member of a group. Zero values select the defaults.
type GroupConfig struct {
	// Self is the ID of the local member. It is required.
	Self fabric.MemberID
	// Voters lists the initial members, at most barrier.MaxMembers. It is required and must be the
	// same on all members. Once the member knows a view, the view's configuration takes precedence.
	Voters []fabric.MemberID
	// Dir is the directory in which the member stores its votes on views, the log of a durable group,
	// and large messages, snapshots and the backlog, all unencrypted. It is required, and is created if
	// necessary. Open locks it, and refuses the directory of another member. Never replace it with an
	// older copy; a member that has lost it must start with an empty one.
	Dir string
	// NewMember declares that the member has never run before if Dir contains no votes. Otherwise
	// such a member is assumed to have lost its disk, and does not vote until a view contains it.
	// Setting NewMember after losing Dir lets the member vote twice, so that two different views
	// with the same number can be decided (invariant V1), and a durable group can lose messages. It has
	// no effect on a directory that has been used. A new group forms only if a majority sets it. Take it
	// from the operator, for example as a flag, and not from whether Dir exists.
	NewMember bool

	// Network connects the members over udp, TCP, shared memory or RDMA. Its Peers are required, and
	// its Logger also receives view changes and errors. If TLS is set, it must authenticate both ends.
	Network mesh.Config
	// Attach, if not nil, opens another port to use instead of Network, such as a single fabric that
	// the program connects itself. The port must pass its input to h. The group closes it.
	Attach func(h fabric.Handler, incarnation uint64) (fabric.Port, error)

	// Snapshot and Restore enable state transfer. They must be set on all members or on none, and the
	// members of the first view must start with equal states. A member that returns to the group
	// receives the messages and views that it has missed, if another member's history still has them.
	// Otherwise it gets a call of Restore, and then every message and view that follows the snapshot.
	// Receive calls both functions, and the group continues while they run.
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
	// Durable makes the group survive the restart of all its members. It requires Snapshot and Restore,
	// must be the same on all members, and cannot be changed for an existing Dir.
	//
	// Each member writes the ordered messages and views to a log in Dir. They are delivered, and their
	// tickets complete, only when all members of the view have synced them. Only a member that is still
	// catching up is not waited for, and the others must form a majority of the voters.
	//
	// The application stores nothing itself, and every process must start with the same initial state.
	// After Open, Receive restores the member's latest snapshot and returns the logged messages again.
	// If all members have stopped, the group continues once a majority of the voters has returned with
	// their directories. It may then deliver messages whose tickets never completed. A member that
	// cannot write its log or a snapshot closes itself.
	Durable bool
	// MaxHistory is the size in bytes of the latest messages that a member with state transfer keeps for
	// members that return. For two seconds after a member has left, it keeps up to four times as much. A
	// message counts as its size plus 256 bytes. All but large messages are kept in memory. A volatile
	// group drops messages earlier once all voters have them. The default is 64 MiB.
	//
	// A durable member takes a snapshot and trims its log whenever the log has grown by this size. If it
	// grows to four times this size before the snapshot is written, the member admits no more frames, so
	// the group waits for it or excludes it.
	MaxHistory int64
	// MaxBacklog limits the size in bytes of the messages that are kept on disk during a state
	// transfer. A large message counts as 256 KiB. A member that exceeds the limit before it has the
	// snapshot fails. After that, it behaves as at MaxEvents. The default is 4 GiB, and the minimum is
	// 16 MiB.
	MaxBacklog int64
	// TransferTimeout is how long a large message or a snapshot may make no progress before its sender
	// abandons it. This includes the time that Snapshot takes. The default is 30s.
	TransferTimeout time.Duration

	// Answer returns the member's reply to a query, of at most MaxMessage bytes. See Group.Query. Receive
	// calls it at the query's position in the order. It must not change the replicated state, because
	// queries are not replayed to members that return. A member is excluded if one call takes much longer
	// than StallAfter.
	Answer func(Query) []byte

	// Heartbeat is the longest time for which a member of an active group is silent. After a second
	// without messages, the interval is up to ten times as long. Raise it to about the round-trip time
	// between distant members. The default is 10ms, and the maximum is a third of SuspectAfter.
	Heartbeat time.Duration
	// SuspectAfter is the least silence after which a member is suspected of having failed. The timeout
	// grows to at most a second when heartbeats are rare or late. The default is 60ms.
	SuspectAfter time.Duration
	// StallAfter is how long a responsive member may block the others before it is excluded. It stays
	// out equally long, and twice as long if it stalls again soon. The default is 1s or SuspectAfter,
	// whichever is longer, and the minimum is SuspectAfter.
	StallAfter time.Duration
	// DisableLookahead makes every message wait for a response from this member. By default, a member
	// that is not sending promises so in advance, which saves the others half a round trip. Members may
	// differ in this setting. See docs/research/time-triggered.md.
	DisableLookahead bool

	// Window limits the number of the member's messages that are not yet known to have reached all
	// members. The default is 1024, and the maximum is 16384. Members may use different windows.
	Window int
	// WindowBytes limits the total size of those messages, although a single larger one is allowed. The
	// default is 16 MiB, and the maximum is 64 MiB.
	WindowBytes int
	// MaxEvents limits the number of events queued for Receive. The default is 4096. At the limit
	// the member admits frames only at half the rate at which the application receives events, which
	// slows down all senders. It is excluded if it admits none for StallAfter. Frames in flight and
	// frames delivered by a view change can exceed the limit by the sum of all members' windows. The
	// queue is also full at 64 MiB.
	MaxEvents int
}

// saveRetry is the delay before a failed write of the view state is retried.
const saveRetry = time.Second

// Defaults and limits of GroupConfig.
const (
	defaultMaxEvents       = 4096
	defaultMaxHistory      = 64 << 20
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
	errs := settingErrors{c.endpointConfig(0).Validate()}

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
	if c.Durable && c.Snapshot == nil {
		errs.add("Durable requires Snapshot and Restore, without which the log could never be trimmed")
	}
	if c.MaxHistory < 0 {
		errs.add("MaxHistory is %d: want a positive number of bytes", c.MaxHistory)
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
	c.MaxHistory = cmp.Or(c.MaxHistory, defaultMaxHistory)
	c.MaxBacklog = cmp.Or(c.MaxBacklog, defaultMaxBacklog)
	c.TransferTimeout = cmp.Or(c.TransferTimeout, defaultTransferTimeout)
	c.Network = c.Network.WithDefaults()
	return c
}

func (c *GroupConfig) mode() mode {
	switch {
	case c.Durable:
		return modeDurable
	case c.Snapshot != nil:
		return modeVolatile
	}
	return modeStateless
}

// endpointConfig returns the configuration of the endpoint of a process.
func (c *GroupConfig) endpointConfig(incarnation uint64) endpoint.Config {
	e := endpoint.Config{
		Settings:         endpoint.Settings{Window: c.Window, WindowBytes: c.WindowBytes},
		Detector:         barrier.DetectorConfig{SuspectAfter: c.SuspectAfter},
		Heartbeat:        c.Heartbeat,
		StallAfter:       c.StallAfter,
		DisableLookahead: c.DisableLookahead,
	}.Scaled()

	e.Self = c.Self
	e.Incarnation = incarnation
	e.NewMember = false // openDir saves the initial state of a new member.
	e.Config = barrier.Config{Epoch: 1, Voters: c.Voters}
	return e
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
	dir     *memberDir
	port    fabric.Port
	loop    loop

	// These fields are owned by the goroutine that is processing inputs.
	endpoint      *endpoint.Endpoint
	service       *service
	driver        *endpoint.Driver
	tickets       map[ownFrame]*Ticket // outstanding agreed and safe messages
	directTickets map[uint64]*Ticket   // outstanding FIFO and unordered messages, keyed by the port's ticket
	streams       [2]uint64            // last sequence numbers assigned to unordered and to FIFO frames
	largeSends    map[uint64]largeSend // keyed by the ID of the upload
	blockedSends  waitList             // calls of Send
	blockedCalls  waitList             // all other calls that wait

	spool          *spool
	largeTurn      chan struct{} // held by the call of SendLarge whose transfer is running; capacity 1
	receiving      atomic.Bool   // a call of Receive is in progress in a group with callbacks
	archiveWriters atomic.Int32

	events    eventQueue
	saves     chan []byte    // view state waiting to be written; capacity 1
	logWrites chan *logWrite // capacity 1
	stop      chan struct{}
	closed    chan struct{} // closed when Close is done
	workers   sync.WaitGroup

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

	// Delivered counts the agreed and safe messages that have reached their position in the order while
	// the member was in the view.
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
	// Snapshots counts how often the member was chosen to send the whole state, and Restores counts how
	// often it has received it. CatchUps counts how often it has received only what it had missed.
	Snapshots uint64
	Restores  uint64
	CatchUps  uint64
	// History is the size in bytes of the messages that the member keeps. See GroupConfig.MaxHistory.
	History int64
	// LogWrites counts the synced writes to the log of a durable group.
	LogWrites uint64
	// OpenKeys is the number of keys for whose seals the member is waiting. SealedKeys counts the keys
	// that have ended, and IncompleteKeys counts those of them with missing producers.
	OpenKeys       int
	SealedKeys     uint64
	IncompleteKeys uint64
	// Warnings counts problems with views, state transfer, the log and seals, such as a failed snapshot.
	// LastWarning is the latest of them. It is not cleared when the problem ends.
	Warnings    uint64
	LastWarning error
}

// A Transfer describes the progress of an incoming large message or of the group's state, in bytes.
type Transfer struct {
	From     fabric.MemberID
	Snapshot bool
	Received int64
	Size     int64
}

// Open starts a member and returns without waiting for a view. The first view forms once a majority
// of the voters is running, and a member that starts later joins the next view. The error wraps
// ErrSettings, ErrDir or ErrDamaged, or comes from the disk or the network.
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
	dir, contents, err := openDir(&cfg, started)
	if err != nil {
		return nil, err
	}

	g := &Group{
		cfg:           cfg,
		started:       started,
		log:           cfg.Network.Logger,
		dir:           dir,
		blockedSends:  waitList{inOrder: true},
		logWrites:     make(chan *logWrite, 1),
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

	if err := g.open(contents); err != nil {
		g.loop.stop()
		return nil, errors.Join(err, dir.close())
	}
	return g, nil
}

// open opens the spool and the port, and starts the protocol.
func (g *Group) open(contents *dirContents) (err error) {
	g.spool, err = openSpool(g.dir.file(spoolDir), contents.log.files(), g.stop)
	if err != nil {
		return err
	}

	// The port may call the handler at once. The loop queues that input until start is done.
	g.port, err = g.openPort(contents.incarnation)
	if err != nil {
		return fmt.Errorf("ordered: open the port: %w", err)
	}

	if err := g.start(contents); err != nil {
		g.loop.stop() // Close waits for the port's callbacks.
		return errors.Join(err, g.port.Close())
	}
	return nil
}

// start runs the protocol on the group's port.
func (g *Group) start(contents *dirContents) (err error) {
	maxFrame := g.port.Capabilities().MaxFrame
	if maxFrame < minFrame {
		return fmt.Errorf("%w: the port's MaxFrame is %d: want at least %d bytes", ErrSettings, maxFrame, minFrame)
	}

	g.endpoint, err = endpoint.New(g.cfg.endpointConfig(contents.incarnation), contents.votes, g.now())
	if errors.Is(err, barrier.ErrState) {
		return damaged(g.dir.file(viewFile), err)
	}
	if err != nil {
		return err
	}

	g.service = newService(serviceConfig{
		mode:         g.cfg.mode(),
		maxHistory:   g.cfg.MaxHistory,
		blockSize:    min(maxBlock, maxFrame-maxPacketHeader),
		segmentBytes: segmentBytes,
		maxBacklog:   g.cfg.MaxBacklog,
		timeout:      g.cfg.TransferTimeout,
	}, g.endpoint, &contents.log)
	g.driver = endpoint.NewDriver(g.endpoint, g.port)
	g.updateState(&serviceOutput{})

	g.workers.Go(g.writeVotes)
	g.workers.Go(g.writeLog)
	g.workers.Go(g.loop.background)
	g.workers.Go(func() {
		g.spool.run(func(op *diskOp) {
			g.loop.post(func(now endpoint.Instant) { g.service.diskDone(now, op) })
		})
	})
	g.loop.begin()
	return nil
}

func (g *Group) now() endpoint.Instant {
	return endpoint.Instant{Mono: time.Since(g.started), Clock: g.port.Now()}
}

// Self returns the ID of the local member.
func (g *Group) Self() fabric.MemberID { return g.cfg.Self }

// Send sends a message in total order to all members of the view, including the local one. The
// class must be fabric.ClassAgreed or fabric.ClassSafe. Send copies body, which has at most
// MaxMessage bytes. It returns when the message is on its way, and the ticket reports the outcome.
//
// Send waits while the member is in no view, while the view is changing, and while slow receivers keep
// the window full. Waiting calls are served in order. Since the local application is one of the
// receivers, the goroutine that calls Receive should use TrySend instead.
//
// The error wraps ErrTooLarge, ErrClass, ErrClosed or the context's error. No member then receives
// the message.
func (g *Group) Send(ctx context.Context, class fabric.Class, body []byte) (*Ticket, error) {
	return g.send(class, body, func(try func(endpoint.Instant) error) error { return g.await(ctx, &g.blockedSends, try) })
}

// TrySend is like Send, but does not wait. It fails instead with an error that wraps ErrWindowFull,
// barrier.ErrNotMember or barrier.ErrWedged.
func (g *Group) TrySend(class fabric.Class, body []byte) (*Ticket, error) {
	return g.send(class, body, g.loop.do)
}

// send implements Send and TrySend, which differ in how they run the attempt.
func (g *Group) send(class fabric.Class, body []byte, run func(try func(endpoint.Instant) error) error) (*Ticket, error) {
	if err := cmp.Or(endpoint.CheckClass(class), g.checkSize(body)); err != nil {
		return nil, err
	}

	t := newTicket(1)
	err := run(func(now endpoint.Instant) error {
		seq, err := g.service.send(now, class, body)
		if err == nil {
			g.track(t, g.service.self, seq)
		}
		return err
	})
	if err != nil {
		return nil, g.explainClosed(err)
	}
	return t, nil
}

// checkSize returns ErrTooLarge if body does not fit in one ordered frame.
func (g *Group) checkSize(body []byte) error {
	if most := min(MaxMessage, g.port.Capabilities().MaxFrame-overhead); len(body) > most {
		return fmt.Errorf("%w: %d bytes exceed the limit of %d; use SendLarge", ErrTooLarge, len(body), most)
	}
	return nil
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
	return t, g.loop.do(func(endpoint.Instant) error { return g.sendTo(to, class, body, t) })
}

// WaitDelivered blocks until Receive has returned every agreed and safe message since the member
// joined whose timestamp is at or before t. Another goroutine must be calling Receive. Members that
// stay in the same views have then received the same messages.
//
// t.Time refers to the port's clock, which is the wall clock in Unix nanoseconds on all real ports.
// WaitDelivered returns up to ten Heartbeats after the slowest clock in the view has reached t.
// It may return earlier, because timestamps can be ahead of all clocks.
//
// WaitDelivered keeps waiting while the member is in no view. It fails with ErrMissed, ErrClosed or
// the context's error.
func (g *Group) WaitDelivered(ctx context.Context, t fabric.Timestamp) error {
	return g.events.waitPassed(ctx, t)
}

// SetConfig changes the voters, starting with the next view. The epoch must exceed that of the current
// view's configuration; repeating an earlier change has no effect. Every member should make the same
// call, for example on delivery of an agreed message that announces the change. With state transfer, a
// member that has the state refuses a configuration that would remove all such members.
//
// A durable group adds or removes one voter at a time, and the epoch must be the next one. Its members
// fail with barrier.ErrWedged until the group has committed a view with the current voters. Retry then.
func (g *Group) SetConfig(cfg barrier.Config) error {
	return g.loop.do(func(now endpoint.Instant) error { return g.service.setConfig(now, cfg) })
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

// WaitReady blocks until the local instance belongs to the view and no view change is in progress, so
// that it can send. With state transfer, it also waits until the group's state has arrived, which
// requires the members to call Receive. It does not wait until the application has received that
// state.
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
// fail with ErrClosed, and Close returns ErrUnsent if it drops keyed messages. Leave avoids both. Dir
// may be reopened once Close returns. Close must not be called from the group's logger.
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
		t.settle(g.explainClosed(ErrClosed), false)
	}
	for _, t := range g.directTickets {
		t.settle(ErrClosed, false)
	}
	for _, send := range g.largeSends {
		send.done <- ErrClosed
	}

	// The log refers to some of the files. The next Open knows which.
	if !g.cfg.Durable {
		g.spool.removeAllExcept(nil)
	}
	return errors.Join(err, g.service.checkSent(), g.dir.close())
}
