package peernet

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
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/peernet/bootstrap"
)

// The names of the fabrics. Package mesh documents them.
const (
	FabricShm    = "shm"
	FabricVerbs  = "verbs"
	FabricUDP    = "udp"
	FabricStream = "stream"
	FabricRelay  = "relay"
	FabricBulk   = bootstrap.BulkOffer
)

// KnownFabrics returns the names that Config.Fabrics accepts, fastest first.
func KnownFabrics() []string { return []string{FabricShm, FabricVerbs, FabricUDP, FabricStream} }

const (
	defaultControlTimeout = time.Second
	defaultRetryInterval  = 2 * time.Second
	defaultAckTimeout     = 2 * time.Second
)

// Config has the fields of mesh.Config, which documents them and is converted to this type.
type Config struct {
	ClusterID uint64
	Peers     map[fabric.MemberID]string

	Listener net.Listener
	Dial     func(ctx context.Context, addr string) (net.Conn, error)
	TLS      *tls.Config
	Verify   func(member fabric.MemberID, state tls.ConnectionState) error

	Fabrics      []string
	ShmDir       string
	RDMA         verbs.Device
	ListenUDP    string
	AdvertiseUDP string
	Priority     int
	Spin         time.Duration

	DisableRelays  bool
	ControlTimeout time.Duration
	AckTimeout     time.Duration
	RetryInterval  time.Duration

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

// CheckMutualTLS returns an error if c uses TLS, but does not authenticate both ends of a connection.
func (c Config) CheckMutualTLS() error {
	if c.TLS == nil || c.Verify != nil {
		return nil
	}

	var errs []error
	if c.TLS.ClientAuth != tls.RequireAndVerifyClientCert {
		errs = append(errs, errors.New("anyone could receive the group's messages: "+
			"set TLS.ClientAuth to RequireAndVerifyClientCert"))
	}
	if c.TLS.InsecureSkipVerify || c.TLS.ServerName != "" {
		errs = append(errs, errors.New("with TLS.InsecureSkipVerify or TLS.ServerName, "+
			"any certificate holder could impersonate any member: set Verify"))
	}
	return errors.Join(errs...)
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
	// Protocol names what the members send over the mesh, such as "raft". Members with different
	// names refuse each other. The empty name matches every other.
	Protocol string
	// Features is a set of bits that the protocol defines. Peers see it in Process.Features.
	Features uint64
}
