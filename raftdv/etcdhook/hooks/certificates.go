package hooks

import (
	"net/url"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// WatchCertificates is called at the start with the settings that the server's configuration lacks: those of TLS for
// clients, and the URLs of the listeners for clients and for peers.
func (m *Member) WatchCertificates(client transport.TLSInfo, forClients, forPeers []url.URL) {
	// etcd ignores the files of a side that has only plain URLs.
	if !slices.ContainsFunc(forClients, usesTLS) {
		client = transport.TLSInfo{}
	}

	// Nobody verifies the certificate of --peer-auto-tls.
	peer := m.cfg.PeerTLSInfo
	isAutomatic := filepath.Dir(peer.CertFile) == absolute(filepath.Join(m.cfg.DataDir, "fixtures", "peer"))
	if isAutomatic || !slices.ContainsFunc(slices.Concat(forPeers, m.allPeerURLs()), usesTLS) {
		peer = transport.TLSInfo{}
	}

	m.certificates.Watch(client, peer)
}

// absolute returns "" if the working directory is unknown.
func absolute(path string) string {
	path, _ = filepath.Abs(path)
	return path
}

// allPeerURLs returns the peer URLs of all members.
func (m *Member) allPeerURLs() (all []url.URL) {
	members, _ := m.server.DVMembership()
	for _, member := range members {
		for _, text := range member.PeerURLs {
			if u, err := url.Parse(text); err == nil {
				all = append(all, *u)
			}
		}
	}
	return all
}
