package network

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

const (
	// Path is the path of the handshake below a member's URL.
	Path = bootstrap.Path
	// DefaultReadTimeout is the default of Server.ReadTimeout.
	DefaultReadTimeout = 5 * time.Second

	defaultDialRate = 10
)

// A Server describes an HTTP server for peers that the program runs itself, and that serves [Links]
// at [Path]. It takes the place of Config.Peers, Config.Listener and Config.TLS.
type Server struct {
	// URLs are the member's own URLs.
	URLs []url.URL
	// Addresses holds each host:port on which the server listens. If it is nil, those of URLs are
	// assumed. An empty slice means that there is no TCP listener.
	Addresses []string

	// Client dials the peers. The mesh takes it over and modifies it. The default dials over TCP.
	Client *http.Transport
	// LocalHost is the source address to which Client binds, if any. Relayed connections use it too.
	LocalHost string
	// ClientTLS and ServerTLS configure the two ends of a connection through a relay. They are called
	// for each such connection, and are required if any URL has the scheme https.
	ClientTLS func() (*tls.Config, error)
	ServerTLS func() (*tls.Config, error)
	// CipherSuites, if not empty, lists the suites that the program's policy allows. A fabric whose
	// cipher is in none of them is not opened.
	CipherSuites []uint16

	// Header is added to every request and response of a handshake.
	Header http.Header
	// CheckHeader, if not nil, refuses a peer's request by returning an error.
	CheckHeader func(http.Header) error

	// ReadTimeout limits the wait for the response to a dial. The default is DefaultReadTimeout.
	ReadTimeout time.Duration
	// DialRate limits the dials to each peer, per second. The default is 10.
	DialRate float64
	// Lookup resolves the addresses of udp and verbs. The default is net.DefaultResolver.LookupNetIP.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	// SettingNames maps fields of Config to the names by which the program's users know them, such
	// as flags. Errors of sessions use these names.
	SettingNames map[string]string
}

// withDefaults returns s with its defaults filled in. tlsConfig may be nil.
func (s Server) withDefaults(tlsConfig *tls.Config) Server {
	s.ReadTimeout = cmp.Or(s.ReadTimeout, DefaultReadTimeout)
	s.DialRate = cmp.Or(s.DialRate, defaultDialRate)
	if s.Lookup == nil {
		s.Lookup = net.DefaultResolver.LookupNetIP
	}
	if s.Client == nil {
		s.Client = bootstrap.NewClient(tlsConfig, s.ReadTimeout)
	}

	if s.ClientTLS == nil {
		s.ClientTLS = func() (*tls.Config, error) { return tlsConfig, nil }
	}
	if s.ServerTLS == nil {
		s.ServerTLS = func() (*tls.Config, error) {
			if tlsConfig == nil {
				return nil, errors.New("this member has no certificate")
			}
			return tlsConfig, nil
		}
	}
	return s
}

// An ownServer is the HTTP server that the mesh runs for a program that has none.
type ownServer struct {
	url      url.URL
	tls      *tls.Config // nil without TLS
	listener net.Listener
	// loopback is a warning that the listener is probably not where the user expects it, or "".
	loopback string
	http     *http.Server
}

// listen opens the listener of member self, unless cfg has one, and prepares to serve h at Path.
func listen(self fabric.MemberID, cfg *Config, h http.Handler) (*ownServer, error) {
	text, ok := cfg.Peers[self]
	if !ok {
		return nil, fmt.Errorf("Peers has no URL for this member (ID %v): add one", self)
	}
	u, err := cfg.ParseURL(text)
	if err != nil {
		return nil, err
	}

	s := &ownServer{url: u, listener: cfg.Listener}
	if s.listener == nil {
		s.listener, err = net.Listen("tcp", u.Host)
		if err != nil {
			return nil, fmt.Errorf("%w: give member %v a free address of this host, or set Listener", err, self)
		}
		s.loopback = describeLoopback(u.Hostname(), s.listener.Addr())
	}
	if cfg.TLS != nil {
		s.tls = cfg.TLS.Clone()
		s.tls.NextProtos = nil // The handshake is an HTTP/1.1 upgrade.
		s.listener = tls.NewListener(s.listener, s.tls)
	}

	mux := http.NewServeMux()
	mux.Handle(Path, h)
	s.http = limit.Server(mux)
	s.http.ErrorLog = log.New(&serverLog{lg: cfg.Logger}, "", 0)
	return s, nil
}

// describeLoopback returns a warning if a host's name has led its listener to a loopback address, and otherwise "".
// Debian and Ubuntu map a host's own name to 127.0.1.1 in /etc/hosts, so its peers see only refused connections.
func describeLoopback(host string, listener net.Addr) string {
	addr, isTCP := listener.(*net.TCPAddr)
	_, err := netip.ParseAddr(host)
	isName := err != nil && host != "localhost"
	if !isTCP || !isName || !addr.IP.IsLoopback() {
		return ""
	}

	return fmt.Sprintf("this member listens on %s, where other hosts cannot connect, because its own name %s "+
		"resolves to that address here: correct /etc/hosts, use IP addresses in Peers, or set Listener", addr.IP, host)
}

// serverLogInterval is the minimum time between two log messages about connections that the HTTP
// server has refused. A peer with a wrong certificate dials ten times a second.
const serverLogInterval = 10 * time.Second

// A serverLog passes the errors of the HTTP server, such as failed TLS handshakes, to the log.
type serverLog struct {
	lg       *slog.Logger
	loggedAt timing.Instant
}

func (l *serverLog) Write(line []byte) (int, error) {
	if l.loggedAt.Every(time.Now(), serverLogInterval) {
		l.lg.Warn("refused a connection", slog.String("error", string(bytes.TrimSpace(line))))
	}
	return len(line), nil
}

// describe returns the settings that a program with its own server would pass.
func (s *ownServer) describe(cfg *Config) Server {
	d := Server{URLs: []url.URL{s.url}}
	if addr, ok := s.listener.Addr().(*net.TCPAddr); ok && cfg.Listener != nil {
		d.Addresses = []string{addr.String()}
	}
	if s.tls != nil {
		d.CipherSuites = s.tls.CipherSuites
	}
	return d.withDefaults(s.tls)
}

// serve accepts connections until the listener fails. It returns nil after close.
func (s *ownServer) serve() error {
	err := s.http.Serve(s.listener)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("accept connections from peers: %w", err)
}

func (s *ownServer) close() {
	s.http.Close()
	s.listener.Close() // The HTTP server does not know the listener until serve has started.
}
