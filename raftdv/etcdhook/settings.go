package etcdhook

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/transport"
)

// A Mode selects when the raftdv transport replaces rafthttp.
type Mode string

const (
	// ModeAuto uses the raftdv transport with peers that support it and rafthttp with the others.
	ModeAuto Mode = "auto"
	// ModeRequire uses rafthttp only with a peer that does not know this member yet.
	ModeRequire Mode = "require"
	// ModeOff disables all hooks, so the server behaves as stock etcd.
	ModeOff Mode = "off"
)

// Liveness selects whether the udp, shm and verbs fabrics are used only while the peer URL is
// reachable.
type Liveness string

const (
	// LivenessPeerURL uses those fabrics only while the advertised peer URL responds, so blocking
	// the peer URL isolates the member as it does in stock etcd.
	LivenessPeerURL Liveness = "peer-url"
	// LivenessFabric keeps using a fabric whose address was set explicitly, even if the peer URL is
	// unreachable.
	LivenessFabric Liveness = "fabric"
)

// Elections selects whether a majority agrees on one candidate before raft campaigns, which avoids
// split votes.
type Elections string

const (
	// ElectionsOff leaves elections to raft.
	ElectionsOff Elections = "off"
	// ElectionsObserve leaves elections to raft, and reports what the arbiter would have done.
	ElectionsObserve Elections = "observe"
	// ElectionsOn lets only the nominee campaign, if all voters use raftdv.
	ElectionsOn Elections = "on"

	defaultElections = ElectionsOn
)

// A Switch enables or disables a feature. The zero value selects the feature's default.
type Switch string

// These are the values of a Switch.
const (
	SwitchOn  Switch = "on"
	SwitchOff Switch = "off"
)

const (
	defaultHeartbeat  = 10 * time.Millisecond
	minHeartbeat      = time.Millisecond
	maxHeartbeat      = 16 * time.Millisecond
	minControlTimeout = 100 * time.Millisecond
	maxControlTimeout = time.Minute
)

// knownFabrics lists the valid names of fabrics, fastest first.
var knownFabrics = mesh.KnownFabrics()

// Settings are the process-wide settings of the transport. A zero field selects its default.
type Settings struct {
	// Mode selects when rafthttp is replaced. The default is ModeAuto.
	Mode Mode
	// Fabrics lists the fabrics to use in order of preference. The default is udp and stream,
	// preceded by shm if ShmDir is set.
	Fabrics []string
	// ShmDir is the directory through which members on the same host set up shared memory. If it is
	// empty, shared memory is not used.
	ShmDir string
	// RDMA configures the device of the verbs fabric. The default is the device with the address of
	// the peer URL.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. The default is the address of the first
	// peer listener.
	ListenUDP string
	// AdvertiseUDP is the host:port that peers send to. It is needed behind NAT or in containers.
	// The default is the bound address.
	AdvertiseUDP string
	// Priority is the socket priority (SO_PRIORITY) of the traffic to peers, except for snapshots. Zero
	// leaves it unset.
	Priority int
	// Liveness selects whether the udp, shm and verbs fabrics are used only while the peer URL is
	// reachable. The default is LivenessPeerURL.
	Liveness Liveness
	// Elections selects whether a majority agrees on one candidate before raft campaigns. The
	// default is ElectionsOn.
	Elections Elections
	// SuspectAfter is the minimum time that the leader must be silent before it is suspected. The
	// default is 50ms, or etcd's election timeout if that exceeds 1s.
	SuspectAfter time.Duration
	// Delivery is "direct" or "ordered", which delivers appends, vote requests and leadership
	// transfers in one global order. The default is "direct".
	Delivery string
	// Relays lets members that cannot reach each other communicate through a third member. The
	// default is on.
	Relays Switch
	// Retry makes the server retry requests that are lost in a leader change. The default is on.
	Retry Switch
	// QuorumReads lets a follower serve linearizable reads by asking a majority instead of the
	// leader. The default is on.
	QuorumReads Switch
	// EarlyCommit lets a follower commit entries that a majority has stored without waiting for the
	// leader's announcement. The default is off.
	EarlyCommit Switch
	// WALZeroFill fills WAL segments with zeros before they are used. The default is on.
	WALZeroFill Switch
	// BatchRevocations keeps the revocation of a lease from forcing a database commit. The default
	// is on.
	BatchRevocations Switch
	// GRPCTuning gives the client gRPC servers a worker pool and fixed flow-control windows. The
	// default is on.
	GRPCTuning Switch
	// Pipeline lets raft continue while the WAL syncs, and the apply loop during the periodic database
	// commit. The default is off.
	Pipeline Switch
	// RevisionIndex makes the member keep an index from time to revision. The default is on.
	RevisionIndex Switch
	// DataCheck makes the member check its records and compare its keys with its peers'. The default
	// is on.
	DataCheck Switch
	// LeaderTransfer makes a leader pass leadership on if its disk is slow or its data is damaged, and with
	// Drain before a defragmentation. The default is on.
	LeaderTransfer Switch
	// Drain makes an impaired member send clientv3 to another member. The default is off.
	Drain Switch
	// Rollback selects what happens to a member whose data directory was rolled back. The default
	// is RollbackDetect.
	Rollback Rollback
	// Audit makes members compare their logs, sign their votes and entries, and report equivocation. It
	// may also be AuditStrict. The default is on.
	Audit Switch
	// Heartbeat is the transport's heartbeat interval shortly after a sign of a failure. The
	// default is 10ms.
	Heartbeat time.Duration
	// ControlTimeout is how long a peer's control stream may be silent before udp, shm and
	// verbs are suspended for that peer. The default is as long as the leader may be silent (see
	// SuspectAfter), but at least 1s and at most 4s.
	ControlTimeout time.Duration

	// peerListeners holds the host:port of each TCP listener for peers. If it is nil, the advertised
	// peer URLs are used.
	peerListeners []string
}

// SetPeerListener records the value of etcd's --listen-peer-urls, which the server does not pass to
// its transport. Invalid URLs are ignored, because etcd reports them. It has no effect if a value has
// already been recorded, as [FromConfigFile] may have done.
func (s *Settings) SetPeerListener(urls string) {
	if s.peerListeners != nil {
		return
	}

	// The list is not nil even if it stays empty, as it does with only unix sockets.
	s.peerListeners = []string{}
	for text := range strings.SplitSeq(urls, ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil {
			continue
		}

		overTCP := u.Scheme == "http" || u.Scheme == "https"
		if overTCP && u.Port() != "" {
			s.peerListeners = append(s.peerListeners, net.JoinHostPort(u.Hostname(), u.Port()))
		}
	}
}

// WithDefaults returns s with every zero field replaced by its default. SuspectAfter and ControlTimeout
// stay zero, because their defaults depend on the server's election timeout.
func (s Settings) WithDefaults() Settings {
	s.Mode = cmp.Or(s.Mode, ModeAuto)

	// The network.
	if len(s.Fabrics) == 0 {
		s.Fabrics = mesh.Config{ShmDir: s.ShmDir}.WithDefaults().Fabrics
	}
	s.Liveness = cmp.Or(s.Liveness, LivenessPeerURL)
	s.Delivery = cmp.Or(s.Delivery, transport.DeliveryDirect.String())
	s.Relays = cmp.Or(s.Relays, SwitchOn)
	s.Heartbeat = cmp.Or(s.Heartbeat, defaultHeartbeat)

	// What the transport adds to raft.
	s.Elections = cmp.Or(s.Elections, defaultElections)
	s.Retry = cmp.Or(s.Retry, SwitchOn)
	s.QuorumReads = cmp.Or(s.QuorumReads, SwitchOn)
	s.EarlyCommit = cmp.Or(s.EarlyCommit, SwitchOff)
	s.DataCheck = cmp.Or(s.DataCheck, SwitchOn)
	s.LeaderTransfer = cmp.Or(s.LeaderTransfer, SwitchOn)
	s.Drain = cmp.Or(s.Drain, SwitchOff)
	s.Rollback = cmp.Or(s.Rollback, RollbackDetect)
	s.Audit = cmp.Or(s.Audit, SwitchOn)

	// The changes to etcd's server.
	s.WALZeroFill = cmp.Or(s.WALZeroFill, SwitchOn)
	s.BatchRevocations = cmp.Or(s.BatchRevocations, SwitchOn)
	s.GRPCTuning = cmp.Or(s.GRPCTuning, SwitchOn)
	s.Pipeline = cmp.Or(s.Pipeline, SwitchOff)
	s.RevisionIndex = cmp.Or(s.RevisionIndex, SwitchOn)

	return s
}

// Validate returns an error that lists every invalid setting and how to correct it.
func (s Settings) Validate() error {
	s = s.WithDefaults()
	return errors.Join(
		oneOf("dv-mode", s.Mode, ModeAuto, ModeRequire, ModeOff),
		validFabrics(s.Fabrics),
		validAddress("dv-listen-udp", s.ListenUDP, false),
		validAddress("dv-advertise-udp", s.AdvertiseUDP, true),
		s.validUDPAddresses(),
		s.validPriority(),
		s.validShm(),
		s.validRDMA(),
		oneOf("dv-liveness", s.Liveness, LivenessPeerURL, LivenessFabric),
		s.validLiveness(),
		oneOf("dv-elections", s.Elections, ElectionsOff, ElectionsObserve, ElectionsOn),
		oneOf("dv-delivery", s.Delivery, transport.DeliveryDirect.String(), transport.DeliveryOrdered.String()),
		oneOf("dv-relays", s.Relays, SwitchOn, SwitchOff),
		oneOf("dv-retry", s.Retry, SwitchOn, SwitchOff),
		oneOf("dv-quorum-reads", s.QuorumReads, SwitchOn, SwitchOff),
		oneOf("dv-early-commit", s.EarlyCommit, SwitchOn, SwitchOff),
		oneOf("dv-wal-zero-fill", s.WALZeroFill, SwitchOn, SwitchOff),
		oneOf("dv-batch-revocations", s.BatchRevocations, SwitchOn, SwitchOff),
		oneOf("dv-grpc-tuning", s.GRPCTuning, SwitchOn, SwitchOff),
		oneOf("dv-pipeline", s.Pipeline, SwitchOn, SwitchOff),
		oneOf("dv-revision-index", s.RevisionIndex, SwitchOn, SwitchOff),
		oneOf("dv-data-check", s.DataCheck, SwitchOn, SwitchOff),
		oneOf("dv-leader-transfer", s.LeaderTransfer, SwitchOn, SwitchOff),
		oneOf("dv-drain", s.Drain, SwitchOn, SwitchOff),
		s.validRecover(),
		oneOf("dv-rollback", s.Rollback, RollbackDetect, RollbackRecover, RollbackOff),
		oneOf("dv-audit", s.Audit, SwitchOn, AuditStrict, SwitchOff),
		s.validSuspectAfter(),
		within("dv-heartbeat", s.Heartbeat, minHeartbeat, maxHeartbeat),
		s.validControlTimeout(),
	)
}

// AuditStrict is the value of Settings.Audit with which a member also accepts only entries that their
// leader has signed. Every voter then needs etcd-dv, the audit and a peer certificate of its own.
const AuditStrict Switch = "strict"

func (s Settings) validSuspectAfter() error {
	if s.SuspectAfter != 0 && s.SuspectAfter < transport.MinSuspectAfter {
		return fmt.Errorf("dv-suspect-after=%v is too short: use at least %v", s.SuspectAfter, transport.MinSuspectAfter)
	}
	return nil
}

func (s Settings) validControlTimeout() error {
	if s.ControlTimeout == 0 {
		return nil
	}
	return within("dv-control-timeout", s.ControlTimeout, minControlTimeout, maxControlTimeout)
}

func (s Settings) validRecover() error {
	if s.Rollback == RollbackRecover && s.DataCheck == SwitchOff {
		return errors.New("dv-rollback=recover requires dv-data-check=on, which verifies the database")
	}
	return nil
}

func oneOf[T ~string](name string, got T, valid ...T) error {
	if slices.Contains(valid, got) {
		return nil
	}

	var names []string
	for _, v := range valid {
		names = append(names, string(v))
	}
	return fmt.Errorf("%s=%q is unknown: use one of %s", name, got, strings.Join(names, ", "))
}

func validFabrics(names []string) error {
	var errs []error
	for i, n := range names {
		if !slices.Contains(knownFabrics, n) {
			errs = append(errs, fmt.Errorf("dv-fabrics: %q is unknown: list any of %s",
				n, strings.Join(knownFabrics, ", ")))
		}
		if slices.Contains(names[:i], n) {
			errs = append(errs, fmt.Errorf("dv-fabrics: %q is listed twice: name it once", n))
		}
	}
	return errors.Join(errs...)
}

// validAddress checks that addr is a host:port. If forPeers is true, the host and the port must
// both be specified.
func validAddress(name, addr string, forPeers bool) error {
	if addr == "" {
		return nil
	}

	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%s=%q is not a host:port (%v): write it like 10.0.0.1:2380 or [::1]:2380", name, addr, err)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return fmt.Errorf("%s=%q: port %q is not a number below 65536", name, addr, port)
	}
	if !forPeers {
		return nil
	}

	anyHost := host == "" || net.ParseIP(host).IsUnspecified()
	if anyHost || n == 0 {
		return fmt.Errorf("%s=%q is not an address that peers can send to: specify a host and a port", name, addr)
	}
	return nil
}

func (s Settings) hasUDPAddress() bool { return s.ListenUDP != "" || s.AdvertiseUDP != "" }

func (s Settings) validUDPAddresses() error {
	if !s.hasUDPAddress() || slices.Contains(s.Fabrics, mesh.FabricUDP) {
		return nil
	}
	return errors.New("dv-listen-udp or dv-advertise-udp is set while dv-fabrics lists no udp: " +
		"add udp or drop the address")
}

func (s Settings) validPriority() error {
	switch {
	case s.Priority < 0 || s.Priority > udp.MaxPriority:
		return fmt.Errorf("dv-priority=%d is out of range: use 0 to %d", s.Priority, udp.MaxPriority)
	}
	return nil
}

func (s Settings) validShm() error {
	listed := slices.Contains(s.Fabrics, mesh.FabricShm)
	switch {
	case s.ShmDir == "" && listed:
		return errors.New("dv-fabrics lists shm while dv-shm-dir is not set: " +
			"set it to a directory shared by the members on this host")
	case s.ShmDir == "":
		return nil
	case !listed:
		return errors.New("dv-shm-dir is set while dv-fabrics lists no shm: add shm or drop the directory")
	}

	if err := (mesh.Config{ShmDir: s.ShmDir}).Validate(); err != nil {
		return fmt.Errorf("dv-shm-dir: %w", err)
	}
	return nil
}

func (s Settings) validRDMA() error {
	if s.RDMA != (verbs.Device{}) && !slices.Contains(s.Fabrics, mesh.FabricVerbs) {
		return errors.New("dv-rdma is set while dv-fabrics lists no verbs: add verbs or drop the settings")
	}
	return nil
}

func (s Settings) validLiveness() error {
	explicit := s.hasUDPAddress() || s.ShmDir != ""
	if s.Liveness != LivenessFabric || explicit {
		return nil
	}
	return errors.New("dv-liveness=fabric requires an explicit address: " +
		"set dv-listen-udp, dv-advertise-udp or dv-shm-dir, or use peer-url")
}

func within(name string, got, low, high time.Duration) error {
	if got < low || got > high {
		return fmt.Errorf("%s=%v is out of range: use %v to %v", name, got, low, high)
	}
	return nil
}
