package compat

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"

	"github.com/coreos/go-semver/semver"
	"go.etcd.io/etcd/api/v3/version"
	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport"
)

// peerServer describes the server on which etcd serves Transport.Handler. Peers are dialed and checked
// exactly as rafthttp does it, so that the same certificates, proxies and versions work.
func peerServer(stock *rafthttp.Transport, cfg *transport.Config) (*network.Server, error) {
	info := stock.TLSInfo
	timeout := rafthttp.ConnReadTimeout // etcd sets it from a flag.
	client, err := etcdtransport.NewTimeoutTransport(info, stock.DialTimeout, timeout, timeout)
	if err != nil {
		return nil, fmt.Errorf("peer TLS: %w", err)
	}

	s := &network.Server{
		URLs:      stock.URLs,
		Addresses: cfg.PeerListeners,
		Client:    client,
		LocalHost: info.LocalAddr,
		ClientTLS: info.ClientConfig,
		ServerTLS: func() (*tls.Config, error) { return ServerTLS(info) },
		Header: http.Header{
			serverVersionHeader:  {version.Version},
			clusterVersionHeader: {version.MinClusterVersion},
		},
		CheckHeader:  checkVersions,
		ReadTimeout:  timeout,
		DialRate:     float64(stock.DialRetryFrequency),
		Lookup:       cfg.Lookup,
		SettingNames: cfg.SettingNames,
	}
	if !info.Empty() {
		s.CipherSuites = info.CipherSuites
	}
	return s, nil
}

// ServerTLS returns the configuration with which etcd accepts connections, including its check of revocations.
func ServerTLS(info etcdtransport.TLSInfo) (*tls.Config, error) {
	cfg, err := info.ServerConfig()
	if err != nil {
		return nil, err
	}

	info.ConfigureCRLVerification(cfg)
	return cfg, nil
}

const (
	serverVersionHeader  = "X-Server-Version"
	clusterVersionHeader = "X-Min-Cluster-Version"
)

// checkVersions compares a peer's version of etcd with this member's, as rafthttp does.
func checkVersions(h http.Header) error {
	server, err := headerVersion(h, serverVersionHeader)
	if err != nil {
		return err
	}
	minCluster, err := headerVersion(h, clusterVersionHeader)
	if err != nil {
		return err
	}

	peerTooOld := minorLess(server, semver.New(version.MinClusterVersion))
	peerTooNew := minorLess(semver.New(version.Version), minCluster)
	if peerTooOld || peerTooNew {
		return errors.New("incompatible version")
	}
	return nil
}

func headerVersion(h http.Header, name string) (*semver.Version, error) {
	v, err := semver.NewVersion(h.Get(name))
	if err != nil {
		return nil, fmt.Errorf("header %s: %w", name, err)
	}
	return v, nil
}

func minorLess(a, b *semver.Version) bool {
	if a.Major != b.Major {
		return a.Major < b.Major
	}
	return a.Minor < b.Minor
}
