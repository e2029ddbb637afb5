package adminclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

const (
	// DefaultEndpoint and DefaultTimeout are those of etcdctl.
	DefaultEndpoint = "http://127.0.0.1:2379"
	DefaultTimeout  = 5 * time.Second
	// maxResponseSize bounds what one endpoint may answer, maxReason what is read of a refusal.
	maxResponseSize  = 8 << 20
	maxErrorBodySize = 1 << 10

	hintUseHTTP  = "the member does not use TLS there: write http://"
	hintUseHTTPS = "the member wants TLS there: write https://, with --cacert, --cert and --key as for etcdctl"
)

// ErrNotFound is what stock etcd says when it is asked for its transport.
var ErrNotFound = errors.New("it answers but has no transport to show: either this is stock etcd, or etcd-dv with --dv-mode=off, or the URL is none of --listen-client-urls and --listen-metrics-urls")

// Config says whom to ask, and how, as the flags of etcdctl do. Endpoints are required.
type Config struct {
	// Endpoints are URLs (http, https or unix), or host:port.
	Endpoints []string
	// Timeout is how long an endpoint may take. Default DefaultTimeout.
	Timeout time.Duration
	// User is name:password, or a name if there is a Password. Default: nobody logs in.
	User, Password string
	TLS            transport.TLSInfo
	// SkipVerify accepts any certificate.
	SkipVerify bool
}

// An Asker asks endpoints for what they know.
type Client struct {
	// Config has its defaults, and each endpoint a scheme.
	Config
	tls  *tls.Config
	http *http.Client
}

// New reads the certificates, and asks nobody yet. The caller closes the Asker.
func New(cfg Config) (*Client, error) {
	if (cfg.TLS.CertFile == "") != (cfg.TLS.KeyFile == "") {
		return nil, errors.New("--cert and --key belong together: give both or none")
	}
	if _, _, err := cfg.credentials(); err != nil {
		return nil, err
	}
	if len(cfg.Endpoints) == 0 {
		return nil, errors.New("no endpoint to ask: give --endpoints")
	}
	tlsConfig := &tls.Config{}
	if cfg.TLS.TrustedCAFile != "" || cfg.TLS.CertFile != "" {
		var err error
		if tlsConfig, err = cfg.TLS.ClientConfig(); err != nil {
			return nil, fmt.Errorf("TLS files: %w", err)
		}
	}
	tlsConfig.InsecureSkipVerify = tlsConfig.InsecureSkipVerify || cfg.SkipVerify
	c := &Client{Config: cfg, tls: tlsConfig}
	c.Endpoints, c.Timeout = nil, cmp.Or(cfg.Timeout, DefaultTimeout)
	for _, e := range cfg.Endpoints {
		e = withScheme(e, cfg)
		if scheme, _, _ := strings.Cut(e, ":"); !slices.Contains([]string{"http", "https", "unix"}, scheme) {
			return nil, fmt.Errorf("--endpoints=%s: use http://, https://, unix:// or host:port", e)
		}
		c.Endpoints = append(c.Endpoints, e)
	}
	c.http = &http.Client{
		Timeout: c.Timeout, Transport: &http.Transport{TLSClientConfig: tlsConfig, DialContext: dial},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // a member sends us nowhere
	}
	return c, nil
}

// Close ends the connections of Get.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// socketHostSuffix ends the host names that stand for unix sockets, whose paths are before it in hexadecimal.
const socketHostSuffix = ".socket.invalid"

func parse(endpoint string) (*url.URL, error) {
	if path, ok := strings.CutPrefix(endpoint, "unix://"); ok {
		return &url.URL{Scheme: "http", Host: hex.EncodeToString([]byte(path)) + socketHostSuffix}, nil
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, fmt.Errorf("%w: write it like %s", err, DefaultEndpoint)
	}
	return u, nil
}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	name, _, ok := strings.Cut(address, socketHostSuffix)
	if path, err := hex.DecodeString(name); ok && err == nil {
		network, address = "unix", string(path)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// withScheme completes an endpoint that etcdctl would take without one.
func withScheme(endpoint string, cfg Config) string {
	switch {
	case strings.Contains(endpoint, "://"):
		return endpoint
	case cfg.TLS.TrustedCAFile != "" || cfg.TLS.CertFile != "" || cfg.SkipVerify:
		return "https://" + endpoint
	}
	return "http://" + endpoint
}

// States returns what the transports of an endpoint know. It prefers the admin API. That cannot be had where there is HTTP only,
// without a user where authentication is on, or from a member that refuses gRPC: learners do, and those without a leader since
// they were started.
func (c *Client) States(ctx context.Context, endpoint string) ([]raftdv.State, error) {
	members, _, err := c.AdminStatus(ctx, endpoint)
	switch {
	case err == nil, errors.Is(err, ErrLogin):
		return members, err
	case status.Code(err) == codes.DeadlineExceeded: // it would answer nothing else, either
		return nil, WithHint(context.DeadlineExceeded)
	}
	return c.DebugStatus(ctx, endpoint)
}

// Dial makes a connection on which nobody has logged in. The caller closes it.
func (c *Client) Dial(endpoint string) (*grpc.ClientConn, error) {
	u, err := parse(endpoint)
	if err != nil {
		return nil, err
	}
	creds, target := insecure.NewCredentials(), "passthrough:///"+u.Host
	if u.Scheme == "https" {
		creds = credentials.NewTLS(c.tls.Clone())
	}
	if path, ok := strings.CutPrefix(endpoint, "unix://"); ok {
		target = "unix:" + path
	}
	return grpc.NewClient(target, grpc.WithTransportCredentials(creds), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseSize)))
}

// Connect makes a client of the admin API, with the context that its calls take: it says who
// has logged in. The caller closes the connection.
func (c *Client) Connect(ctx context.Context, endpoint string) (context.Context, adminpb.AdminClient, io.Closer, error) {
	conn, err := c.Dial(endpoint)
	if err != nil {
		return ctx, nil, nil, err
	}
	token, err := c.Login(ctx, conn)
	if err != nil {
		conn.Close()
	}
	return WithToken(ctx, token), adminpb.NewAdminClient(conn), conn, err
}

// AdminStatus returns what the admin API says, and the number of the last event before.
func (c *Client) AdminStatus(ctx context.Context, endpoint string) (members []raftdv.State, last uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	ctx, client, conn, err := c.Connect(ctx, endpoint)
	if err != nil {
		return nil, 0, err
	}
	defer conn.Close()
	r, err := client.Status(ctx, &adminpb.StatusRequest{})
	if err != nil {
		return nil, 0, err
	}
	for _, m := range r.GetMembers() {
		members = append(members, admin.StateFromProto(m))
	}
	return members, r.GetLastEvent(), nil
}

// DebugStatus returns what raftdv.DebugPath says.
func (c *Client) DebugStatus(ctx context.Context, endpoint string) (members []raftdv.State, err error) {
	page, err := c.Get(ctx, endpoint, raftdv.DebugPath)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(page, &members); err != nil {
		return nil, fmt.Errorf("it answered something that is no state: %w: use the raftdv that belongs to the member's version", err)
	}
	return members, nil
}

// Get returns a page of an endpoint, or ErrNotFound.
func (c *Client) Get(ctx context.Context, endpoint, path string) ([]byte, error) {
	u, err := parse(endpoint)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.JoinPath(path).String(), nil)
	if err != nil {
		return nil, fmt.Errorf("%w: write it like %s", err, DefaultEndpoint)
	}
	req.Header.Set("Accept-Encoding", "identity") // to compress costs a member more than to answer
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, WithHint(err)
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponseSize))
	case http.StatusNotFound:
		return nil, ErrNotFound
	}
	if text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodySize)); strings.Contains(string(text), "HTTP request to an HTTPS server") {
		return nil, errors.New(hintUseHTTPS)
	}
	return nil, fmt.Errorf("it answered %s: look into the member's log", resp.Status)
}

// WithHint adds what to do to the usual reasons of a failed request.
func WithHint(err error) error {
	urlErr := &url.Error{}
	if errors.As(err, &urlErr) {
		err = urlErr.Err // the caller names the endpoint
	}
	text := err.Error()
	var hint string
	switch {
	case errors.Is(err, context.DeadlineExceeded) || strings.Contains(text, "Client.Timeout"):
		hint = "no answer in time: is the member stuck, or a firewall between? --timeout waits longer"
	case errors.Is(err, syscall.ECONNREFUSED):
		hint = "nobody listens there: is the member running, and is this one of its --listen-client-urls?"
	case strings.Contains(text, "HTTP response to HTTPS client"):
		hint = hintUseHTTP
	case errors.Is(err, io.EOF) && strings.HasPrefix(urlErr.URL, "https:"):
		hint = hintUseHTTP
	case strings.Contains(text, "malformed HTTP response"), errors.Is(err, io.EOF):
		hint = hintUseHTTPS
	case strings.Contains(text, "unknown authority"):
		hint = "give the CA of the members with --cacert"
	case strings.Contains(text, "certificate required"), strings.Contains(text, "bad certificate"), strings.Contains(text, "unknown certificate authority"):
		hint = "the member wants a client certificate that it trusts: give --cert and --key"
	default:
		return err
	}
	return fmt.Errorf("%w: %s", err, hint)
}
