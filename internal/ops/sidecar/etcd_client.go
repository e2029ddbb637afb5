package sidecar

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

const (
	// requestTimeout bounds a request to the member. maxMetricsSize bounds its metrics page, in
	// bytes.
	requestTimeout = time.Second
	maxMetricsSize = 16 << 20
	// grpcWindow is gRPC's default flow-control window, in bytes.
	grpcWindow = 64 << 10
	// minClusterVersion is sent as X-Min-Cluster-Version with a campaign request.
	minClusterVersion = "3.0.0"
)

// Access configures the sidecar's client connection to the member. Empty fields default to the
// member's own settings: its client URL (preferably a loopback one), its CA and its server
// certificate.
type Access struct {
	Endpoint string
	// TLS holds paths in the sidecar's file system.
	TLS      transport.TLSInfo
	User     string
	Password string
}

// member is a client of the monitored member. It is safe for concurrent use.
type member struct {
	client  *clientv3.Client
	web     *http.Client
	metrics string
}

// newMember connects to the member. pid returns the member's current process ID, through which the
// certificates are read for each connection.
func newMember(s Settings, a Access, pid func() int) (*member, error) {
	if a.Endpoint != "" {
		// The endpoint replaces the member's client URLs. s belongs to the caller, so make a copy.
		s = Settings{
			"listen-client-urls":  a.Endpoint,
			"listen-metrics-urls": cmp.Or(s["listen-metrics-urls"], s["listen-client-http-urls"]),
			"cert-file":           s["cert-file"],
			"key-file":            s["key-file"],
			"trusted-ca-file":     s["trusted-ca-file"],
		}
	}
	endpoint, err := s.url("listen-client-urls")
	if err != nil {
		return nil, err
	}
	pages, err := s.url("listen-metrics-urls", "listen-client-http-urls", "listen-client-urls")
	if err != nil {
		return nil, err
	}

	secure, err := memberTLS(s, a, pid)
	if err != nil {
		return nil, fmt.Errorf("load the client certificates for the member: %w: "+
			"specify others with --cacert, --cert and --key", err)
	}
	web, metrics := metricsClient(pages, secure)

	// With gRPC's default backoff, a restarted member could go unnoticed for two minutes.
	redial := backoff.DefaultConfig
	redial.BaseDelay = pollInterval / 2
	redial.MaxDelay = pollInterval

	client, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{endpoint.String()},
		TLS:         secure,
		Username:    a.User,
		Password:    a.Password,
		DialTimeout: requestTimeout,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: requestTimeout}),
			grpc.WithStaticStreamWindowSize(grpcWindow), // avoids a bandwidth-estimation ping after each response
		},
	})
	if err != nil {
		return nil, fmt.Errorf("connect to the member at %s: %w", endpoint, err)
	}
	return &member{client: client, web: web, metrics: metrics}, nil
}

// memberTLS returns the TLS configuration for connections to the member's client URLs.
func memberTLS(s Settings, a Access, pid func() int) (*tls.Config, error) {
	load := func() (*tls.Config, error) {
		info := a.TLS
		info.TrustedCAFile = cmp.Or(info.TrustedCAFile, inProcess(pid(), s["trusted-ca-file"]))
		if info.CertFile == "" {
			info.CertFile = inProcess(pid(), s["cert-file"])
			info.KeyFile = inProcess(pid(), s["key-file"])
		}
		return info.ClientConfig()
	}

	secure, err := load()
	if err != nil {
		return nil, err
	}

	// The paths lead through /proc/PID, so they change whenever the member restarts.
	if secure.GetClientCertificate != nil {
		secure.GetClientCertificate = func(r *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			current, err := load()
			if err != nil {
				return nil, err
			}
			return current.GetClientCertificate(r)
		}
	}
	return secure, nil
}

// unixSchemes maps etcd's URL schemes for Unix sockets to the protocols spoken over them.
var unixSchemes = map[string]string{"unix": "http", "unixs": "https"}

// metricsClient returns a client for the member's HTTP listener at base, and the URL under which
// that client finds the metrics.
func metricsClient(base *url.URL, secure *tls.Config) (*http.Client, string) {
	web := &http.Transport{TLSClientConfig: secure.Clone(), DisableCompression: true}
	if scheme, ok := unixSchemes[base.Scheme]; ok {
		socket := base.Host + base.Path
		web.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}
		base = &url.URL{Scheme: scheme, Host: "localhost"}
	}
	return &http.Client{Transport: web, Timeout: requestTimeout}, base.JoinPath("metrics").String()
}

func (m *member) close() {
	m.client.Close()
	m.web.CloseIdleConnections()
}

func (m *member) status(ctx context.Context) (*etcdserverpb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	maintenance := etcdserverpb.NewMaintenanceClient(m.client.ActiveConnection())
	s, err := maintenance.Status(ctx, new(etcdserverpb.StatusRequest))
	if err != nil {
		return nil, fmt.Errorf("get the status of the member at %s: %w", m.client.Endpoints()[0], err)
	}
	return s, nil
}

// members returns the member's local view of the membership, without a linearizable read.
func (m *member) members(ctx context.Context) ([]*etcdserverpb.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	cluster := etcdserverpb.NewClusterClient(m.client.ActiveConnection())
	list, err := cluster.MemberList(ctx, new(etcdserverpb.MemberListRequest))
	return list.GetMembers(), err
}

var (
	errStock = errors.New("the member is stock etcd")
	modeOn   = regexp.MustCompile(`\nraftdv_election_mode\{.*mode="on".*\} (\d)`)
)

// arbitrates reports whether the member runs fast elections itself, which etcd-dv does once no
// voter is stock etcd.
func (m *member) arbitrates(ctx context.Context) (bool, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.metrics, nil)
	if err != nil {
		return false, err
	}
	resp, err := m.web.Do(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()

	page, err := io.ReadAll(io.LimitReader(resp.Body, maxMetricsSize))
	if err != nil || resp.StatusCode != http.StatusOK {
		return false, errors.Join(fmt.Errorf("%s: %s", m.metrics, resp.Status), err)
	}

	value := modeOn.FindSubmatch(page)
	if value == nil {
		return false, errStock
	}
	return string(value[1]) == "1", nil
}

var errTermChanged = errors.New("the member's term or leader has changed")

// requestCampaign sends the member a MsgTimeoutNow, which makes it campaign. The request is sent
// only if the member's term and leader have not changed since the status passed as the argument
// "was". Raft ignores a request from an earlier term. The request carries no peer URLs, because
// etcd would register them as a remote member.
func (m *member) requestCampaign(ctx context.Context, peerURL string, secure *tls.Config, was status) error {
	now, err := m.status(ctx)
	if err != nil {
		return err
	}
	if now.RaftTerm != was.term || fabric.MemberID(now.Leader) != was.leader {
		return errTermChanged
	}

	self := now.Header.MemberId
	body, err := proto.Marshal(&raftpb.Message{
		Type: raftpb.MsgTimeoutNow.Enum(),
		From: &self,
		To:   &self,
		Term: &was.term,
	})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, peerURL+"/raft", bytes.NewReader(body))
	if err != nil {
		return err
	}

	// These are the headers that rafthttp expects from a peer.
	req.Header.Set("Content-Type", "application/protobuf")
	req.Header.Set("X-Etcd-Cluster-ID", types.ID(now.Header.ClusterId).String())
	req.Header.Set("X-Server-From", types.ID(self).String())
	req.Header.Set("X-Server-Version", now.Version)
	req.Header.Set("X-Min-Cluster-Version", minClusterVersion)

	web := &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}
	resp, err := web.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusNoContent {
		why, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
		return fmt.Errorf("%s returned %s: %s", req.URL, resp.Status, strings.TrimSpace(string(why)))
	}
	return nil
}
