package etcdhook

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/raftdv"
)

// A Mode says how hard to try to replace rafthttp.
type Mode string

const (
	// ModeAuto uses the fabrics towards every peer that has them and rafthttp
	// towards the others.
	ModeAuto Mode = "auto"
	// ModeRequire never falls back to rafthttp.
	ModeRequire Mode = "require"
	// ModeOff leaves rafthttp as it is.
	ModeOff Mode = "off"
)

// A Liveness says what proves that a side fabric may be used.
type Liveness string

const (
	// LivenessPeerURL: frames use a side fabric only while the advertised peer URL
	// answers, so that whatever cuts the peer URL cuts the member off.
	LivenessPeerURL Liveness = "peer-url"
	// LivenessFabric: a side fabric whose addresses were given explicitly is its own
	// proof of life.
	LivenessFabric Liveness = "fabric"
)

// Elections says whether elections are arbitrated.
type Elections string

const (
	ElectionsOff     Elections = "off"
	ElectionsObserve Elections = "observe"
	ElectionsOn      Elections = "on"

	defaultElections = ElectionsOn
)

// A Switch is on or off.
type Switch string

// The positions of a Switch.
const (
	SwitchOn  Switch = "on"
	SwitchOff Switch = "off"
)

// Exposed says what becomes of a member that there is evidence against.
type Exposed string

const (
	// ExposedReport: it is named in log, status and metrics.
	ExposedReport Exposed = "report"
	// ExposedQuarantine: it is also kept out of elections and order, while a majority does without it.
	ExposedQuarantine Exposed = "quarantine"
)

const (
	defaultHeartbeat      = 10 * time.Millisecond
	minHeartbeat          = time.Millisecond
	maxHeartbeat          = 16 * time.Millisecond
	defaultControlTimeout = time.Second
	minControlTimeout     = 100 * time.Millisecond
	maxControlTimeout     = time.Minute
)

// knownFabrics are the fabrics that can be named, best first.
var knownFabrics = raftdv.KnownFabrics()

// Settings are the process-wide settings of the transport. The zero value
// stands for the defaults.
type Settings struct {
	// Mode: default Auto.
	Mode Mode
	// Fabrics are tried in this order. Default: shm if there is a ShmDir, udp,
	// stream.
	Fabrics []string
	// ShmDir is the directory where members of this host meet that use shared
	// memory with each other. Default none: no shared memory.
	ShmDir string
	// RDMA says which device the verbs fabric uses, and how. Default: the one with the address of the peer URL.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. Default: host and
	// port of the first peer listener.
	ListenUDP string
	// AdvertiseUDP is the host:port that peers send to, where it differs from
	// what they can guess (NAT, containers). Default: as bound.
	AdvertiseUDP string
	// UDPPriority marks the udp fabric's datagrams for this host's queueing
	// discipline. Default 0: no mark.
	UDPPriority int
	// Liveness: default PeerURL.
	Liveness Liveness
	// Elections: default on. See raftdv.ElectionMode.
	Elections Elections
	// SuspectAfter is the least silence after which the leader is suspected. The default depends on
	// etcd's election timeout; see raftdv.Config.
	SuspectAfter time.Duration
	// Delivery is "direct" or "ordered"; see raftdv.Delivery. The default is "direct".
	Delivery string
	// Relays says whether members that cannot reach each other do so by others.
	// Default on.
	Relays Switch
	// Retry says whether requests that are lost in a change of leader are retried. The default is on.
	Retry Switch
	// QuorumReads sets raftdv.Config.QuorumReads. The default is on.
	QuorumReads Switch
	// EarlyCommit sets raftdv.Config.EarlyCommit. The default is off.
	EarlyCommit Switch
	// Rollback says what happens to a member whose data directory was rolled back. Default RollbackDetect.
	Rollback Rollback
	// Audit says whether members sign what they do, and name one that lies. Default on.
	Audit Switch
	// Exposed: default ExposedReport.
	Exposed Exposed
	// Heartbeat sets raftdv.Config.Heartbeat. The default is 10ms.
	Heartbeat time.Duration
	// ControlTimeout is how long a control stream may be silent before side
	// fabrics are given up for it. Default 1s.
	ControlTimeout time.Duration

	// peerListener is the host:port of the first peer listener. Default: that
	// of the first advertised peer URL.
	peerListener string
}

// SetPeerListener takes the value of etcd's --listen-peer-urls, of which the
// server tells its transport nothing. What is wrong with it is left to etcd to
// say.
func (s *Settings) SetPeerListener(urls string) {
	for text := range strings.SplitSeq(urls, ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Port() != "" {
			s.peerListener = net.JoinHostPort(u.Hostname(), u.Port())
			return
		}
	}
}

// WithDefaults returns s with every zero field replaced by its default.
func (s Settings) WithDefaults() Settings {
	if s.Mode == "" {
		s.Mode = ModeAuto
	}
	if len(s.Fabrics) == 0 {
		s.Fabrics = raftdv.DefaultFabrics(s.ShmDir)
	}
	if s.Liveness == "" {
		s.Liveness = LivenessPeerURL
	}
	if s.Elections == "" {
		s.Elections = defaultElections
	}
	if s.Delivery == "" {
		s.Delivery = raftdv.DeliveryDirect.String()
	}
	if s.Relays == "" {
		s.Relays = SwitchOn
	}
	if s.Retry == "" {
		s.Retry = SwitchOn
	}
	if s.QuorumReads == "" {
		s.QuorumReads = SwitchOn
	}
	if s.EarlyCommit == "" {
		s.EarlyCommit = SwitchOff
	}
	if s.Rollback == "" {
		s.Rollback = RollbackDetect
	}
	if s.Audit == "" {
		s.Audit = SwitchOn
	}
	if s.Exposed == "" {
		s.Exposed = ExposedReport
	}
	if s.Heartbeat == 0 {
		s.Heartbeat = defaultHeartbeat
	}
	if s.ControlTimeout == 0 {
		s.ControlTimeout = defaultControlTimeout
	}
	return s
}

// Validate returns all faults at once, each with its remedy.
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
		oneOf("dv-delivery", s.Delivery, raftdv.DeliveryDirect.String(), raftdv.DeliveryOrdered.String()),
		oneOf("dv-relays", s.Relays, SwitchOn, SwitchOff),
		oneOf("dv-retry", s.Retry, SwitchOn, SwitchOff),
		oneOf("dv-quorum-reads", s.QuorumReads, SwitchOn, SwitchOff),
		oneOf("dv-early-commit", s.EarlyCommit, SwitchOn, SwitchOff),
		oneOf("dv-rollback", s.Rollback, RollbackDetect, RollbackRecover, RollbackOff),
		oneOf("dv-audit", s.Audit, SwitchOn, SwitchOff),
		oneOf("dv-exposed", s.Exposed, ExposedReport, ExposedQuarantine),
		s.validQuarantine(),
		s.validSuspectAfter(),
		within("dv-heartbeat", s.Heartbeat, minHeartbeat, maxHeartbeat),
		within("dv-control-timeout", s.ControlTimeout, minControlTimeout, maxControlTimeout),
	)
}

func (s Settings) validSuspectAfter() error {
	if s.SuspectAfter != 0 && s.SuspectAfter < raftdv.MinSuspectAfter {
		return fmt.Errorf("dv-suspect-after=%v is too short: use at least %v", s.SuspectAfter, raftdv.MinSuspectAfter)
	}
	return nil
}

func (s Settings) validQuarantine() error {
	if s.Exposed == ExposedQuarantine && s.Audit == SwitchOff {
		return errors.New("dv-exposed=quarantine needs evidence: drop it, or dv-audit=off")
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
			errs = append(errs, fmt.Errorf("dv-fabrics: %q is unknown: list any of %s", n, strings.Join(knownFabrics, ", ")))
		}
		if slices.Contains(names[:i], n) {
			errs = append(errs, fmt.Errorf("dv-fabrics: %q is listed twice: name it once", n))
		}
	}
	return errors.Join(errs...)
}

// validAddress checks host:port. One that is sent to peers needs both parts.
func validAddress(name, addr string, forPeers bool) error {
	if addr == "" {
		return nil
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%s=%q is no host:port (%v): write it like 10.0.0.1:2380 or [::1]:2380", name, addr, err)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return fmt.Errorf("%s=%q: port %q is not a number below 65536", name, addr, port)
	}
	if !forPeers {
		return nil
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() || n == 0 {
		return fmt.Errorf("%s=%q is nothing that a peer can send to: give a host and a port", name, addr)
	}
	return nil
}

func (s Settings) validUDPAddresses() error {
	if slices.Contains(s.Fabrics, raftdv.FabricUDP) || s.ListenUDP == "" && s.AdvertiseUDP == "" {
		return nil
	}
	return errors.New("dv-listen-udp or dv-advertise-udp is set while dv-fabrics lists no udp: add udp or drop the address")
}

func (s Settings) validPriority() error {
	switch {
	case s.UDPPriority < 0 || s.UDPPriority > udp.MaxPriority:
		return fmt.Errorf("dv-udp-priority=%d is out of range: use 0 to %d", s.UDPPriority, udp.MaxPriority)
	case s.UDPPriority != 0 && !slices.Contains(s.Fabrics, raftdv.FabricUDP):
		return errors.New("dv-udp-priority is set while dv-fabrics lists no udp: add udp or drop the priority")
	}
	return nil
}

func (s Settings) validShm() error {
	listed := slices.Contains(s.Fabrics, raftdv.FabricShm)
	switch {
	case s.ShmDir == "" && listed:
		return errors.New("dv-fabrics lists shm while dv-shm-dir is not set: give the directory where members of this host meet")
	case s.ShmDir == "":
		return nil
	case !listed:
		return errors.New("dv-shm-dir is set while dv-fabrics lists no shm: add shm or drop the directory")
	}
	if err := raftdv.ValidateShmDir(s.ShmDir); err != nil {
		return fmt.Errorf("dv-shm-dir: %w", err)
	}
	return nil
}

func (s Settings) validRDMA() error {
	if s.RDMA != (verbs.Device{}) && !slices.Contains(s.Fabrics, raftdv.FabricVerbs) {
		return errors.New("dv-rdma is set while dv-fabrics lists no verbs: add verbs or drop the settings")
	}
	return nil
}

func (s Settings) validLiveness() error {
	if s.Liveness != LivenessFabric || s.ListenUDP != "" || s.AdvertiseUDP != "" || s.ShmDir != "" {
		return nil
	}
	return errors.New("dv-liveness=fabric holds for addresses that were given only: set dv-listen-udp, dv-advertise-udp or dv-shm-dir, or use peer-url")
}

func within(name string, got, low, high time.Duration) error {
	if got < low || got > high {
		return fmt.Errorf("%s=%v is out of range: use %v to %v", name, got, low, high)
	}
	return nil
}
