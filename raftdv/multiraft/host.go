package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/errlist"
	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/core/retention"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/datadir"
	"github.com/raftdv/dv/internal/transport/raftlog"
)

// A GroupID identifies a raft group. It must be the same on all hosts.
type GroupID uint64

// A Ready is one group's part of a batch. Its Messages field is nil, because the host sends the
// messages itself. Its SoftState also reports that the group has no leader; see the package documentation.
type Ready struct {
	Group GroupID
	raft.Ready
	// Err is nil unless the replica has stopped. It then wraps ErrReplicaStopped and the reason, the
	// raft.Ready is empty, and no further Ready of the replica follows.
	Err error
	// Removed means that the host has been removed from the group, which the replica may never see in its
	// log. The program should call RemoveGroup. Removed may be reported again, and is not reported for a
	// replica whose log is empty. A later change, of which the replica has not heard, may have added the
	// host again.
	Removed bool
	// SnapshotNeeded means that a follower needs a snapshot, but would refuse the one that the group's
	// storage returns. The program should take a snapshot after it has applied this Ready. The request
	// is repeated, at most once a second, until the storage has a usable snapshot.
	SnapshotNeeded bool
	// UnknownFrom is zero unless Config.ReportUnknownGroups is set. Otherwise it may name a host that has
	// sent a message for Group, of which this host has no replica. The raft.Ready is empty then. The
	// message is dropped, and a sender that keeps trying is reported about once a second.
	UnknownFrom fabric.MemberID
}

// MaxProposal is the size of the largest proposal, in bytes. It equals raftdv.MaxProposal.
const MaxProposal = 16 << 20

// defaultRetryTimeout is the default of Config.RetryTimeout.
const defaultRetryTimeout = 10 * time.Second

// The methods of Host return these errors, possibly wrapped. Test for them with errors.Is.
var (
	// ErrStopped means that Stop has been called. It is raft.ErrStopped.
	ErrStopped = raft.ErrStopped
	// ErrUnknownGroup means that the host has no replica of the group.
	ErrUnknownGroup = core.ErrUnknownGroup
	// ErrGroupExists means that the host already has a replica of the group.
	ErrGroupExists = core.ErrGroupExists
	// ErrBusy means that the group has 4,096 outstanding proposals, or as many reads, on this host.
	// It is raftdv.ErrBusy.
	ErrBusy = core.ErrBusy
	// ErrNotLearner means that a configuration change makes a voter of a host that is not a learner
	// in the configuration that this host has applied.
	ErrNotLearner = core.ErrNotLearner
	// ErrTooLarge means that a proposal exceeds MaxProposal. It is raftdv.ErrTooLarge.
	ErrTooLarge = core.ErrTooLarge
	// ErrReplicaStopped means that the host has stopped its replica of the group; see Ready.Err.
	ErrReplicaStopped = core.ErrReplicaStopped
	// ErrLostEntries accompanies ErrReplicaStopped if the replica's log lacks entries that it has
	// acknowledged, for example because it was restored from a backup.
	ErrLostEntries = core.ErrLostEntries
)

// Config configures a Host. A field that is zero takes the default stated in its comment.
type Config struct {
	// ID identifies the host, and is its raft ID in every group. It is required.
	ID fabric.MemberID
	// Network describes how the hosts reach each other. Its Peers are required. A host accepts
	// no unknown hosts. If TLS is set, it must authenticate both ends.
	Network mesh.Config
	// Dir is the directory for the host's own files. It is required, is created if necessary, belongs
	// to one host, and must be kept across restarts.
	Dir string
	// Heartbeat is the interval between heartbeats to each other host. It must be the same on all
	// hosts. A silent host is suspected after three intervals, or later if its heartbeats have been
	// irregular. A host whose process exits is suspected at once. The default is 100ms.
	Heartbeat time.Duration
	// StallAfter is how long the program may take for one batch before the other hosts take over
	// the groups that this host leads. The default is 2s.
	StallAfter time.Duration
	// RetryTimeout limits the retries of a proposal or read whose context has no deadline. The
	// default is 10s.
	RetryTimeout time.Duration
	// SnapshotRate limits the snapshot data that the host sends to all others together, in bytes per
	// second. The default is 32 MiB/s, and the minimum is 1 MiB/s.
	SnapshotRate int
	// MaxSnapshots limits the snapshots that the host sends to one other host at the same time. The
	// default is 2.
	MaxSnapshots int
	// MaxCatchUpBytes limits the entries that [Host.Compactable] keeps for the followers of each group, in addition
	// to those that the program keeps anyway. An entry counts as its data and 128 bytes. The limit must exceed what
	// is written to a group while its snapshot is sent and installed. The default is 64 MiB.
	MaxCatchUpBytes uint64
	// CatchUpTimeout limits how long Compactable keeps entries for a follower that acknowledges none. The time
	// counts from the first call that keeps them, and starts again after the transfer of a snapshot. It must
	// exceed the time that the program takes to install a snapshot. The default is 1 minute.
	CatchUpTimeout time.Duration
	// ReportUnknownGroups makes the host deliver a Ready with UnknownFrom when a message arrives for a
	// group of which it has no replica. By default, such a message is dropped silently.
	ReportUnknownGroups bool
	// BalanceLeaders makes the hosts move leadership, so that each leads a similar share of its groups
	// and a host with a slow disk leads none. Set it on all hosts: a host without it neither gives nor
	// receives leadership. By default, a leader stays until it fails or the program transfers it.
	BalanceLeaders bool
	// Registerer, if not nil, exports the host's Stats as raftdv_multiraft_*, and the metrics of its links,
	// until it stops. Their label "local" is the host's ID, so several hosts can share a registry. A host
	// does not start if the registry already has the metrics of its ID.
	Registerer prometheus.Registerer
}

// A Host runs replicas of many raft groups. Its methods are safe for concurrent use. They never wait
// for the program's Ready loop, so that loop may call them.
type Host struct {
	cfg       Config
	self      mesh.Identity
	lg        *slog.Logger
	started   time.Time
	lock      io.Closer // on Config.Dir
	network   hostNetwork
	collector *collector // nil unless it is registered
	inbox     inbox
	losses    losses
	readyC    chan []Ready
	calls     sync.Pool     // of *call; not global, because a channel cannot leave its synctest bubble
	loads     sync.Map      // from GroupID to *load; written by the loop
	done      chan struct{} // closed when the loop has exited

	failureLog *slog.Logger // unlike lg, not silent by default
	raftLogs   *raftlog.Limiter

	ctx     context.Context // its cause is the result of Err
	cancel  context.CancelCauseFunc
	stopped chan struct{} // closed when all resources have been released

	// The loop's goroutine (loop.go) owns these fields.
	core      *core.Core
	snapshots snapshots
	slowDisk  bool           // as last logged
	saving    sync.WaitGroup // counts the goroutine that saves losses before it delivers their batch
	final     core.Stats     // may be read once done is closed

	// batchMu guards outstanding, and is held while a batch is sent on readyC.
	batchMu     sync.Mutex
	outstanding bool // a batch has been sent on readyC and not advanced

	peersMu sync.Mutex // serializes AddPeer, RemovePeer and the release of the network
}

// Start starts a host without groups. It does not wait for the other hosts. It fails if cfg is
// invalid, if Dir is in use or unreadable, if the host cannot listen, or if its metrics cannot be
// registered. Network.Listener is closed in that case.
func Start(cfg Config) (*Host, error) {
	self := slog.String("local-member-id", cfg.ID.String())
	failureLog := cmp.Or(cfg.Network.Logger, slog.Default()).With(self)

	network.WarnAboutTLS(network.Config(cfg.Network))
	cfg.Network = cfg.Network.WithDefaults()
	cfg.RetryTimeout = cmp.Or(cfg.RetryTimeout, defaultRetryTimeout)
	cfg.SnapshotRate = cmp.Or(cfg.SnapshotRate, defaultSnapshotRate)
	cfg.MaxCatchUpBytes = cmp.Or(cfg.MaxCatchUpBytes, defaultMaxCatchUpBytes)
	cfg.CatchUpTimeout = cmp.Or(cfg.CatchUpTimeout, retention.DefaultSilence)
	h := &Host{
		cfg:        cfg,
		lg:         cfg.Network.Logger.With(self),
		failureLog: failureLog,
		raftLogs:   raftlog.NewLimiter(failureLog),
		stopped:    make(chan struct{}),
		started:    clockOrigin(cmp.Or(cfg.Heartbeat, core.DefaultHeartbeat)),
		readyC:     make(chan []Ready, 1),
		calls:      sync.Pool{New: newCall},
		done:       make(chan struct{}),
		snapshots: snapshots{
			pace:  rate.NewLimiter(rate.Limit(cfg.SnapshotRate), snapshotBurst),
			users: map[GroupID]*storageUsers{},
		},
	}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	h.inbox.init()

	if err := h.open(); err != nil {
		h.cancel(err)
		if h.lock != nil {
			h.lock.Close()
		}
		if l := cfg.Network.Listener; l != nil {
			l.Close()
		}
		return nil, fmt.Errorf("multiraft: %w", err)
	}
	go h.run()

	err := h.register()
	go h.supervise()
	if err != nil {
		h.Stop()
		return nil, err
	}
	return h, nil
}

// register exports the host's metrics, if Config.Registerer is set.
func (h *Host) register() error {
	if h.cfg.Registerer == nil {
		return nil
	}

	c := newCollector(h)
	if err := h.cfg.Registerer.Register(c); err != nil {
		return fmt.Errorf("multiraft: register the metrics of host %s: %w", h.cfg.ID, err)
	}
	h.collector = c
	return nil
}

// core returns the settings of the core.
func (c *Config) core(incarnation uint64) core.Config {
	return core.Config{
		Self:         c.ID,
		Incarnation:  incarnation,
		Heartbeat:    c.Heartbeat,
		StallAfter:   c.StallAfter,
		MaxSnapshots: c.MaxSnapshots,

		ReportUnknownGroups: c.ReportUnknownGroups,
		BalanceLeaders:      c.BalanceLeaders,
	}
}

// validate returns an error that lists every problem of c.
func (c *Config) validate() error {
	coreConfig := c.core(1) // The incarnation is not known until the directory is locked.
	errs := errlist.List{coreConfig.Validate(), c.Network.Validate(), network.CheckMutualTLS(network.Config(c.Network))}
	errs.AddIf(c.Dir == "", "Config.Dir is empty: set a directory that is kept across restarts")
	errs.AddIf(c.RetryTimeout < 0, "RetryTimeout is negative: use a positive duration, or 0 for the default")
	errs.AddIf(c.CatchUpTimeout < 0, "CatchUpTimeout is negative: use a positive duration, or 0 for the default")
	errs.AddIf(c.SnapshotRate < minSnapshotRate, "SnapshotRate is %d: use at least %d bytes per second",
		c.SnapshotRate, minSnapshotRate)
	return errors.Join(errs...)
}

// open locks the directory, creates the core and starts the mesh.
func (h *Host) open() error {
	if err := h.cfg.validate(); err != nil {
		return err
	}

	lock, err := datadir.Lock(h.cfg.Dir)
	if err != nil {
		return err
	}
	h.lock = lock
	if err := h.losses.load(h.cfg.Dir); err != nil {
		return err
	}

	file := filepath.Join(h.cfg.Dir, datadir.IncarnationFile)
	h.self = mesh.Identity{
		ID:          h.cfg.ID,
		Incarnation: datadir.NextIncarnation(file, time.Now(), h.lg),
		Protocol:    protocol,
	}

	// What arrives from now on waits in the inbox until the loop starts.
	h.network = hostNetwork{lg: h.lg, inbox: &h.inbox, transfers: h.newTransfers(), fail: h.fail}
	if err := h.network.open(h.self, h.cfg.Network); err != nil {
		return err
	}

	// Opening the mesh may wait for DNS. That time must not count as silence of the peers.
	coreConfig := h.cfg.core(h.self.Incarnation)
	coreConfig.ClockOrigin = time.Duration(h.started.UnixNano())
	h.core, err = core.New(coreConfig, h.now())
	if err != nil {
		h.inbox.close()
		h.network.close()
		return err
	}

	for id := range h.cfg.Network.Peers {
		h.core.AddPeer(h.now(), id)
	}
	return nil
}

// AddPeer adds another host, or changes its URL. Two hosts communicate
// once each has added the other. Peers are not stored: after a restart, list them in Network.Peers.
func (h *Host) AddPeer(id fabric.MemberID, url string) error {
	if id == 0 || id == h.self.ID {
		return fmt.Errorf("multiraft: cannot add a peer with the ID %s: use the nonzero ID of another host", id)
	}
	if _, err := h.cfg.Network.ParseURL(url); err != nil {
		return fmt.Errorf("multiraft: %w", err)
	}

	h.peersMu.Lock()
	defer h.peersMu.Unlock()

	// The core must know the peer before its first frame arrives.
	err := h.do(func(c *core.Core, now time.Duration) error {
		c.AddPeer(now, id)
		return nil
	})
	if err != nil {
		return err
	}
	return h.network.addPeer(id, url)
}

// RemovePeer disconnects from another host. Groups that still have a replica there treat it as
// failed. RemovePeer does nothing if the host is not a peer.
func (h *Host) RemovePeer(id fabric.MemberID) {
	h.peersMu.Lock()
	defer h.peersMu.Unlock()
	err := h.do(func(c *core.Core, now time.Duration) error {
		c.RemovePeer(now, id)
		return nil
	})
	if err == nil {
		h.network.removePeer(id)
	}
}

// AddGroup starts a replica of a group from cfg.Storage, which is the only required field. Set
// cfg.Applied after a restart. The package documentation describes how to create a group.
//
// The host sets ID, HeartbeatTick, PreVote and StepDownOnRemoval, and limits MaxSizePerMsg to
// 200 KiB. It returns an error for CheckQuorum, ReadOnlyLeaseBased and AsyncStorageWrites, and
// ErrGroupExists if the replica was added and not removed since. For DisableProposalForwarding, see
// [Host.Propose]. A replica that has stopped with ErrLostEntries stops again at once, unless cfg.Storage is empty
// or has the lost entries.
//
// Raft's log lines go to cfg.Logger. If that is nil, they go to Config.Network.Logger, or to slog.Default
// if there is none. Each line begins with the group's ID. All groups together write at most 200 lines of
// each level at once, and 20 a second on average.
func (h *Host) AddGroup(id GroupID, cfg *raft.Config) error {
	if cfg == nil {
		return fmt.Errorf("group %d: the raft.Config is nil: pass one with a Storage", id)
	}

	rc := *cfg
	rc.Logger = h.raftLogs.WrapGroup(cfg.Logger, uint64(id))

	lossChanged := false
	err := h.do(func(c *core.Core, now time.Duration) error {
		if err := c.AddGroup(now, core.ID(id), rc); err != nil {
			return err
		}

		loss := c.RecallLoss(core.ID(id), h.losses.get(id))
		lossChanged = h.losses.set(id, loss)
		stopped := loss.Index != 0 && !loss.Replaced

		// Without forwarding, the core may refuse any proposal.
		if !rc.DisableProposalForwarding && !stopped {
			h.loads.Store(id, new(load))
		}
		return nil
	})

	if lossChanged {
		h.saveLosses()
	}
	return err
}

// saveLosses writes the list of losses to the disk. It must not run on the loop's goroutine while the host is running.
func (h *Host) saveLosses() {
	if err := h.losses.save(); err != nil {
		h.failureLog.Error("failed to save which replicas have lost entries: "+
			"after a restart, do not add a replica that has stopped for that reason", slog.Any("error", err))
	}
}

// RemoveGroup stops a replica and abandons its requests. It does not change the group's
// configuration. It cancels the replica's snapshots and waits for them, so the host does not use the
// replica's storage afterwards. A batch that has not been advanced yet may still contain a Ready of the
// group. If that has a streamed snapshot, the program must install or delete it.
func (h *Host) RemoveGroup(id GroupID) error {
	awaitSnapshots := func() {}
	lossChanged := false
	err := h.do(func(c *core.Core, now time.Duration) error {
		if c.HasMadeUp(core.ID(id), h.losses.get(id)) {
			lossChanged = h.losses.set(id, core.Loss{})
		}

		h.loads.Delete(id)
		awaitSnapshots = h.snapshots.cancel(id)
		return c.RemoveGroup(now, core.ID(id))
	})

	awaitSnapshots()
	if lossChanged {
		h.saveLosses()
	}
	return err
}

// Ready returns the channel on which the host delivers batches. A batch has at most one Ready for
// each group. The next batch is delivered after Advance. The channel is closed when the host
// stops, so a loop may either range over it or watch Done.
func (h *Host) Ready() <-chan []Ready { return h.readyC }

// Advance reports that the batch last received from Ready is durable and applied. The host then
// sends the batch's messages. Advance does nothing once the host has stopped. The host fails unless
// Advance is called exactly once for each batch, because it would acknowledge entries that are not stored.
func (h *Host) Advance() {
	h.batchMu.Lock()
	defer h.batchMu.Unlock()
	if h.Err() != nil {
		return
	}

	// A batch that is still in the channel is outstanding, but the program has not seen it.
	received := h.outstanding && len(h.readyC) == 0
	if !received {
		h.fail(errNoBatch)
		return
	}

	h.outstanding = false
	h.inbox.add(event{kind: eventAdvance})
}

var errNoBatch = errors.New("multiraft: Advance was called without a batch: call it once after each batch")

// Propose proposes to append data to a group's log. It may be called on any host with a replica, and
// returns without waiting for a leader or for the commit. data must not be modified afterwards.
//
// The host retries the proposal, also at a new leader, until the deadline of ctx, or for
// Config.RetryTimeout if there is none. Canceling ctx after Propose has returned has no effect. The
// entry is committed at most once, possibly after the deadline. The host recognizes an entry by its
// data, so the loss of a proposal may go unnoticed if an equal one is committed at the same time.
// A proposal is not committed after one that this host's replica has accepted later.
//
// If the replica was added with DisableProposalForwarding, the proposal is neither forwarded nor retried.
// Propose then returns raft.ErrProposalDropped unless this replica leads and has appended the entry.
//
// Propose also returns ErrUnknownGroup, ErrReplicaStopped, ErrBusy, ErrTooLarge, ErrStopped or the error
// of ctx. Nothing is proposed in these cases.
func (h *Host) Propose(ctx context.Context, id GroupID, data []byte) error {
	return h.propose(ctx, id, &raftpb.Entry{Data: data})
}

// ProposeConfChange is like Propose, for a change of the group's configuration. A change waits
// until the previous one has been applied, and may be committed after later calls of Propose.
//
// Only a learner can become a voter, because a replica with an empty log never votes. For any other
// host, ProposeConfChange returns ErrNotLearner. The promotion waits until the learner has a log.
// A change is not committed while it would leave the group without voters.
func (h *Host) ProposeConfChange(ctx context.Context, id GroupID, cc raftpb.ConfChangeI) error {
	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		return fmt.Errorf("group %d: encode the configuration change: %w", id, err)
	}
	return h.propose(ctx, id, &raftpb.Entry{Type: typ.Enum(), Data: data})
}

// propose passes e to the core. It waits for the loop only if the core might refuse e.
func (h *Host) propose(ctx context.Context, id GroupID, e *raftpb.Entry) error {
	until, err := h.retryUntil(ctx)
	if err != nil {
		return err
	}

	v, ok := h.loads.Load(id)
	if !ok {
		// The group is unknown, its replica has stopped, or it does not forward proposals.
		return h.do(func(c *core.Core, now time.Duration) error {
			return c.Propose(now, core.ID(id), e, until)
		})
	}

	l := v.(*load)
	f := func(c *core.Core, now time.Duration) error {
		err := c.Propose(now, core.ID(id), e, until)
		l.dequeued(c.Outstanding(core.ID(id)))
		return err
	}

	bound := l.bound.Add(1)
	mayBeRefused := bound > core.MaxRequests || e.GetType() != raftpb.EntryNormal || len(e.Data) > h.core.MaxEntry()
	if mayBeRefused {
		return h.do(f)
	}

	// The core will accept the proposal unless the group is removed, so there is no result to wait for.
	queued := h.inbox.add(event{kind: eventCall, call: &call{f: f}})
	if !queued {
		return h.Err()
	}
	return nil
}

// A load counts the outstanding proposals of one group.
type load struct {
	bound  atomic.Int64 // inCore plus the proposals in the inbox
	inCore int          // the core's count after the last proposal; owned by the loop
}

// dequeued records that one proposal has left the inbox, after which the core counts inCore.
func (l *load) dequeued(inCore int) {
	// Other goroutines increment bound at the same time, so it is adjusted and not overwritten.
	l.bound.Add(int64(inCore - l.inCore - 1))
	l.inCore = inCore
}

// ReadIndex requests the index that a replica must have applied to serve a linearizable read. At
// most one ReadState with rctx, in a later Ready of the group, answers the call. The request is
// forwarded and retried in any case. ReadIndex returns the errors of Propose other than ErrTooLarge and
// raft.ErrProposalDropped.
func (h *Host) ReadIndex(ctx context.Context, id GroupID, rctx []byte) error {
	until, err := h.retryUntil(ctx)
	if err != nil {
		return err
	}

	return h.do(func(c *core.Core, now time.Duration) error {
		return c.ReadIndex(now, core.ID(id), slices.Clone(rctx), until)
	})
}

// retryUntil returns the time on the core's clock until which a request is retried.
func (h *Host) retryUntil(ctx context.Context) (time.Duration, error) {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline.Sub(h.started), ctx.Err()
	}
	return h.now() + h.cfg.RetryTimeout, ctx.Err()
}

// ApplyConfChange applies a committed configuration change to a group, and returns the new
// configuration, which belongs in the group's later snapshots. Call it before Advance.
//
// A change that would leave no voter is rejected, and the configuration is returned unchanged. Hosts commit no
// such change, so that happens only if the program has set some of its NodeIds to 0, or plain raft wrote the log.
//
// It returns ErrReplicaStopped if raft cannot apply the change, or if the replica has stopped since
// the batch was delivered. Neither this entry nor the group's later ones may be applied then.
func (h *Host) ApplyConfChange(id GroupID, cc raftpb.ConfChangeI) (cs *raftpb.ConfState, err error) {
	err = h.do(func(c *core.Core, now time.Duration) (err error) {
		cs, err = c.ApplyConfChange(now, core.ID(id), cc)
		return err
	})
	return cs, err
}

// TransferLeadership asks a group's leader to hand over to the voter on the host to. It does not wait
// for the result, and the request is not retried. Config.BalanceLeaders leaves the new leader in place
// until the next election, unless its disk is slow. Any host may ask, and nothing limits how often, so a
// faulty host can cause any number of elections this way.
func (h *Host) TransferLeadership(id GroupID, to fabric.MemberID) error {
	return h.do(func(c *core.Core, now time.Duration) error {
		return c.TransferLeadership(now, core.ID(id), to)
	})
}

// Status returns raft's status of this host's replica of a group, with the SoftState that Ready reports.
// A leader notices only after a delay that it is cut off, so the status is no basis for a linearizable
// read.
func (h *Host) Status(id GroupID) (s raft.Status, err error) {
	err = h.do(func(c *core.Core, _ time.Duration) (err error) {
		s, err = c.Status(core.ID(id))
		return err
	})
	return s, err
}
