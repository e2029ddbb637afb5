package replica

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/raftdv"
)

// Config holds the settings of a [Replica]. ID, Dir and Network are required. The zero value of every other field
// selects its default.
type Config struct {
	// Config holds the settings of the replica's Node. Dir also holds the log and the snapshots. RetryTimeout limits
	// every call whose context has no deadline. The election timeout is ten times TickInterval. Fallback must not be
	// set.
	raftdv.Config

	// ID identifies this member. Network.Peers must have its URL.
	ID fabric.MemberID

	// SnapshotAfter is the number of bytes that the log takes in memory between two snapshots. The default is 64 MiB.
	// Raise it if a state in memory is much larger than that, or the replica spends its time saving it. For a
	// DurableMachine, it only says how often the log is compacted. The package comment has the bounds on memory.
	SnapshotAfter int64

	// Disk stores the log and the snapshots. The default is DirDisk(Dir). Set it to inject faults or delays in a test.
	Disk Disk

	// maxBacklog replaces defaultMaxBacklog in tests.
	maxBacklog int64
}

const (
	defaultSnapshotAfter = 64 << 20
	defaultTimeout       = 10 * time.Second
	defaultTickInterval  = 100 * time.Millisecond
	// defaultMaxBacklog is the size of the committed entries that may wait for the state machine before the member
	// takes no more.
	defaultMaxBacklog = 64 << 20

	electionTicks = 10
	// The appends on their way to a follower have at most as many bytes as a backlog, in at most maxInflightMessages.
	// One has at most the share messageShare of that, which is 1 MiB.
	maxInflightMessages = 512
	messageShare        = 64
	// maxUncommittedBytes limits the commands that a leader has accepted but not committed.
	maxUncommittedBytes = 256 << 20
)

func (c Config) withDefaults() Config {
	c.SnapshotAfter = cmp.Or(c.SnapshotAfter, defaultSnapshotAfter)
	c.RetryTimeout = cmp.Or(c.RetryTimeout, defaultTimeout)
	c.TickInterval = cmp.Or(c.TickInterval, defaultTickInterval)
	c.maxBacklog = cmp.Or(c.maxBacklog, defaultMaxBacklog)
	if c.Disk == nil {
		c.Disk = DirDisk(c.Dir)
	}
	return c
}

func (c *Config) electionTimeout() time.Duration { return electionTicks * c.TickInterval }

// validate returns an error that lists every problem of c, except for those that the Node reports.
func (c *Config) validate() error {
	var errs errlist.List
	errs.AddIf(c.ID == 0, "Config.ID is 0: give each member a positive ID")
	errs.AddIf(c.Dir == "", "Config.Dir is empty: name a directory for this member's data")
	errs.AddIf(c.SnapshotAfter < 0, "Config.SnapshotAfter is negative: use a number of bytes, or 0 for the default")
	errs.AddIf(c.Fallback, "Config.Fallback is set, but a replica has no transport of its own: unset it")
	return errors.Join(errs...)
}

// checkMember returns an error if no member can have the ID or the URL.
func (c *Config) checkMember(id fabric.MemberID, url string) error {
	if id == 0 {
		return errors.New("give each member a positive ID")
	}
	_, err := c.Network.ParseURL(url)
	return err
}

func (c *Config) logger() *slog.Logger {
	return cmp.Or(c.Network.Logger, slog.Default()).With(slog.String("local-member-id", c.ID.String()))
}

// nodeDir returns the directory of the Node in the given cluster. The name depends on the cluster so that the record
// with which Recover changes the cluster also gives the Node an empty directory.
func (c *Config) nodeDir(cluster uint64) string {
	return filepath.Join(c.Dir, fmt.Sprintf("node-%d", cluster))
}

// startNode starts the Node on s.
func (c *Config) startNode(s raft.Storage) (*raftdv.Node, error) {
	raftConfig := &raft.Config{
		ID:                        uint64(c.ID),
		Storage:                   s,
		ElectionTick:              electionTicks,
		HeartbeatTick:             1,
		MaxSizePerMsg:             uint64(c.maxBacklog / messageShare),
		MaxCommittedSizePerReady:  math.MaxUint64, // The backlog counts all that is committed.
		MaxInflightBytes:          uint64(c.maxBacklog),
		MaxInflightMsgs:           maxInflightMessages,
		MaxUncommittedEntriesSize: maxUncommittedBytes,
		PreVote:                   true,
		CheckQuorum:               true,
	}
	nodeConfig := c.Config
	nodeConfig.Dir = c.nodeDir(c.Network.ClusterID)
	return raftdv.RestartNode(raftConfig, nodeConfig)
}
