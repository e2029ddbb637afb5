package ordered

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Config configures one member of a group. Zero values select the defaults.
type Config struct {
	// ID identifies the local member. It is required.
	ID fabric.MemberID
	// Dir is the directory in which the member stores its votes on views, the log of a durable group,
	// and large messages, snapshots and the backlog, all unencrypted. It is required, and is created if
	// necessary. Open locks it, and refuses the directory of another member. Never replace it with an
	// older copy; a member that has lost it must start with an empty one.
	Dir string

	// Network connects the members over udp, TCP, shared memory or RDMA. Its Peers must list this member, and
	// a running voter if Dir is empty. The member learns and stores the URLs of the other voters, but Peers
	// takes precedence. If a voter does not answer there, the member also tries the URL that was passed to
	// AddVoter. Network's Logger also receives view changes and errors. If TLS is set, it must authenticate both
	// ends.
	Network mesh.Config
	// Attach, if not nil, opens another port to use instead of Network, such as a single fabric that
	// the program connects itself. The port must pass its input to h. The group closes it.
	Attach func(h fabric.Handler, incarnation uint64) (fabric.Port, error)
	// Registerer, if not nil, exports the numbers in State until the group closes. The metrics are named
	// raftdv_ordered_*, and their label local is the member's ID. Open fails if that ID is registered
	// already; use prometheus.WrapRegistererWith to tell several groups apart.
	Registerer prometheus.Registerer

	// Snapshot and Restore enable state transfer. They must be set on all members or on none, and all
	// processes must start with equal states. A member that returns to the group
	// receives the messages and views that it has missed, if another member's history still has them,
	// and if it has delivered nothing that the group has not.
	// Otherwise it gets a call of Restore, and then every message and view that follows the snapshot.
	// Receive calls both functions, and the group continues while they run.
	//
	// Snapshot captures the state that results from the ordered messages and views that Receive has
	// returned, and returns a function that writes it. That function is called once, on another
	// goroutine, while the application applies further events. It should return when a write fails, and
	// Close does not wait for it. If it fails, or if the member leaves, another member sends a
	// snapshot.
	Snapshot func() (write func(io.Writer) error)
	// Restore replaces the whole state with a snapshot, which has been received completely and
	// verified. If Restore fails, the group closes and Receive returns the error. The member remains a voter;
	// see Group.AddVoter if the others need it for their majority.
	Restore func(io.Reader) error
	// Durable makes the group survive the restart of all its members. It requires Snapshot and Restore,
	// must be the same on all members, and cannot be changed for an existing Dir.
	// Durable groups are experimental.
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
	// out equally long, and twice as long if it stalls again soon. A message of Send must arrive within four
	// times StallAfter. The default is 1s or SuspectAfter, whichever is longer, and the minimum is SuspectAfter.
	StallAfter time.Duration
	// DisableLookahead makes every message wait for a response from this member. By default, a member
	// that is not sending promises so in advance, which saves the others half a round trip. Members may
	// differ in this setting. See docs/operators/time-triggered.md.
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

// Defaults and limits of Config.
const (
	defaultMaxEvents       = 4096
	defaultMaxHistory      = 64 << 20
	defaultMaxBacklog      = 4 << 30
	minBacklog             = 16 << 20
	defaultTransferTimeout = 30 * time.Second
	// minFrame is the frame size that a port must support, which fits every control message.
	minFrame = 2 << 10
)

// Validate applies the defaults and returns an error that lists every invalid setting.
func (c Config) Validate() error {
	var errs errlist.List
	if c.ID == 0 {
		errs.Add("ID must be set to the local member's ID")
	}
	if c.Dir == "" {
		errs.Add("Dir must be set, because a member without saved state could vote twice")
	}
	if c.MaxEvents < 0 {
		errs.Add("MaxEvents is %d: want a positive number", c.MaxEvents)
	}

	if (c.Snapshot == nil) != (c.Restore == nil) {
		errs.Add("Snapshot and Restore must be set together")
	}
	if c.Durable && c.Snapshot == nil {
		errs.Add("Durable requires Snapshot and Restore, without which the log could never be trimmed")
	}
	if c.MaxHistory < 0 {
		errs.Add("MaxHistory is %d: want a positive number of bytes", c.MaxHistory)
	}
	if c.MaxBacklog != 0 && c.MaxBacklog < minBacklog {
		errs.Add("MaxBacklog is %d: want at least %d bytes", c.MaxBacklog, minBacklog)
	}
	if c.TransferTimeout < 0 {
		errs.Add("TransferTimeout is %v: want a positive duration", c.TransferTimeout)
	}

	return errors.Join(c.endpointConfig(0).Validate(), errs.Wrap(ErrSettings), c.checkNetwork())
}

// checkNetwork returns an error that lists the problems of c.Network.
func (c *Config) checkNetwork() error {
	if c.Attach != nil {
		if len(c.Network.Peers) > 0 || c.Network.Listener != nil {
			return fmt.Errorf("%w: Attach replaces Network: set only one of them", ErrSettings)
		}
		return nil
	}

	errs := []error{c.Network.Validate()}
	if c.Network.Peers[c.ID] == "" {
		errs = append(errs, fmt.Errorf("Peers has no URL for this member (ID %v): add one", c.ID))
	}
	errs = append(errs, network.CheckMutualTLS(network.Config(c.Network)))

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w: Network: %w", ErrSettings, err)
	}
	return nil
}

func (c Config) withDefaults() Config {
	c.MaxEvents = cmp.Or(c.MaxEvents, defaultMaxEvents)
	c.MaxHistory = cmp.Or(c.MaxHistory, defaultMaxHistory)
	c.MaxBacklog = cmp.Or(c.MaxBacklog, defaultMaxBacklog)
	c.TransferTimeout = cmp.Or(c.TransferTimeout, defaultTransferTimeout)
	c.Network = c.Network.WithDefaults()
	return c
}

func (c *Config) mode() mode {
	switch {
	case c.Durable:
		return modeDurable
	case c.Snapshot != nil:
		return modeVolatile
	}
	return modeStateless
}

// endpointConfig returns the configuration of the endpoint of a process.
func (c *Config) endpointConfig(incarnation uint64) endpoint.Config {
	e := endpoint.Config{
		Settings:         endpoint.Settings{Window: c.Window, WindowBytes: c.WindowBytes},
		Detector:         viewchange.DetectorConfig{SuspectAfter: c.SuspectAfter},
		Heartbeat:        c.Heartbeat,
		StallAfter:       c.StallAfter,
		DisableLookahead: c.DisableLookahead,
	}.Scaled()

	e.Self = c.ID
	e.Incarnation = incarnation
	return e
}
