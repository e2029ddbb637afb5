package multiraft

import (
	"cmp"
	"errors"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/core/wire"
)

// Config configures a Core. A field that is zero takes the default stated in its comment.
type Config struct {
	// Self is the host's ID. Incarnation must increase each time the host starts. Both are required.
	Self        fabric.MemberID
	Incarnation uint64
	// Heartbeat is the interval between heartbeats to each peer. It must be the same on all hosts. A
	// peer is suspected after three intervals, or later if its heartbeats have been irregular. The
	// default is 100ms.
	Heartbeat time.Duration
	// TickInterval is the interval at which a group that is awake repeats its messages. The default
	// is 100ms.
	TickInterval time.Duration
	// StallAfter is how long a batch may be outstanding before the host counts as failed. The
	// default is 20 times TickInterval.
	StallAfter time.Duration
	// MaxFrame is the size of the largest frame that the network carries, in bytes. It limits the
	// size of an entry. The default admits one of wire.MaxProposal bytes.
	MaxFrame int
	// MaxSnapshots limits the snapshots that the host sends to one peer at the same time. The default is 2.
	MaxSnapshots int
	// ReportUnknownGroups enables the Readys with UnknownFrom.
	ReportUnknownGroups bool
	// BalanceLeaders makes the host hand over leadership to spread it evenly, and to leave a slow disk.
	// Only a host with this setting receives such leadership.
	BalanceLeaders bool
	// ClockOrigin is the time since 1970 at which the core's clock reads zero. It sets the ceiling of terms.
	ClockOrigin time.Duration
}

// DefaultHeartbeat is the default of Config.Heartbeat.
const DefaultHeartbeat = 100 * time.Millisecond

const (
	// frameTarget is the size at which a frame is closed. A larger message has a frame of its own.
	frameTarget = 48 << 10
	// frameOverhead bounds the bytes that a frame adds to the data of one entry.
	frameOverhead = 1 << 10
	// minMaxFrame and maxMaxFrame are the limits of Config.MaxFrame.
	minMaxFrame = 2 * frameTarget
	maxMaxFrame = 128 << 20
	// peerWindow limits the unacknowledged bytes in the append lane to one peer. Further messages
	// wait in the core, where the groups take turns.
	peerWindow = 2 << 20
	// maxBacklog limits the messages of one group that wait for peerWindow.
	maxBacklog = 4096
	// maxMessage is the upper limit for raft.Config.MaxSizePerMsg. It bounds the length of a group's
	// turn.
	maxMessage = 200 << 10
	// maxBatchBytes is the amount of entry data at which a batch of Readys is closed.
	maxBatchBytes = 8 << 20
	// MaxRequests limits the outstanding proposals of one group, and separately its reads.
	MaxRequests = 4096
	// attemptTicks is the initial timeout of an election attempt, in ticks. It doubles with each
	// failed attempt, at most maxBackoff times. So does the interval at which requests are repeated.
	attemptTicks = 4
	maxBackoff   = 4
	// attemptBatches is the number of batches that an election attempt may have to wait for. The
	// timeout of an attempt grows by this multiple of the slowest participant's lag.
	attemptBatches = 5
	// lagMemory is how long a slow batch counts towards the host's lag, as a multiple of its duration.
	lagMemory = 3
	// eagerTicks is the number of ticks without progress after which a leader's ticks back off.
	eagerTicks = 10
	// maxSuspectBeats is the upper limit for the suspicion threshold, in heartbeats.
	maxSuspectBeats = 16
	// startTicks is how long replicas wait for a voter that may be their leader, after they or that
	// peer were added. It equals raft's usual election timeout.
	startTicks = 10
	// noticeTicks is the interval at which an unknown group, or the need for a snapshot, is reported again.
	noticeTicks = 10
	// maxUnknownGroups limits the unknown groups that are reported in that interval.
	maxUnknownGroups = 1 << 16
	// scansPerTick is the resolution of the groups' timers.
	scansPerTick = 4
)

// These errors are returned by the methods of Core. Test for them with errors.Is.
var (
	ErrUnknownGroup = errors.New("this host has no replica of the group")
	ErrGroupExists  = errors.New("this host already has a replica of the group")
	ErrBusy         = wire.ErrBusy
	ErrNotLearner   = errors.New("only a learner can become a voter: " +
		"add the host as a learner, and wait until this host has applied that change")
	ErrTooLarge = wire.ErrTooLarge

	ErrReplicaStopped = errors.New("this host's replica has stopped")
	ErrLostEntries    = errors.New("the replica has lost entries, and its vote could undo commits: " +
		"do not start it from this storage again, but remove it from the group and add an empty one")
)

func (c Config) withDefaults() Config {
	c.Heartbeat = cmp.Or(c.Heartbeat, DefaultHeartbeat)
	c.TickInterval = cmp.Or(c.TickInterval, 100*time.Millisecond)
	c.StallAfter = cmp.Or(c.StallAfter, 20*c.TickInterval)
	c.MaxFrame = cmp.Or(c.MaxFrame, wire.MaxProposal+frameOverhead)
	c.MaxSnapshots = cmp.Or(c.MaxSnapshots, 2)
	return c
}

// Validate returns an error that lists every invalid field of c, or nil.
func (c Config) Validate() error {
	c = c.withDefaults()

	var f errlist.List
	f.Require(c.Self != 0 && !raft.IsLocalMsgTarget(uint64(c.Self)),
		"the host ID %v is reserved by raft: choose another", c.Self)
	f.Require(c.Incarnation != 0, "Incarnation is 0: use a number that increases with each start")
	f.Require(c.Heartbeat >= time.Millisecond, "Heartbeat is %v: use at least 1ms", c.Heartbeat)
	f.Require(c.TickInterval >= time.Millisecond, "TickInterval is %v: use at least 1ms", c.TickInterval)
	f.Require(c.StallAfter > 0, "StallAfter is %v: use a positive duration", c.StallAfter)
	f.Require(c.MaxFrame >= minMaxFrame && c.MaxFrame <= maxMaxFrame,
		"MaxFrame is %d: use %d to %d bytes", c.MaxFrame, minMaxFrame, maxMaxFrame)
	f.Require(c.MaxSnapshots > 0, "MaxSnapshots is %d: use at least 1", c.MaxSnapshots)
	return errors.Join(f...)
}

// raftConfig checks a group's configuration, and returns it with the settings that the core needs.
// Raft itself panics on an invalid configuration.
func (c *Config) raftConfig(rc raft.Config) (raft.Config, error) {
	rc.ID = cmp.Or(rc.ID, uint64(c.Self))
	rc.HeartbeatTick = 1
	rc.ElectionTick = cmp.Or(rc.ElectionTick, 10) // This limits only the time for a leadership transfer.

	rc.MaxInflightMsgs = cmp.Or(rc.MaxInflightMsgs, 256)
	// Small entries take up to four times as much room in a frame as raft counts for them.
	rc.MaxSizePerMsg = min(cmp.Or(rc.MaxSizePerMsg, maxMessage), maxMessage, uint64(c.MaxFrame/5))
	rc.MaxInflightBytes = max(cmp.Or(rc.MaxInflightBytes, peerWindow), rc.MaxSizePerMsg)

	rc.PreVote = true // With PreVote, a follower tells a deposed leader about the newer term.
	rc.StepDownOnRemoval = true

	var f errlist.List
	f.Require(rc.ID == uint64(c.Self), "raft.Config.ID is %v: use the host's ID, %v",
		fabric.MemberID(rc.ID), c.Self)
	f.Require(rc.Storage != nil, "raft.Config.Storage is nil: set it")
	f.Require(!rc.CheckQuorum, "CheckQuorum depends on ticks, which a sleeping group does not get: disable it")
	f.Require(rc.ReadOnlyOption == raft.ReadOnlySafe,
		"lease-based reads depend on ticks, which a sleeping group does not get: use ReadOnlySafe")
	f.Require(!rc.AsyncStorageWrites,
		"AsyncStorageWrites is not supported, because the host batches the writes of all groups: disable it")
	f.Require(rc.ElectionTick > 1, "ElectionTick is %d: use at least 2", rc.ElectionTick)
	f.Require(rc.MaxInflightMsgs > 0, "MaxInflightMsgs is %d: use a positive number", rc.MaxInflightMsgs)
	return rc, errors.Join(f...)
}
