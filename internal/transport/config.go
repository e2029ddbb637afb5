package transport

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

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/transport/session"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// Names for Config.Fabrics, fastest first.
const (
	FabricShm    = "shm"
	FabricVerbs  = "verbs"
	FabricUDP    = "udp"
	FabricStream = "stream"
)

var knownFabrics = []string{FabricShm, FabricVerbs, FabricUDP, FabricStream}

// KnownFabrics returns the names that Config.Fabrics accepts, fastest first.
func KnownFabrics() []string { return slices.Clone(knownFabrics) }

// Config holds the settings of a Transport that rafthttp does not have. The zero value of each
// field selects its default.
type Config struct {
	// RequireFabric disables the fallback to etcd's own transport, rafthttp, except toward a peer
	// that does not know this member yet. Messages to a peer that none of Fabrics reaches are
	// dropped, and the peer is reported unreachable. The default is false.
	RequireFabric bool
	// Fabrics lists the fabrics (network back ends, such as "udp" or "shm") to use, in order of
	// preference. The default is DefaultFabrics(ShmDir).
	Fabrics []string
	// ShmDir is the directory in which members on the same host find each other to share memory. It
	// must be on a local file system, and all these members must use the same directory and run as
	// the same user. It is created with mode 0700. By default, shared memory is not used.
	ShmDir string
	// RDMA selects and configures the device of the verbs fabric. It requires a binary built with
	// the verbs tag.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. The default is the one of PeerListeners
	// that peers are most likely to reach. If no peer URL has a listener's port and AdvertiseUDP is
	// empty, udp is not used by default, because peers then connect through a proxy or port mapping
	// that may not forward UDP.
	ListenUDP string
	// PeerListeners holds each host:port on which Transport.Handler is served. If it is nil, the hosts
	// and ports of Transport.URLs are assumed. An empty slice means that there is no TCP listener.
	PeerListeners []string
	// AdvertiseUDP is the host:port to which peers send datagrams. The default is the host of the
	// peer URL with the port that the udp fabric has bound.
	AdvertiseUDP string
	// UDPPriority sets the priority of the udp fabric's datagrams; see udp.Config.Priority. The
	// default, 0, leaves them unmarked.
	UDPPriority int
	// TrustFabric keeps udp, shm and verbs in use while the peer URL is not responding, provided
	// that their addresses were configured explicitly. By default, these fabrics are used only
	// while the peer URL responds, so that blocking the URL isolates a member as it does with
	// rafthttp.
	TrustFabric bool
	// ControlTimeout is how long the TCP connection to a peer's URL (the control stream) may be
	// silent before udp, shm and verbs are no longer used with that peer. The default is 1s.
	ControlTimeout time.Duration
	// IncarnationFile is the file that stores the incarnation, a number that increases with every
	// start of the member. Without a file, the incarnation is derived from the wall clock.
	IncarnationFile string
	// RetryInterval is the delay before the transport checks again whether a peer that runs
	// unmodified etcd has been upgraded, and before it repeats a failed DNS lookup. The default is
	// 2s.
	RetryInterval time.Duration
	// AckTimeout is how long a frame may remain unacknowledged before it is reported lost. The
	// default is 2s.
	AckTimeout time.Duration
	// Spin is how long the receivers of udp, shm and verbs busy-poll before they block. A negative
	// value disables polling. By default udp does not poll, and shm polls for 20µs where that
	// helps.
	Spin time.Duration
	// SnapshotWindow limits the snapshot bytes in flight to one receiver. Both ends buffer that
	// much in memory. The default is 8 MiB.
	SnapshotWindow int
	// SnapshotStallTimeout is how long a snapshot transfer may make no progress, including time
	// spent reconnecting, before it fails. The default is 15s.
	SnapshotStallTimeout time.Duration
	// Elections selects whether the members agree on one candidate before it campaigns, so that an
	// election finishes in at most three rounds. It requires Members. Raft must use ReadOnlySafe,
	// because such a campaign ignores leader leases. The default is ElectionsOff.
	Elections ElectionMode
	// Members returns the configuration that raft has applied. A goroutine of the transport calls
	// it several times per second. If it is nil, the features that require it are unavailable.
	Members func() Members
	// QuorumReads lets a follower serve a linearizable read after one round trip to a majority,
	// wherever the leader is. It takes effect once the member, which must be a voter, has stored an
	// entry since its start. It requires Members, with Applied, and the program must call
	// Transport.Stored for every Ready and Transport.Read before every linearizable read.
	// The default is false.
	QuorumReads bool
	// EarlyCommit lets followers determine on their own which entries are committed, so that a
	// write through a follower takes one round trip. It takes effect only while all voters have it
	// enabled, and it requires Members, with Applied. A follower's client may then know of a write
	// that the leader has not applied yet, so the program must
	//
	//  1. call Transport.Stored for every Ready,
	//  2. call Transport.Read before every linearizable read, including at the leader, and
	//  3. delay every other linearizable response until its applied index reaches Transport.Floor.
	//
	// The default is false.
	EarlyCommit bool
	// ConfirmLeader makes Transport.ConfirmLeader available, once all voters have it enabled. It
	// requires Members, with Applied. The program must call Transport.Stored, and must wait in
	// Transport.Fence before it writes entries that would make an earlier leader's answers wrong.
	// The default is false.
	ConfirmLeader bool
	// HoldsConfChanges means that Raft.Process may block on a proposed configuration change. Forwarded
	// changes then reach it from a goroutine of their own, with a deadline of 4 s, and the sender's
	// later proposals may overtake them.
	HoldsConfChanges bool
	// ApplyStalled reports whether the program is unable to apply committed entries at the moment. Fast
	// elections avoid such a member. It is called several times a second with a lock held, so it must
	// not block. The default is nil: the member can always apply.
	ApplyStalled func() bool
	// ProposalID enables the retries of Transport.Propose. It returns a number that identifies the
	// proposal in an entry among those of all members and all restarts, or 0 if the entry has none.
	// It is called for most entries with a lock held, so it must be fast, and it must not panic on
	// malformed data. The default is nil: nothing is retried.
	//
	// If the program breaks one of these rules, an entry may be committed twice:
	//
	//  1. It calls Transport.Stored for every Ready, including those without entries.
	//  2. Raft.Process returns only after raft has taken the message, as raft.Node.Step does, so
	//     that the message takes effect in the next Ready that raft computes.
	//  3. Raft computes a Ready only after the previous one was passed to the transport. That is
	//     always so if raft.Config.AsyncStorageWrites is off.
	ProposalID func(*raftpb.Entry) uint64
	// Rollback selects what happens when a member restarts with a log that lacks entries it had
	// acknowledged, for example after a restore from backup. It has no effect without LogPosition.
	// The default is RollbackDetect.
	Rollback RollbackMode
	// LogPosition returns this member's current term and the term and index of the last entry on
	// its disk, as they were before raft started. A program that sets it must call Transport.Stored
	// for every Ready. If it is nil, disk rollbacks are not detected, and this member is not chosen
	// as an election candidate until raft's messages have revealed its log position.
	LogPosition func() (term, lastTerm, lastIndex uint64)
	// OnFatal is called with a *RollbackError when this member must stop because raft would panic
	// on its rolled-back log. If it is nil, the error is sent to Transport.ErrorC.
	OnFatal func(error)
	// Registerer, if not nil, exports the transport's metrics until Stop. Start fails if they cannot be
	// registered, except with a Fallback, where it only logs the error.
	Registerer prometheus.Registerer
	// StateHandler, if not nil, is served at StatePath by Transport.Handler, so that a program can
	// compare its state machine with those of its peers. A member that sets both StateHandler and
	// RollbackRecover starts out unverified, and must call Transport.SetUnverified once it has
	// checked its state.
	StateHandler http.Handler
	// OnDuplicate, if not nil, is called when an older process with this member's ID responds at
	// one of the member's peer URLs, which means that the data directory was copied. KnownURLs
	// returns the URLs to check, that is, those by which the other members know this member. The
	// default is Transport.URLs.
	OnDuplicate func(url string)
	KnownURLs   func() types.URLs
	// ElectionTimeout, PreVote and CheckQuorum must match raft.Config. ElectionTimeout is
	// ElectionTick times the tick interval, and defaults to 1s. Elections are not arbitrated if it
	// is below 300ms.
	ElectionTimeout      time.Duration
	PreVote, CheckQuorum bool
	// SuspectAfter is the minimum silence after which this member suspects the leader. It must be
	// at least MinSuspectAfter. With a value of ElectionTimeout or more, a silent or stalled leader
	// is detected only by raft's own timers. A leader whose process has exited is always replaced
	// immediately. The default is MinSuspectAfter, or ElectionTimeout if that exceeds etcd's
	// default of 1s.
	SuspectAfter time.Duration
	// LogDir is a directory on the disk that holds raft's log. Before this member helps to replace
	// a stalled leader, it checks its own disk by writing a temporary file there. If LogDir is
	// empty, a member notices that its disk is stalled only while raft has entries to write.
	LogDir string
	// ViewFile is the file that stores this member's votes on views (the agreed lists of members
	// that take part in ordered delivery) across restarts. It is used only with DeliveryOrdered,
	// and is created when the cluster has a second member. Do not delete it, even while
	// DeliveryDirect is in use: a member without it is treated as new and may vote twice.
	ViewFile string
	// PeerPositionsFile is the file that stores the last known log positions of the other members,
	// so that a disk rollback is detected even if all members restart. Without it, only members
	// that kept running can detect that a peer's disk was rolled back.
	PeerPositionsFile string
	// Audit makes members sign their votes and log contents, and expose any member that sends
	// conflicting statements to different peers. It requires Members, and the program must call
	// Transport.Stored for every Ready. Quarantine additionally excludes an exposed member from
	// elections and ordering, as long as a majority remains without it. Both default to false.
	// EvidenceDir, if set, is the directory that stores evidence across restarts.
	Audit, Quarantine bool
	EvidenceDir       string
	// Delivery selects how raft messages are delivered. The default is DeliveryDirect.
	// DeliveryOrdered requires ViewFile, and Members with an Epoch.
	Delivery Delivery
	// OnOrdered, if not nil, is called with each message that is delivered with DeliveryOrdered,
	// whatever its destination. Calls are sequential, and delivery stalls until each one returns.
	OnOrdered func(OrderedMessage)
	// Heartbeat is the longest interval between two broadcasts of this member's state (its row)
	// while the cluster is active, that is, for one second after a member was suspected or an
	// election message or ordered message was seen. It must be between 1ms and 16ms. The default is
	// 10ms.
	Heartbeat time.Duration
	// DisableRelays prevents this member from using relays and from acting as one. By default, two
	// members that cannot reach each other communicate through members that can.
	DisableRelays bool
	// ProposalQueue limits how many forwarded proposals from one peer may wait for raft. The
	// default is 4096, as in rafthttp.
	ProposalQueue int
	// Frames, if not nil, receives the opaque frames of a program that runs many raft groups; see
	// Transport.SendFrame. Relays then work without Members.
	Frames FrameHandler

	// Tests set these fields. lookup replaces the DNS resolver, and skipWarmUp disables the warm-up
	// period.
	lookup     func(ctx context.Context, network, host string) ([]netip.Addr, error)
	skipWarmUp bool
}

// MinSuspectAfter is the minimum value of Config.SuspectAfter. It equals three heartbeats of the
// transport.
const MinSuspectAfter time.Duration = reach.SuspectAfter

const (
	defaultControlTimeout = time.Second
	defaultRetryInterval  = 2 * time.Second
	defaultAckTimeout     = 2 * time.Second
	defaultSnapshotWindow = 8 << 20
	minSnapshotWindow     = 4 * snapshot.Chunk
	defaultSnapshotStall  = 15 * time.Second
	defaultProposalQueue  = 4096
	// defaultElectionTimeout is etcd's default.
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
	orDuration(&c.RetryInterval, defaultRetryInterval)
	orDuration(&c.AckTimeout, defaultAckTimeout)
	orDuration(&c.SnapshotStallTimeout, defaultSnapshotStall)
	orDuration(&c.ElectionTimeout, defaultElectionTimeout)
	orDuration(&c.Heartbeat, defaultBeat)
	if c.SnapshotWindow == 0 {
		c.SnapshotWindow = defaultSnapshotWindow
	}
	if c.ProposalQueue == 0 {
		c.ProposalQueue = defaultProposalQueue
	}
	return c
}

// leaderTimeout returns the LeaderTimeout setting of the election state machine. Unless
// SuspectAfter is set, an election timeout above etcd's default is taken to mean that the operator
// wants slower failure detection.
func (c *Config) leaderTimeout() time.Duration {
	if c.SuspectAfter == 0 && c.ElectionTimeout > defaultElectionTimeout {
		return c.ElectionTimeout
	}
	return min(c.SuspectAfter, c.ElectionTimeout)
}

// DefaultFabrics returns the default for Config.Fabrics: shm if shmDir is not empty, then udp, then
// stream.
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

// Validate checks the configuration. The returned error lists every problem and how to fix it.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	for i, name := range c.Fabrics {
		if !slices.Contains(knownFabrics, name) {
			errs = append(errs, fmt.Errorf("Fabrics: unknown fabric %q: use any of %v", name, knownFabrics))
		}
		if slices.Contains(c.Fabrics[:i], name) {
			errs = append(errs, fmt.Errorf("Fabrics: %q is listed twice", name))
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
	if c.Heartbeat < minBeat || c.Heartbeat > maxBeat {
		errs = append(errs, fmt.Errorf("Heartbeat is %v: use %v to %v", c.Heartbeat, minBeat, maxBeat))
	}
	if c.SuspectAfter != 0 && c.SuspectAfter < MinSuspectAfter {
		errs = append(errs, fmt.Errorf("SuspectAfter is %v: use at least %v, or 0 for the default", c.SuspectAfter, MinSuspectAfter))
	}
	if c.Delivery > DeliveryOrdered {
		errs = append(errs, fmt.Errorf("Delivery is %v: use direct or ordered", c.Delivery))
	}
	if c.Delivery == DeliveryOrdered && (c.Members == nil || c.ViewFile == "") {
		errs = append(errs, errors.New("DeliveryOrdered requires the group membership protocol: set Members and ViewFile"))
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
		errs = append(errs, errors.New("TrustFabric applies only to explicitly configured addresses: set ListenUDP, AdvertiseUDP or ShmDir"))
	}
	if c.Elections > ElectionsOn {
		errs = append(errs, fmt.Errorf("Elections is %v: use off, observe or on", c.Elections))
	}
	if c.Elections != ElectionsOff && c.Members == nil {
		errs = append(errs, errNoMembers)
	}
	if (c.QuorumReads || c.EarlyCommit || c.ConfirmLeader) && c.Members == nil {
		errs = append(errs, errors.New("the options QuorumReads, EarlyCommit and ConfirmLeader require Config.Members to be set"))
	}
	if c.Rollback > RollbackOff {
		errs = append(errs, fmt.Errorf("Rollback is %d: use RollbackDetect, RollbackRecover or RollbackOff", c.Rollback))
	}
	if c.Rollback == RollbackRecover && c.LogPosition == nil {
		errs = append(errs, errors.New("RollbackRecover requires Config.LogPosition to be set"))
	}
	if c.Audit && c.Members == nil || c.Quarantine && !c.Audit {
		errs = append(errs, errors.New("the option Quarantine requires Config.Audit, and Audit requires Config.Members"))
	}
	errs = append(errs, c.validShm(), c.validRDMA())
	return errors.Join(errs...)
}

func (c *Config) validShm() error {
	listed := slices.Contains(c.Fabrics, FabricShm)
	switch {
	case c.ShmDir == "" && listed:
		return errors.New("Fabrics: shm requires a directory: set ShmDir")
	case c.ShmDir == "":
		return nil
	case !listed:
		return errors.New("ShmDir is set but Fabrics does not list shm: add shm or unset ShmDir")
	}
	return ValidateShmDir(c.ShmDir)
}

func (c *Config) validRDMA() error {
	if err := c.RDMA.Validate(); err != nil {
		return fmt.Errorf("RDMA: %w", err)
	}
	if c.RDMA != (verbs.Device{}) && !slices.Contains(c.Fabrics, FabricVerbs) {
		return errors.New("RDMA is set but Fabrics does not list verbs: add verbs or unset RDMA")
	}
	return nil
}

// ValidateShmDir checks that dir can be used as Config.ShmDir by a member with any ID. It does not
// access the file system.
func ValidateShmDir(dir string) error {
	if !filepath.IsAbs(dir) {
		return fmt.Errorf("ShmDir is %q: use an absolute path", dir)
	}
	longest := shm.Config{Dir: dir, Options: shm.Options{Self: math.MaxUint64}}
	return longest.Validate()
}
