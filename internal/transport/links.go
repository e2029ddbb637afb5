package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"

	"github.com/coreos/go-semver/semver"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network"
)

// protocol is the name under which the transport runs on the mesh.
const protocol = "raft"

// openLinks opens the network layer. The transport uses network.Links and not a network.Port, because its
// router is a part of the engine.
func (t *Transport) openLinks() error {
	program := network.LinksConfig{
		Identity: network.Identity{
			ID:          t.self(),
			Incarnation: t.incarnation,
			Protocol:    protocol,
		},
		Features:       t.features(),
		Receiver:       t.newReceiver,
		ListenerFailed: func(err error) { t.fail(fmt.Errorf("raftdv: %w", err)) },
		Membership:     admission{t: t},
		HasFallback:    !t.cfg.RequireFabric,
		Checked:        t.monitor.check,
	}

	var err error
	if !t.standalone {
		program.Server, err = t.peerServer()
		if err != nil {
			return err
		}
	}

	t.links, err = network.NewLinks(network.Config(t.cfg.Network), program)
	if err != nil {
		return err
	}
	t.ports.list = t.links.Fabrics()
	return nil
}

// fail tells the program that this member must stop.
func (t *Transport) fail(err error) {
	chans.Offer(t.ErrorC, err) // If the channel is full, an error has already been reported.
}

// admission implements bootstrap.Membership with raft's configuration.
type admission struct{ t *Transport }

func (a admission) IsRemoved(id fabric.MemberID) bool { return a.t.raft.IsIDRemoved(uint64(id)) }

func (a admission) DialedByUnknown(id fabric.MemberID, urls []string) {
	a.t.AddRemote(types.ID(id), urls)
}

func (a admission) ReportedRemoved() { a.t.fail(ErrRemoved) }

// peerServer describes the server on which the program serves Handler. Peers are dialed and checked
// exactly as rafthttp does it, so that the same certificates, proxies and versions work.
func (t *Transport) peerServer() (*network.Server, error) {
	timeout := t.inner.ReadTimeout()
	client, err := transport.NewTimeoutTransport(t.TLSInfo, t.DialTimeout, timeout, timeout)
	if err != nil {
		return nil, fmt.Errorf("peer TLS: %w", err)
	}

	s := &network.Server{
		URLs:      t.URLs,
		Addresses: t.cfg.PeerListeners,
		Client:    client,
		LocalHost: t.TLSInfo.LocalAddr,
		ClientTLS: t.TLSInfo.ClientConfig,
		ServerTLS: t.serverTLS,
		Header: http.Header{
			serverVersionHeader:  {version.Version},
			clusterVersionHeader: {version.MinClusterVersion},
		},
		CheckHeader:  checkVersions,
		ReadTimeout:  timeout,
		DialRate:     float64(t.DialRetryFrequency),
		Lookup:       t.cfg.lookup,
		SettingNames: t.cfg.SettingNames,
	}
	if !t.TLSInfo.Empty() {
		s.CipherSuites = t.TLSInfo.CipherSuites
	}
	return s, nil
}

func (t *Transport) serverTLS() (*tls.Config, error) {
	cfg, err := t.TLSInfo.ServerConfig()
	if err != nil {
		return nil, err
	}

	t.TLSInfo.ConfigureCRLVerification(cfg)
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
