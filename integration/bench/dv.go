package bench

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/status"
)

// dvSystem returns the raftdv transport, configured with cfg and restricted to one fabric (such as
// udp or shm), whose name is given by port.
func dvSystem(port string, cfg transport.Config) *system {
	return &system{
		name:     port,
		needsDir: port == mesh.FabricShm,
		open: func(p memberParams) (rafthttp.Transporter, error) {
			cfg := cfg
			useFabric(&cfg.Network, port, uint64(p.id), p.dir)
			return compat.New(&rafthttp.Transport{
				DialTimeout: dialTimeout, TLSInfo: p.tls, ID: p.id, URLs: p.urls, ClusterID: clusterID, Raft: p.raft,
				ErrorC: make(chan error, 1),
			}, cfg), nil
		},
		ready:       func(m *member) error { return dvReady(m, port) },
		diagnostics: dvDiagnostics,
	}
}

// useFabric restricts the network of a member to one fabric. All members must have the same sharedDir.
func useFabric(cfg *mesh.Config, name string, id uint64, sharedDir string) {
	cfg.Fabrics = []string{name}
	switch name {
	case mesh.FabricShm:
		cfg.ShmDir = sharedDir
	case mesh.FabricVerbs: // Each member uses its own RDMA device if there are enough.
		devices, _ := filepath.Glob("/sys/class/infiniband/*")
		if len(devices) > 0 {
			cfg.RDMA.Name = filepath.Base(devices[int(id)%len(devices)])
		}
	}
}

// dvReady returns nil once member m reaches all peers over the transport named by the parameter
// port (such as udp), and the fallback transport, rafthttp, has posted no message.
func dvReady(m *member, port string) error {
	s := m.unwrapped().(*compat.Transport).State()
	return errors.Join(m.streams.checkNoPosts(), checkRoutes(s, port, m.peers))
}

// checkRoutes returns nil if a member reaches the given number of peers over the fabric named port.
func checkRoutes(s status.Member, port string, peers int) error {
	var errs []error
	for _, f := range s.Fabrics {
		if f.Name == port && f.Error != "" {
			errs = append(errs, errors.New(f.Error))
		}
	}
	if len(s.Peers) != peers {
		errs = append(errs, fmt.Errorf("the transport has registered only %d of its %d peers", len(s.Peers), peers))
	}
	for _, p := range s.Peers {
		if p.Route != port {
			errs = append(errs, fmt.Errorf("messages to peer %s go over %s, not over the transport under test (%s%s)",
				p.Member, p.Route, p.DialError, p.SessionError))
		}
	}
	return errors.Join(errs...)
}

// dvDiagnostics describes the frames that a member's links have lost, retransmitted or refused.
func dvDiagnostics(m *member) (text string) {
	for _, p := range m.unwrapped().(*compat.Transport).State().Peers {
		for _, l := range p.Links {
			for _, lane := range l.Lanes {
				if lane.Lost+lane.NoCredit > 0 {
					text += fmt.Sprintf("[%s %s to %s: %d frames lost, %d blocked by flow control]",
						l.Fabric, lane.Lane, p.Member, lane.Lost, lane.NoCredit)
				}
			}
			if l.DownReason != "" || l.Retransmissions+l.Refused > 0 {
				text += fmt.Sprintf("[%s to %s: %d retransmitted, %d refused, %s]",
					l.Fabric, p.Member, l.Retransmissions, l.Refused, cmp.Or(l.DownReason, "up"))
			}
		}
	}
	return text
}
