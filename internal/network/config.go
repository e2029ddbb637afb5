package network

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

// The names of the fabrics, for Config.Fabrics and in reports of routes. Package mesh describes them.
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

// Config mirrors mesh.Config, which documents the fields.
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
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))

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
