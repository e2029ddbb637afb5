package raftdv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/raftdv/internal/session"
	"github.com/raftdv/dv/raftdv/internal/snapshot"
)

// The names of the fabrics that a transport can use, best first.
const (
	FabricShm    = "shm"
	FabricVerbs  = "verbs"
	FabricUDP    = "udp"
	FabricStream = "stream"
)

var knownFabrics = []string{FabricShm, FabricVerbs, FabricUDP, FabricStream}

// KnownFabrics returns all names, best first.
func KnownFabrics() []string { return slices.Clone(knownFabrics) }

// Config holds what a Transport has beyond rafthttp's own fields. The zero
// value stands for the defaults.
type Config struct {
	// RequireFabric: never fall back to rafthttp, but towards a peer that does not know
	// this member yet. Messages to a peer that no fabric reaches are dropped and reported
	// unreachable. Default false.
	RequireFabric bool
	// Fabrics are tried in this order. Default: shm if there is a ShmDir, udp,
	// stream.
	Fabrics []string
	// ShmDir is the directory where members of this host meet that use shared
	// memory with each other, on a local file system and the same for all of
	// them. They run as one user; it is made with mode 0700. Default none: no
	// shared memory.
	ShmDir string
	// RDMA says which device the verbs fabric uses, and how. It needs a program built for that.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. Default:
	// PeerListener, and if that cannot be bound its port on all addresses;
	// none if no peer URL has that port and AdvertiseUDP is not given: then
	// peers come through a proxy or a port mapping that may not pass udp.
	ListenUDP string
	// PeerListener is the host:port on which peers reach Handler, as far as the
	// transport needs to know. Default: that of the first of Transport.URLs.
	PeerListener string
	// AdvertiseUDP is the host:port that peers send to. Default: the port as
	// bound at the host of the peer URL.
	AdvertiseUDP string
	// UDPPriority marks the udp fabric's datagrams; see udp.Config.Priority. Default 0: no mark.
	UDPPriority int
	// TrustFabric: udp, shm and verbs whose address was given explicitly are their
	// own proof of life; otherwise they obey the peer URL. Default false.
	TrustFabric bool
	// ControlTimeout is the silence of a control stream after which side
	// fabrics are given up. Default 1s.
	ControlTimeout time.Duration
	// IncarnationFile keeps the incarnation across restarts. Default: none;
	// then the clock alone makes incarnations rise.
	IncarnationFile string
	// RetryInterval is the pause before a peer that spoke rafthttp only is asked
	// again, and before its name is looked up again. Default 2s.
	RetryInterval time.Duration
	// AckTimeout bounds how long a frame may stay without an ack before it
	// is reported lost. Default 2s.
	AckTimeout time.Duration
	// Spin is how long the receivers of udp, shm and verbs poll before they block.
	// Default: udp 0, shm 20µs where it pays. Negative: never.
	Spin time.Duration
	// SnapshotWindow bounds the snapshot bytes in flight to one receiver, which
	// both ends hold in memory. Default 8 MiB.
	SnapshotWindow int
	// SnapshotStallTimeout is how long a snapshot may make no progress, lost
	// connections included, before it fails. Default 15s.
	SnapshotStallTimeout time.Duration
	// Elections says whether elections are arbitrated, so that they end in at
	// most three rounds: ElectionsOff, ElectionsObserve or ElectionsOn. Default ElectionsOff. It needs
	// Members, and a raft that reads with ReadOnlySafe: a campaign that the
	// arbiter starts passes by leader leases.
	Elections ElectionMode
	// Members returns the configuration that raft has applied; it is asked
	// several times a second, by a goroutine of the transport. Default none:
	// elections are raft's own.
	Members func() Members
	// QuorumReads lets a follower serve a linearizable read after one round trip to a majority,
	// wherever the leader is. It takes effect once the member, which must be a voter, has stored an
	// entry since its start. It requires Members, with Applied, and the program must call
	// Transport.Stored for every Ready and Transport.Read before every linearizable read.
	// The default is false.
	QuorumReads bool
	// EarlyCommit lets followers find out by themselves what is committed, so that a write through
	// a follower takes one round trip. It takes effect only while all voters have it enabled.
	// It requires Members, with Applied. A follower's client may then know of a write that the
	// leader has not applied, so the program must
	//
	//  1. call Transport.Stored for every Ready,
	//  2. call Transport.Read before every linearizable read, also at the leader, and
	//  3. delay every other linearizable response until it has applied Transport.Floor.
	//
	// The default is false.
	EarlyCommit bool
	// ConfirmLeader makes Transport.ConfirmLeader available, once all voters have it enabled. It
	// requires Members, with Applied, and the program must call Transport.Stored and Transport.Fence.
	// The default is false.
	ConfirmLeader bool
	// ProposalID enables the retries of Transport.Propose. It returns a number that identifies the
	// proposal in an entry among those of all members and all restarts, or 0 if the entry has none.
	// It is called for most entries with a lock held, so it must be fast, and it must not panic on
	// malformed data. The default is nil: nothing is retried.
	//
	// If the program breaks one of these rules, an entry may be committed twice:
	//
	//  1. It calls Transport.Stored for every Ready, including those without entries.
	//  2. Raft.Process returns only after raft has taken the message, as raft.Node.Step does. It
	//     does not put the message into a queue.
	//  3. raft.Config.AsyncStorageWrites is off.
	ProposalID func(*raftpb.Entry) uint64
	// Rollback says what happens when a member starts with less on its disk than it had. Default RollbackDetect. It needs Position.
	Rollback RollbackMode
	// LogPosition returns the term and the id of the last entry that this member's log has on disk, before raft is started. A program
	// that sets it must call Transport.Stored for every Ready. Default unknown: rollbacks are not detected, and this member is not
	// nominated until raft has shown its position.
	LogPosition func() (term, lastTerm, lastIndex uint64)
	// OnFatal is called when this member must stop because raft would panic on its rolled-back log. The error is a *RollbackError.
	// Default: the error is sent to Transport.ErrorC.
	OnFatal func(error)
	// StateHandler serves StatePath in Transport.Handler, so that a program can compare its state machine with its peers'. A program
	// that sets it with RollbackRecover starts unverified, and must call Transport.SetUnverified. Default none.
	StateHandler http.Handler
	// OnDuplicate is called if another process of this member answers at a URL: both have copies of one data directory, and this
	// one started later. Default: nobody looks. KnownAs returns the peer URLs by which the others know this member.
	// Default: Transport.URLs.
	OnDuplicate func(url string)
	KnownURLs   func() types.URLs
	// ElectionTimeout, PreVote and CheckQuorum are those of raft.Config.
	// Defaults 1s (ElectionTick × tick), false, false. With an ElectionTimeout below
	// 300ms elections are raft's own.
	ElectionTimeout      time.Duration
	PreVote, CheckQuorum bool
	// SuspectAfter is the least silence after which this member suspects the leader. It must be at
	// least MinSuspectAfter. A value of ElectionTimeout or more leaves it to raft's own timers to
	// notice a silent or stalled leader. A leader whose process has ended is always replaced at
	// once. Default: MinSuspectAfter, but ElectionTimeout if that is above etcd's default of 1s.
	SuspectAfter time.Duration
	// LogDir is a directory on the disk that holds raft's log. Before this member helps to replace
	// a stalled leader, it checks its own disk by writing a temporary file there. Default none: a
	// member notices that its disk is stalled only while raft has entries to write.
	LogDir string
	// ViewFile is the file that stores this member's votes on views across restarts. It is used only
	// with DeliveryOrdered, and is created when the cluster has a second member. Do not delete it,
	// even while DeliveryDirect is in use: a member without it is treated as new and may vote twice.
	ViewFile string
	// PeerPositionsFile keeps what this member knows of how far others' disks were, across restarts. Default none: members that run know.
	PeerPositionsFile string
	// Audit: members sign how they vote and what their logs have, and name one that tells others different things (package
	// claims). Default false. It needs Members, and Transport.Stored for every Ready. Quarantine keeps such a member out of
	// elections and order while a majority does without it. EvidenceDir keeps evidence across restarts; default none.
	Audit, Quarantine bool
	EvidenceDir       string
	// Delivery selects how raft messages are delivered. The default is DeliveryDirect.
	// DeliveryOrdered requires ViewFile, and Members with an Epoch.
	Delivery Delivery
	// OnOrdered, if not nil, is called with each message that is delivered with DeliveryOrdered,
	// whatever its destination. Calls are sequential, and delivery stalls until each one returns.
	OnOrdered func(OrderedMessage)
	// Beat is the longest interval between two rows of this member for a second after a suspicion,
	// an election message or an ordered message. It must be between 1ms and 16ms. The default is 10ms.
	Beat time.Duration
	// NoRelays: no connection is made by relays, or for them. Default
	// false: members that cannot reach each other do so by others that can.
	NoRelays bool
	// ProposalQueue bounds the forwarded proposals of one peer that wait for
	// raft to take them. Default 4096, as rafthttp.
	ProposalQueue int

	// Tests set these. lookup asks the name service; grown: silence counts from the start, see youth.
	lookup     func(ctx context.Context, network, host string) ([]netip.Addr, error)
	skipWarmUp bool
}

// MinSuspectAfter is the least value of Config.SuspectAfter: three heartbeats of the transport.
const MinSuspectAfter time.Duration = engine.SuspectAfter

const (
	defaultControlTimeout = time.Second
	defaultStockRetry     = 2 * time.Second
	defaultTicketTimeout  = 2 * time.Second
	defaultSnapshotWindow = 8 << 20
	minSnapshotWindow     = 4 * snapshot.Chunk
	defaultSnapshotStall  = 15 * time.Second
	defaultProposalQueue  = 4096
	// defaultElectionTimeout is etcd's.
	defaultElectionTimeout = time.Second
	defaultBeat            = 10 * time.Millisecond
	minBeat, maxBeat       = time.Millisecond, 16 * time.Millisecond
	// dialInterval is rafthttp's default for DialRetryFrequency.
	dialInterval = 100 * time.Millisecond
)

func (c Config) withDefaults() Config {
	if len(c.Fabrics) == 0 {
		c.Fabrics = DefaultFabrics(c.ShmDir)
	}
	if c.Rollback == RollbackOff {
		c.LogPosition = nil
	}
	if c.lookup == nil {
		c.lookup = net.DefaultResolver.LookupNetIP
	}
	orDuration(&c.ControlTimeout, defaultControlTimeout)
	orDuration(&c.RetryInterval, defaultStockRetry)
	orDuration(&c.AckTimeout, defaultTicketTimeout)
	orDuration(&c.SnapshotStallTimeout, defaultSnapshotStall)
	orDuration(&c.ElectionTimeout, defaultElectionTimeout)
	orDuration(&c.Beat, defaultBeat)
	if c.SnapshotWindow == 0 {
		c.SnapshotWindow = defaultSnapshotWindow
	}
	if c.ProposalQueue == 0 {
		c.ProposalQueue = defaultProposalQueue
	}
	return c
}

// leaderTimeout returns the arbiter's LeaderTimeout. An election timeout above etcd's default is
// taken as a request for patience, unless SuspectAfter says otherwise.
func (c *Config) leaderTimeout() time.Duration {
	if c.SuspectAfter == 0 && c.ElectionTimeout > defaultElectionTimeout {
		return c.ElectionTimeout
	}
	return min(c.SuspectAfter, c.ElectionTimeout)
}

// DefaultFabrics is the default of Config.Fabrics.
func DefaultFabrics(shmDir string) []string {
	if shmDir == "" {
		return []string{FabricUDP, FabricStream}
	}
	return []string{FabricShm, FabricUDP, FabricStream}
}

func orDuration(d *time.Duration, def time.Duration) {
	if *d == 0 {
		*d = def
	}
}

// Validate returns all faults at once, each with its remedy.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	for i, name := range c.Fabrics {
		if !slices.Contains(knownFabrics, name) {
			errs = append(errs, fmt.Errorf("Fabrics: %q is unknown: list any of %v", name, knownFabrics))
		}
		if slices.Contains(c.Fabrics[:i], name) {
			errs = append(errs, fmt.Errorf("Fabrics: %q is listed twice: name it once", name))
		}
	}
	for _, d := range []struct {
		name string
		got  time.Duration
	}{
		{"ControlTimeout", c.ControlTimeout},
		{"RetryInterval", c.RetryInterval},
		{"AckTimeout", c.AckTimeout},
		{"SnapshotStallTimeout", c.SnapshotStallTimeout},
		{"ElectionTimeout", c.ElectionTimeout},
	} {
		if d.got < 0 {
			errs = append(errs, fmt.Errorf("%s is %v: use a positive duration, or 0 for the default", d.name, d.got))
		}
	}
	if c.Beat < minBeat || c.Beat > maxBeat {
		errs = append(errs, fmt.Errorf("Beat is %v: use %v to %v", c.Beat, minBeat, maxBeat))
	}
	if c.SuspectAfter != 0 && c.SuspectAfter < MinSuspectAfter {
		errs = append(errs, fmt.Errorf("SuspectAfter is %v: use at least %v, or 0 for the default", c.SuspectAfter, MinSuspectAfter))
	}
	if c.Delivery > DeliveryOrdered {
		errs = append(errs, fmt.Errorf("Delivery is %v: use direct or ordered", c.Delivery))
	}
	if c.Delivery == DeliveryOrdered && (c.Members == nil || c.ViewFile == "") {
		errs = append(errs, errors.New("DeliveryOrdered requires views: set Members and ViewFile"))
	}
	if c.SnapshotWindow < minSnapshotWindow {
		errs = append(errs, fmt.Errorf("SnapshotWindow is %d: use at least %d bytes", c.SnapshotWindow, minSnapshotWindow))
	}
	if c.ProposalQueue < 1 {
		errs = append(errs, fmt.Errorf("ProposalQueue is %d: use at least 1", c.ProposalQueue))
	}
	if c.UDPPriority < 0 || c.UDPPriority > session.MaxUDPPriority {
		errs = append(errs, fmt.Errorf("UDPPriority is %d: use 0 to %d", c.UDPPriority, session.MaxUDPPriority))
	}
	if c.TrustFabric && c.ListenUDP == "" && c.AdvertiseUDP == "" && c.ShmDir == "" {
		errs = append(errs, errors.New("TrustFabric holds for addresses that were given only: set ListenUDP, AdvertiseUDP or ShmDir"))
	}
	if c.Elections > ElectionsOn {
		errs = append(errs, fmt.Errorf("Elections is %v: use off, observe or on", c.Elections))
	}
	if c.Elections != ElectionsOff && c.Members == nil {
		errs = append(errs, errNoMembers)
	}
	if (c.QuorumReads || c.EarlyCommit || c.ConfirmLeader) && c.Members == nil {
		errs = append(errs, errors.New("QuorumReads, EarlyCommit and ConfirmLeader need to know the members: set Members"))
	}
	if c.Rollback > RollbackOff {
		errs = append(errs, fmt.Errorf("Rollback is %d: use RollbackDetect, RollbackRecover or RollbackOff", c.Rollback))
	}
	if c.Rollback == RollbackRecover && c.LogPosition == nil {
		errs = append(errs, errors.New("RollbackRecover needs to know where the log ends: set LogPosition"))
	}
	if c.Audit && c.Members == nil || c.Quarantine && !c.Audit {
		errs = append(errs, errors.New("Quarantine needs Audit, and Audit needs Members: set them"))
	}
	errs = append(errs, c.validShm(), c.validRDMA())
	return errors.Join(errs...)
}

func (c *Config) validShm() error {
	listed := slices.Contains(c.Fabrics, FabricShm)
	switch {
	case c.ShmDir == "" && listed:
		return errors.New("Fabrics: shm needs the directory where members meet: set ShmDir")
	case c.ShmDir == "":
		return nil
	case !listed:
		return errors.New("ShmDir is set while Fabrics does not list shm: add shm or drop the directory")
	}
	return ValidateShmDir(c.ShmDir)
}

func (c *Config) validRDMA() error {
	if err := c.RDMA.Validate(); err != nil {
		return fmt.Errorf("RDMA: %w", err)
	}
	if c.RDMA != (verbs.Device{}) && !slices.Contains(c.Fabrics, FabricVerbs) {
		return errors.New("RDMA is set while Fabrics does not list verbs: add verbs or drop the settings")
	}
	return nil
}

// ValidateShmDir checks what can be checked of a Config.ShmDir before there is a
// member.
func ValidateShmDir(dir string) error {
	if !filepath.IsAbs(dir) {
		return fmt.Errorf("ShmDir is %q: use an absolute path", dir)
	}
	longest := shm.Config{Dir: dir, Options: shm.Options{Self: math.MaxUint64}}
	return longest.Validate()
}
