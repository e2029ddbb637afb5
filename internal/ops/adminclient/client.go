package adminclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// DefaultEndpoint and DefaultTimeout match the defaults of etcdctl.
	DefaultEndpoint = "http://127.0.0.1:2379"
	DefaultTimeout  = 5 * time.Second
	// grpcDialTimeout is gRPC's own default, which explicit ConnectParams would otherwise lose.
	grpcDialTimeout = 20 * time.Second
	// These limits, in bytes, apply to a successful response and to the body of an error response.
	maxResponseSize  = 8 << 20
	maxErrorBodySize = 1 << 10
)

// These errors are returned when an endpoint responds with HTTP 401 and 403.
var (
	ErrUnauthorized = errors.New(
		"authentication is required: pass --cert and --key, or --user with the client URL of a voter")
	ErrForbidden = errors.New(
		"the endpoint refuses the request: use one of the member's --listen-client-urls with https://")
)

// ErrNotFound is returned when an endpoint responds with HTTP 404, as stock etcd does when asked
// for its transport state.
var ErrNotFound = errors.New("transport state not found: the server is stock etcd or runs with --dv-mode=off, " +
	"or the URL is not one of its --listen-client-urls")

// Config selects endpoints and credentials. Its fields correspond to the flags of etcdctl.
type Config struct {
	// Endpoints lists http, https or unix URLs, or host:port pairs. At least one is required. A user and
	// password in a URL are sent with its HTTP requests, for a proxy. They do not log in to etcd.
	Endpoints []string
	// Timeout bounds each request to an endpoint. The default is DefaultTimeout.
	Timeout time.Duration
	// DialTimeout bounds each attempt to connect. New adds it to Timeout, because a request may have to
	// connect first. If it is zero, connecting counts toward Timeout.
	DialTimeout time.Duration
	// User is name:password, or only the name if Password is set. If User is empty, the client does
	// not log in.
	User     string
	Password string
	TLS      transport.TLSInfo
	// SkipVerify disables verification of the server's certificate.
	SkipVerify bool
}

// A Client queries the state of cluster members. It is safe for concurrent use.
type Client struct {
	// Config has its defaults applied, and every endpoint in it has a scheme, and neither a user nor a password.
	Config
	urlUsers map[string]*url.Userinfo // what was removed from the endpoints
	tls      *tls.Config
	http     *http.Client
}

// New validates cfg and loads its certificates. It does not connect to any endpoint. The caller
// must close the Client.
func New(cfg Config) (*Client, error) {
	if (cfg.TLS.CertFile == "") != (cfg.TLS.KeyFile == "") {
		return nil, errors.New("--cert and --key must be used together")
	}
	if _, _, err := cfg.credentials(); err != nil {
		return nil, err
	}
	if len(cfg.Endpoints) == 0 {
		return nil, errors.New("--endpoints must not be empty")
	}
	if cfg.Timeout < 0 || cfg.DialTimeout < 0 {
		return nil, errors.New("--command-timeout and --dial-timeout must not be negative")
	}
	tlsConfig, err := cfg.tlsConfig()
	if err != nil {
		return nil, err
	}

	c := &Client{Config: cfg, tls: tlsConfig}
	c.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout) + cfg.DialTimeout
	if err := c.setEndpoints(cfg); err != nil {
		return nil, err
	}

	c.http = &http.Client{
		Timeout:   c.Timeout,
		Transport: &http.Transport{TLSClientConfig: tlsConfig, DialContext: c.dial, TLSHandshakeTimeout: c.DialTimeout},
		// A member must not be able to send the user's credentials elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

func (c *Config) hasTLSFiles() bool {
	return c.TLS.TrustedCAFile != "" || c.TLS.CertFile != ""
}

func (c *Config) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{}
	if c.hasTLSFiles() {
		loaded, err := c.TLS.ClientConfig()
		if err != nil {
			return nil, fmt.Errorf("load TLS files: %w", err)
		}
		config = loaded
	}

	if c.SkipVerify {
		config.InsecureSkipVerify = true
	}
	return config, nil
}

// TLSConfig returns a copy of the configuration for https endpoints.
func (c *Client) TLSConfig() *tls.Config { return c.tls.Clone() }

// Close closes idle HTTP connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// socketHostSuffix marks a synthetic host name that stands for a Unix socket. The part before the
// suffix is the socket's path in hexadecimal.
const socketHostSuffix = ".socket.invalid"

func parse(endpoint string) (*url.URL, error) {
	if path, ok := strings.CutPrefix(endpoint, "unix://"); ok {
		return &url.URL{Scheme: "http", Host: hex.EncodeToString([]byte(path)) + socketHostSuffix}, nil
	}

	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, fmt.Errorf("%w: use a URL such as %s", err, DefaultEndpoint)
	}
	return u, nil
}

func (c *Client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	name, _, ok := strings.Cut(address, socketHostSuffix)
	if path, err := hex.DecodeString(name); ok && err == nil {
		network = "unix"
		address = string(path)
	}
	return (&net.Dialer{Timeout: c.DialTimeout}).DialContext(ctx, network, address)
}

// States returns the state of the member at an endpoint, in a list as status.DebugPath has it.
//
// It tries the gRPC admin API first and falls back to status.DebugPath. The fallback is needed if
// the endpoint serves only HTTP, or if the member refuses gRPC calls, as learners do and as members
// do that have had no leader since they started.
func (c *Client) States(ctx context.Context, endpoint string) ([]status.Member, error) {
	members, _, err := c.AdminStatus(ctx, endpoint)
	switch {
	case err == nil, errors.Is(err, ErrLogin):
		return members, err
	case grpcstatus.Code(err) == codes.DeadlineExceeded:
		// The fallback would time out as well.
		return nil, WithHint(context.DeadlineExceeded)
	}
	return c.DebugStatus(ctx, endpoint, false)
}

// Dial returns an unauthenticated gRPC connection to an endpoint. The caller must close it.
func (c *Client) Dial(endpoint string) (*grpc.ClientConn, error) {
	u, err := parse(endpoint)
	if err != nil {
		return nil, err
	}

	creds := insecure.NewCredentials()
	if u.Scheme == "https" {
		creds = credentials.NewTLS(c.TLSConfig())
	}
	target := "passthrough:///" + u.Host
	if path, ok := strings.CutPrefix(endpoint, "unix://"); ok {
		target = "unix:" + path
	}

	// gRPC allows an attempt the longer of MinConnectTimeout and the current delay between attempts.
	timeout := cmp.Or(c.DialTimeout, grpcDialTimeout)
	connect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: timeout}
	connect.Backoff.BaseDelay = min(connect.Backoff.BaseDelay, timeout)

	return grpc.NewClient(target,
		grpc.WithConnectParams(connect),
		grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseSize)))
}

// Connect dials an endpoint and logs in. It returns a context that carries the authentication
// token, which the caller must use for calls on the returned client. The caller must close the
// connection.
func (c *Client) Connect(
	ctx context.Context, endpoint string,
) (context.Context, adminpb.AdminClient, io.Closer, error) {
	conn, err := c.Dial(endpoint)
	if err != nil {
		return ctx, nil, nil, err
	}

	token, err := c.Login(ctx, conn)
	if err != nil {
		conn.Close()
		return ctx, nil, nil, err
	}
	return WithToken(ctx, token), adminpb.NewAdminClient(conn), conn, nil
}

// AdminStatus returns the states that the gRPC admin API reports, and the number of the last event
// that preceded them.
func (c *Client) AdminStatus(ctx context.Context, endpoint string) (members []status.Member, last uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	ctx, client, conn, err := c.Connect(ctx, endpoint)
	if err != nil {
		return nil, 0, err
	}
	defer conn.Close()

	r, err := client.State(ctx, &adminpb.StateRequest{})
	if err != nil {
		return nil, 0, err
	}
	m, err := DecodeState(r)
	if err != nil {
		return nil, 0, err
	}
	return []status.Member{m}, r.GetLastEvent(), nil
}

// DebugStatus returns the states that the endpoint serves at status.DebugPath, with their times converted as
// by DecodeState. checkConnections has the same meaning as in adminpb.StateRequest.
func (c *Client) DebugStatus(ctx context.Context, endpoint string, checkConnections bool) ([]status.Member, error) {
	path := status.DebugPath
	if checkConnections {
		path += "?" + status.CheckConnectionsQuery
	}

	page, err := c.Get(ctx, endpoint, path)
	if err != nil {
		return nil, err
	}

	received := time.Now()
	members, err := decode[[]status.Member]("transport state", string(page))
	if err != nil {
		return nil, err
	}

	for i := range members {
		toLocalClock(&members[i], received)
		removeUsers(&members[i])
	}
	return members, nil
}

// Get sends an HTTP GET request for path, which may have a query, and returns the response body. It returns
// ErrNotFound for status 404. The request carries the token that WithToken has attached to ctx.
func (c *Client) Get(ctx context.Context, endpoint, path string) ([]byte, error) {
	u, err := parse(endpoint)
	if err != nil {
		return nil, err
	}
	u.User = c.urlUsers[endpoint]
	path, u.RawQuery, _ = strings.Cut(path, "?")
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.JoinPath(path).String(), nil)
	if err != nil {
		return nil, fmt.Errorf("%w: use a URL such as %s", err, DefaultEndpoint)
	}

	// Compressing the response would cost the member more CPU than producing it.
	req.Header.Set("Accept-Encoding", "identity")
	if token := tokenOf(ctx); token != "" {
		req.Header.Set("Authorization", token)
	}

	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.diagnose(ctx, u, err)
	}
	defer resp.Body.Close()

	switch resp.StatusCode {
	case http.StatusOK:
		return io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponseSize))
	case http.StatusNotFound:
		return nil, ErrNotFound
	case http.StatusUnauthorized:
		return nil, ErrUnauthorized
	case http.StatusForbidden:
		return nil, ErrForbidden
	}

	// Go's TLS server answers a plaintext request in plaintext.
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodySize))
	if strings.Contains(string(text), "HTTP request to an HTTPS server") {
		return nil, needsTLS(errors.New("the endpoint requires TLS"))
	}
	return nil, fmt.Errorf("unexpected HTTP status %s: check the member's log", resp.Status)
}
