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
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/network"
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
)

// A Switch enables or disables a feature. The zero value selects the feature's default.
type Switch string

// These are the values of a Switch.
const (
	SwitchOn  Switch = "on"
	SwitchOff Switch = "off"
)

func switchOf(on bool) Switch {
	if on {
		return SwitchOn
	}
	return SwitchOff
}

const (
	minControlTimeout = 100 * time.Millisecond
	maxControlTimeout = time.Minute
)

// knownFabrics lists the valid names of fabrics, fastest first.
var knownFabrics = network.KnownFabrics()

// Settings are the process-wide settings of the transport. A zero field selects its default.
type Settings struct {
	// Mode selects when rafthttp is replaced. The default is ModeAuto.
	Mode Mode
	// Disable lists the features that are turned off. By default all of them are on.
	Disable []Feature
	// Fabrics lists the fabrics to use in order of preference. The default is udp and stream,
	// preceded by shm if ShmDir is set.
	Fabrics []string
	// ShmDir is the directory through which members on the same host set up shared memory. If it is
	// empty, shared memory is not used.
	ShmDir string
	// RDMA configures the device of the verbs fabric. The default is the device with the address of
	// the peer URL. The verbs fabric is experimental.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. The default is the address of the first
	// peer listener.
	ListenUDP string
	// AdvertiseUDP is the host:port that peers send to. It is needed behind NAT or in containers.
	// The default is the bound address.
	AdvertiseUDP string
	// Priority is the socket priority (SO_PRIORITY) of the traffic to peers, except for snapshots. Zero
	// leaves it unset. It is meant for time-triggered networks, which are experimental.
	Priority int
	// Elections selects whether a majority agrees on one candidate before raft campaigns. The
	// default is ElectionsOn.
	Elections Elections
	// SuspectAfter is the minimum time that the leader must be silent before it is suspected. The
	// default is 50ms, or etcd's election timeout if that exceeds 1s.
	SuspectAfter time.Duration
	// LeaderPriority is this member's preference as the leader, from -100 to 100. It requires
	// [Settings.PlaceLeader].
	LeaderPriority int
	// Delivery is "direct" or "ordered", which delivers appends, vote requests and leadership
	// transfers in one global order. The default is "direct".
	Delivery string
	// EarlyAnswers lets a follower acknowledge a write as soon as it has committed it by [EarlyCommit], if the
	// leader has this setting too. That saves a round trip, but if the leader alone survives, its database can
	// lack acknowledged writes. The default is off.
	EarlyAnswers Switch
	// RevisionIndex makes the member keep an index from time to revision. The default is off.
	RevisionIndex Switch
	// Drain makes an impaired member send clientv3 to another member. It is experimental, and off by default.
	Drain Switch
	// Audit makes members compare their logs, sign their votes and entries, and report equivocation. It
	// may also be AuditStrict. The default is on.
	Audit Switch
	// ControlTimeout is how long a peer's control stream may be silent before udp, shm and
	// verbs are suspended for that peer. The default is as long as the leader may be silent (see
	// SuspectAfter), but at least 1s and at most 4s.
	ControlTimeout time.Duration

	// peerListeners holds the host:port of each TCP listener for peers. If it is nil, the advertised
	// peer URLs are used.
	peerListeners []string
	// These fields are set by the methods of the same names.
	dropTransferRequests bool
	placeLeader          bool
}

// PlaceLeader makes a leader hand over to a healthy voter that has a higher LeaderPriority, or that has been clearly
// nearer to a majority for a minute. It takes effect while all voters have called it, as the etcd-dv command does.
// Do not call it if the program chooses the leader itself.
func (s *Settings) PlaceLeader() { s.placeLeader = true }

// DropTransferRequests makes a leader ignore its peers' requests to transfer leadership, and count each against its
// sender. A faulty peer could otherwise depose the leader with them. Call it only if no member calls
// EtcdServer.MoveLeader while it is a follower. That holds for etcd's own commands, whose MoveLeader RPC is served
// only by the leader.
func (s *Settings) DropTransferRequests() { s.dropTransferRequests = true }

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

// withDefaults returns s with every zero field replaced by its default. SuspectAfter and ControlTimeout
// stay zero, because their defaults depend on the server's election timeout.
func (s Settings) withDefaults() Settings {
	s.Mode = cmp.Or(s.Mode, ModeAuto)

	// The network.
	if len(s.Fabrics) == 0 {
		s.Fabrics = mesh.Config{ShmDir: s.ShmDir}.WithDefaults().Fabrics
	}
	s.Delivery = cmp.Or(s.Delivery, transport.DeliveryDirect.String())

	// What the transport adds to raft.
	protocol := engine.Defaults()
	s.Elections = cmp.Or(s.Elections, Elections(protocol.Elections.String()))
	s.EarlyAnswers = cmp.Or(s.EarlyAnswers, switchOf(protocol.EarlyAnswers))
	s.Drain = cmp.Or(s.Drain, switchOf(protocol.Drain))
	s.Audit = cmp.Or(s.Audit, switchOf(protocol.Audit))

	// The changes to etcd's server.
	s.RevisionIndex = cmp.Or(s.RevisionIndex, SwitchOff)

	return s
}

// Validate returns an error that lists every invalid setting and how to correct it.
func (s Settings) Validate() error {
	s = s.withDefaults()
	return errors.Join(
		oneOf("dv-mode", s.Mode, ModeAuto, ModeRequire, ModeOff),
		validFeatures(s.Disable),
		validFabrics(s.Fabrics),
		validAddress("dv-listen-udp", s.ListenUDP, false),
		validAddress("dv-advertise-udp", s.AdvertiseUDP, true),
		s.validUDPAddresses(),
		s.validPriority(),
		s.validShm(),
		s.validRDMA(),
		oneOf("dv-elections", s.Elections, ElectionsOff, ElectionsObserve, ElectionsOn),
		oneOf("dv-delivery", s.Delivery, transport.DeliveryDirect.String(), transport.DeliveryOrdered.String()),
		s.validEarlyAnswers(),
		oneOf("dv-revision-index", s.RevisionIndex, SwitchOn, SwitchOff),
		oneOf("dv-drain", s.Drain, SwitchOn, SwitchOff),
		oneOf("dv-audit", s.Audit, SwitchOn, AuditStrict, SwitchOff),
		s.validSuspectAfter(),
		s.validLeaderPriority(),
		s.validControlTimeout(),
	)
}

// AuditStrict is the value of Settings.Audit with which a member also accepts only entries that their
// leader has signed. Every voter then needs etcd-dv, the audit and a peer certificate of its own.
// The strict audit is experimental.
const AuditStrict Switch = "strict"

func (s Settings) validEarlyAnswers() error {
	if s.EarlyAnswers == SwitchOn && !s.Uses(EarlyCommit) {
		return errors.New("dv-early-answers is on while dv-disable lists early-commit, which it needs: drop one of them")
	}
	return oneOf("dv-early-answers", s.EarlyAnswers, SwitchOn, SwitchOff)
}

func (s Settings) validSuspectAfter() error {
	if s.SuspectAfter != 0 && s.SuspectAfter < transport.MinSuspectAfter {
		return fmt.Errorf("dv-suspect-after=%v is too short: use at least %v", s.SuspectAfter, transport.MinSuspectAfter)
	}
	return nil
}

func (s Settings) validLeaderPriority() error {
	if err := placement.CheckPriority("dv-leader-priority", s.LeaderPriority); err != nil {
		return err
	}
	if s.LeaderPriority != 0 && !s.placeLeader {
		return errors.New("dv-leader-priority is set, but this program does not place its leader: " +
			"drop the setting, or call Settings.PlaceLeader")
	}
	return nil
}

func (s Settings) validControlTimeout() error {
	outOfRange := s.ControlTimeout < minControlTimeout || s.ControlTimeout > maxControlTimeout
	if s.ControlTimeout != 0 && outOfRange {
		return fmt.Errorf("dv-control-timeout=%v is out of range: use %v to %v",
			s.ControlTimeout, minControlTimeout, maxControlTimeout)
	}
	return nil
}

func oneOf[T ~string](name string, got T, valid ...T) error {
	if slices.Contains(valid, got) {
		return nil
	}
	return fmt.Errorf("%s=%q is unknown: use one of %s", name, got, joinList(valid))
}

func validFeatures(features []Feature) error {
	var errs errlist.List
	for _, f := range features {
		errs.Require(slices.Contains(knownFeatures, f), "dv-disable: %q is unknown: list any of %s; "+
			"other features have flags of their own, such as dv-audit=off", f, joinList(knownFeatures))
	}
	return errors.Join(errs...)
}

func validFabrics(names []string) error {
	var errs errlist.List
	for i, n := range names {
		errs.Require(slices.Contains(knownFabrics, n), "dv-fabrics: %q is unknown: list any of %s",
			n, strings.Join(knownFabrics, ", "))
		errs.AddIf(slices.Contains(names[:i], n), "dv-fabrics: %q is listed twice: name it once", n)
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
		return fmt.Errorf("dv-priority=%d is out of range: use 0 to %d for the priority of packets, "+
			"or dv-leader-priority to choose the leader", s.Priority, udp.MaxPriority)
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
