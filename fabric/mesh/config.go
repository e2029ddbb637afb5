package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
)

// Config configures a [Port]. A field that is zero takes the default stated in its comment.
type Config struct {
	// Self is the ID of the local member. Incarnation must increase each time the member restarts.
	// Both are required.
	Self        fabric.MemberID
	Incarnation uint64
	// Cluster identifies the cluster. Connections from members with a different value are refused.
	Cluster uint64
	// Listen is the TCP address to listen on, as host:port. It is required if Listener is nil.
	Listen string
	// Listener, if not nil, is used instead of Listen. The port closes it.
	Listener net.Listener
	// Dial opens a connection to the address of a peer. It must be safe for concurrent use, and its
	// context limits only the dial. The default uses TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Peers maps the IDs of the other members to their addresses. Use [Port.SetPeers] to change
	// them later.
	Peers map[fabric.MemberID]string

	// TLS, if not nil, secures both dialed and accepted connections. It must set Certificates, or
	// both GetCertificate and GetClientCertificate. It should set RootCAs and ClientCAs, and
	// ClientAuth must be [tls.RequireAndVerifyClientCert]. If TLS is nil, traffic is neither
	// encrypted nor authenticated.
	TLS *tls.Config
	// Verify returns an error unless the certificate of the remote end belongs to the given member.
	// It is required if TLS is set.
	Verify func(member fabric.MemberID, end tls.ConnectionState) error

	// Stream configures the underlying stream port. New overwrites its Self and Incarnation.
	Stream stream.Config
	// DialTimeout is the time limit for dialing, and separately for the handshake. The default is
	// 1s.
	DialTimeout time.Duration
	// RedialAfter is the delay before redialing a peer. The delay doubles, up to MaxRedialAfter,
	// after each attempt that fails or whose connection lasts less than a second. The defaults are
	// 10ms and 1s.
	RedialAfter, MaxRedialAfter time.Duration
	// MaxHandshakes is the maximum number of accepted connections that may be in the handshake at
	// once. The default is 64.
	MaxHandshakes int
	// Logger receives a warning when a connection fails or is refused. By default nothing is
	// logged.
	Logger *slog.Logger
}

// ErrConfig is wrapped by the errors from [Config.Validate], except those about Self, Incarnation
// and Stream.
var ErrConfig = errors.New("mesh: invalid configuration")

func (c Config) withDefaults() Config {
	if c.Dial == nil {
		c.Dial = dialTCP
	}
	c.DialTimeout = cmp.Or(c.DialTimeout, time.Second)
	c.RedialAfter = cmp.Or(c.RedialAfter, 10*time.Millisecond)
	c.MaxRedialAfter = cmp.Or(c.MaxRedialAfter, max(time.Second, c.RedialAfter))
	c.MaxHandshakes = cmp.Or(c.MaxHandshakes, 64)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Stream.Self, c.Stream.Incarnation = c.Self, c.Incarnation
	return c
}

// Validate returns an error that lists every invalid field of c, or nil if c is valid.
func (c Config) Validate() error {
	c = c.withDefaults()
	errs := []error{c.Stream.Validate()}
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("%w: "+format, append([]any{ErrConfig}, args...)...))
		}
	}
	bad(c.Listen == "" && c.Listener == nil, "either Listen or Listener must be set")
	bad(c.TLS != nil && c.Verify == nil, "Verify must be set with TLS, or any certificate holder could impersonate any member")
	if c.TLS != nil && len(c.TLS.Certificates) == 0 {
		bad(c.TLS.GetCertificate == nil, "TLS has no server certificate: set TLS.Certificates or TLS.GetCertificate")
		bad(c.TLS.GetClientCertificate == nil, "TLS has no client certificate: set TLS.Certificates or TLS.GetClientCertificate")
	}
	bad(c.TLS != nil && c.TLS.ClientAuth != tls.RequireAndVerifyClientCert, "TLS.ClientAuth is %v: must be RequireAndVerifyClientCert", tlsAuth(c.TLS))
	bad(c.DialTimeout < 0 || c.RedialAfter < 0 || c.MaxRedialAfter < c.RedialAfter, "DialTimeout (%v) and RedialAfter (%v) must not be negative, and MaxRedialAfter (%v) must be at least RedialAfter", c.DialTimeout, c.RedialAfter, c.MaxRedialAfter)
	bad(c.MaxHandshakes < 1, "MaxHandshakes is %d: must be positive", c.MaxHandshakes)
	return errors.Join(errs...)
}

func tlsAuth(c *tls.Config) tls.ClientAuthType {
	if c == nil {
		return tls.NoClientCert
	}
	return c.ClientAuth
}
