package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh/internal/bootstrap"
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/fabric/verbs"
)

// The names of the fabrics, for Config.Fabrics and in reports of routes.
const (
	// FabricShm shares memory between members on one host. It requires Config.ShmDir.
	FabricShm = "shm"
	// FabricVerbs uses RDMA. It requires a binary that was built with the tag verbs.
	FabricVerbs = "verbs"
	// FabricUDP carries encrypted datagrams.
	FabricUDP = "udp"
	// FabricStream uses the control streams, which are the connections to the members' URLs.
	FabricStream = "stream"
	// FabricRelay is the route to a peer through other members. It cannot be listed in
	// Config.Fabrics.
	FabricRelay = "relay"
	// FabricBulk carries the bulk lane on TCP connections without Config.Priority, and exists only if
	// that is set. It is never a route, and cannot be listed in Config.Fabrics.
	FabricBulk = bootstrap.BulkOffer
)

// KnownFabrics returns the names that Config.Fabrics accepts, fastest first.
func KnownFabrics() []string { return []string{FabricShm, FabricVerbs, FabricUDP, FabricStream} }

const (
	defaultControlTimeout = time.Second
	defaultRetryInterval  = 2 * time.Second
	defaultAckTimeout     = 2 * time.Second
)

// Config describes how a member reaches the other members of its cluster. Only Peers is required.
// The zero value of every other field selects its default.
//
// Peers is not an access list, and ClusterID is not a secret. Keep others out with mutual TLS from a
// CA that certifies only members, or with the program's own authentication in Listener and Dial.
type Config struct {
	// ClusterID identifies the cluster. Members with different values refuse each other.
	ClusterID uint64
	// Peers maps member IDs to URLs such as "http://10.0.0.1:2380". It must include this member.
	// The scheme is "https" if TLS is set, and "http" otherwise.
	Peers map[fabric.MemberID]string

	// Listener accepts the connections of the other members, and must not add TLS. It is closed when
	// the member stops or fails to start. By default, the member listens on the host and port of its
	// own URL.
	Listener net.Listener
	// Dial opens a connection to addr, the host and port of another member's URL. As with net.Dialer,
	// ctx limits only the dial. Dial must be safe for concurrent use. The default is TCP.
	//
	// Return an error that matches syscall.ECONNREFUSED if, and only if, no member listens at addr.
	// The failure of that member is then detected at once. After any other error, it is detected by
	// the member's silence.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS is used both to accept and to open connections, including relayed ones. To authenticate the
	// members, set Certificates, RootCAs and ClientCAs, and set ClientAuth to
	// tls.RequireAndVerifyClientCert. A member's certificate must be valid for the host of its URL.
	// If TLS is nil, members are not authenticated and the stream fabric is not encrypted.
	TLS *tls.Config
	// Verify, if not nil, returns an error unless the certificate at the other end of a connection
	// belongs to the given member. It is called concurrently, for dialed and accepted connections, and
	// requires TLS. Set it if host names do not tell the members apart, for example because they share
	// a host, or because TLS sets ServerName or InsecureSkipVerify.
	Verify func(member fabric.MemberID, state tls.ConnectionState) error

	// Fabrics lists the ways to carry frames, in order of preference. Each peer is reached over the
	// first one that works. The default is shm if ShmDir is set, then udp unless Dial is set, and
	// then stream.
	Fabrics []string
	// ShmDir is the directory in which members on one host find each other to share memory. It must
	// be an absolute path on a local file system, and all these members must use the same directory
	// and run as the same user. It is created with mode 0700.
	ShmDir string
	// RDMA selects and configures the device of the verbs fabric.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. The default is the listener's address.
	// If the member's URL has another port than the listener, peers connect through a proxy that may
	// not forward UDP, so udp is then used only if ListenUDP or AdvertiseUDP is set.
	ListenUDP string
	// AdvertiseUDP is the host:port to which peers send datagrams. The default is the host of the
	// member's URL with the port that the udp fabric has bound.
	AdvertiseUDP string
	// Priority is the socket priority (SO_PRIORITY) of the udp fabric, the control streams and the relay
	// connections, by which a queueing discipline such as taprio can schedule them. Snapshots and other
	// frames in the bulk lane then use [FabricBulk], if the peer has a priority too and needs no relay.
	// Priorities need Linux, and those from 7 to 15 need CAP_NET_ADMIN. The default of 0 marks nothing.
	// See docs/operators/time-triggered.md.
	Priority int
	// Spin is how long the receivers of udp, shm and verbs busy-poll before they block. A negative
	// value disables polling. By default udp does not poll, and shm polls for 20µs where that helps.
	Spin time.Duration

	// DisableRelays prevents this member from using relays and from acting as one. By default, two
	// members that cannot reach each other communicate through members that can, in a cluster of up
	// to 32 members.
	DisableRelays bool
	// ControlTimeout is how long the control stream from a peer may be silent before udp, shm and
	// verbs are no longer used with that peer. The default is 1s.
	ControlTimeout time.Duration
	// AckTimeout is how long a frame may remain unacknowledged before it is reported lost. The
	// default is 2s. A silent udp link goes down after the same time, but within 2s to 5s. See
	// LinksConfig.HasFallback for an exception.
	AckTimeout time.Duration
	// RetryInterval is the delay before an incompatible peer is dialed again, and before a failed
	// DNS lookup is repeated. The default is 2s.
	RetryInterval time.Duration

	// Logger receives the log of the mesh and of the package that runs on it. By default, nothing is
	// logged.
	Logger *slog.Logger
}

// WithDefaults returns c with the defaults of Fabrics, Logger and the timeouts filled in.
func (c Config) WithDefaults() Config {
	if len(c.Fabrics) == 0 {
		c.Fabrics = c.defaultFabrics()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	c.ControlTimeout = cmp.Or(c.ControlTimeout, defaultControlTimeout)
	c.AckTimeout = cmp.Or(c.AckTimeout, defaultAckTimeout)
	c.RetryInterval = cmp.Or(c.RetryInterval, defaultRetryInterval)
	return c
}

func (c *Config) defaultFabrics() []string {
	var names []string
	if c.ShmDir != "" {
		names = append(names, FabricShm)
	}
	if c.Dial == nil { // Datagrams would bypass the program's own connections.
		names = append(names, FabricUDP)
	}
	return append(names, FabricStream)
}

// Validate returns an error that lists every problem of c and how to fix it. It accesses neither
// the network nor the file system.
func (c Config) Validate() error {
	c = c.WithDefaults()
	return errors.Join(c.checkPeers(), c.checkFabrics(), c.checkShm(), c.checkTimeouts())
}

func (c *Config) checkPeers() error {
	var errs []error
	if c.Verify != nil && (c.TLS == nil || c.TLS.ClientAuth == tls.NoClientCert) {
		errs = append(errs, errors.New("Verify needs the certificates of both ends: set TLS and TLS.ClientAuth"))
	}

	for _, id := range slices.Sorted(maps.Keys(c.Peers)) {
		if id == 0 {
			errs = append(errs, errors.New("Peers contains the ID 0, which is reserved: use IDs from 1"))
		}
		if _, err := c.ParseURL(c.Peers[id]); err != nil {
			errs = append(errs, fmt.Errorf("Peers[%d]: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

// ParseURL parses the URL of a member. It returns an error unless the URL could be listed in Peers.
func (c Config) ParseURL(text string) (url.URL, error) {
	scheme := "http"
	condition := "TLS is nil"
	if c.TLS != nil {
		scheme = "https"
		condition = "TLS is set"
	}

	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != scheme || !isHostPort(u.Host) {
		return url.URL{}, fmt.Errorf("invalid URL %q: use %s://host:port when %s", text, scheme, condition)
	}
	if u.Path != "" {
		return url.URL{}, fmt.Errorf("invalid URL %q: remove the path %q", text, u.Path)
	}
	return *u, nil
}

// isHostPort reports whether address ends with a valid port number.
func isHostPort(address string) bool {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}

func (c *Config) checkFabrics() error {
	var errs []error
	for i, name := range c.Fabrics {
		if !slices.Contains(KnownFabrics(), name) {
			errs = append(errs, fmt.Errorf("Fabrics: unknown fabric %q: use any of %v", name, KnownFabrics()))
		}
		if slices.Contains(c.Fabrics[:i], name) {
			errs = append(errs, fmt.Errorf("Fabrics: %q is listed twice", name))
		}
	}

	if c.AdvertiseUDP != "" && !isHostPort(c.AdvertiseUDP) {
		errs = append(errs, fmt.Errorf("AdvertiseUDP is %q: use host:port", c.AdvertiseUDP))
	}
	if c.Priority < 0 || c.Priority > udp.MaxPriority {
		errs = append(errs, fmt.Errorf("Priority is %d: use 0 to %d", c.Priority, udp.MaxPriority))
	}

	if err := c.RDMA.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("RDMA: %w", err))
	} else if c.RDMA != (verbs.Device{}) && !slices.Contains(c.Fabrics, FabricVerbs) {
		errs = append(errs, errors.New("RDMA is set but Fabrics does not list verbs: add verbs or unset RDMA"))
	}
	return errors.Join(errs...)
}

func (c *Config) checkShm() error {
	listed := slices.Contains(c.Fabrics, FabricShm)
	switch {
	case c.ShmDir == "" && listed:
		return errors.New("Fabrics: shm requires a directory: set ShmDir")
	case c.ShmDir == "":
		return nil
	case !listed:
		return errors.New("ShmDir is set but Fabrics does not list shm: add shm or unset ShmDir")
	case !filepath.IsAbs(c.ShmDir):
		return fmt.Errorf("ShmDir is %q: use an absolute path", c.ShmDir)
	}

	// The path of a socket is limited, and contains the member's ID.
	longest := shm.Config{Dir: c.ShmDir}
	longest.Self = math.MaxUint64
	return longest.Validate()
}

func (c *Config) checkTimeouts() error {
	check := func(name string, d time.Duration) error {
		if d < 0 {
			return fmt.Errorf("%s is %v: use a positive duration, or 0 for the default", name, d)
		}
		return nil
	}

	return errors.Join(
		check("ControlTimeout", c.ControlTimeout),
		check("AckTimeout", c.AckTimeout),
		check("RetryInterval", c.RetryInterval),
	)
}

// An Identity is what a member announces about itself in its handshakes.
type Identity struct {
	// ID is the member's ID. It is required.
	ID fabric.MemberID
	// Incarnation must increase each time the member starts, because peers discard the frames and rows
	// of a process that repeats its predecessor's number. For Open, the default is the current time in
	// nanoseconds, which suits a member whose clock is not set back. NewLinks requires it.
	Incarnation uint64
	// Protocol names what the members send over the mesh, such as "ordered". Members with different
	// names refuse each other. The empty name matches every other.
	Protocol string
	// Features is a set of bits that the protocol defines. Peers see it in Process.Features.
	Features uint64
}
