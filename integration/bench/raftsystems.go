package bench

import (
	"crypto/tls"
	"io"
	"net"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

// RaftPort names the system that runs raft's own Node on the transport of etcd-dv. It differs from the peer
// rafthttp only in the transport.
const RaftPort = "port"

// A raftSystem is a way to run raft. To add one, write a file like raftnode.go, which appends it to raftSystems.
type raftSystem struct {
	name string
	// isPeer reports whether the system is another project's, with which ours are compared.
	isPeer bool
	// leaderOnly reports whether followers refuse proposals.
	leaderOnly bool
	// durableOnly reports whether the system cannot keep its log in memory alone.
	durableOnly bool
	// hasMachine reports whether the system calls a state machine itself. It can then have a boltState, and every load.
	hasMachine bool
	// start starts a member, which runs until its process ends. All members of a new group start at the same time.
	start func(*raftEnv) (*raftMember, error)
}

var raftSystems = []raftSystem{
	{name: RaftPort, start: startOnPort},
	{name: PortRafthttp, isPeer: true, start: startOnRafthttp},
}

func findRaftSystem(name string) (raftSystem, bool) {
	i := slices.IndexFunc(raftSystems, func(s raftSystem) bool { return s.name == name })
	if i < 0 {
		return raftSystem{}, false
	}
	return raftSystems[i], true
}

// RaftSystems returns the names that RaftConfig.Systems accepts.
func RaftSystems() []string { return raftSystemNames(false) }

// RaftPeers returns the names that RaftConfig.Peers accepts.
func RaftPeers() []string { return raftSystemNames(true) }

func raftSystemNames(isPeer bool) (names []string) {
	for _, s := range raftSystems {
		if s.isPeer == isPeer {
			names = append(names, s.name)
		}
	}
	return names
}

// A raftEnv is what a system needs to start a member.
type raftEnv struct {
	raftSetup
	// listener accepts the connections to the member's address. It does not add TLS.
	listener net.Listener
	// tls is for both ends of mutual TLS, or nil.
	tls *tls.Config
	// apply is the state machine. It must be called for each committed proposal, in the order of the log.
	apply func(data []byte)
	// save captures the state, and returns a function that writes it. restore replaces the state with such a one.
	save    func() func(io.Writer) error
	restore func(io.Reader) error
	// received must be called when a restarted member stores entries or a snapshot of the leader.
	received func()
	// state is nil unless the proposals must be stored there, which then calls apply.
	state *boltState
	// fail ends the process, and with it the measurement.
	fail func(error)
}

// url returns the URL of a member.
func (e *raftEnv) url(id uint64) string { return schemeName(e.tls != nil) + "://" + e.Addrs[id] }

// tlsInfo returns the files of e.tls in the form that etcd uses, or nil.
func (e *raftEnv) tlsInfo() *transport.TLSInfo {
	if e.tls == nil {
		return nil
	}
	return &transport.TLSInfo{CertFile: e.CertFile, KeyFile: e.KeyFile, TrustedCAFile: e.CAFile, ClientCertAuth: true}
}

// network returns the network of a member that uses one of this project's libraries.
func (e *raftEnv) network() mesh.Config {
	cfg := mesh.Config{ClusterID: uint64(clusterID), Peers: map[fabric.MemberID]string{}, Listener: e.listener, TLS: e.tls}
	for id := range e.Addrs {
		cfg.Peers[fabric.MemberID(id)] = e.url(id)
	}
	useFabric(&cfg, e.Port, e.ID, e.SharedDir)
	return cfg
}

// A leadership is a member's knowledge of its leader. A system that does not reveal its term leaves that 0.
type leadership struct {
	leader uint64 // 0 if there is none
	term   uint64
}

// A raftMember is a running member of any system. Its functions must be safe for concurrent use.
type raftMember struct {
	// propose takes ownership of data. It may return before or after the proposal is applied.
	propose    func(data []byte) error
	leadership func() leadership

	// The remaining functions may be nil.

	// read makes a linearizable read, and snapshot returns once a snapshot has replaced the start of the log.
	read     func() error
	snapshot func() error
	// campaign starts the first election without waiting for a timeout.
	campaign func() error
	// appliedIndex and trim bound the log of a system that leaves that to its program. trim drops the entries up
	// to an index, which all members have applied.
	appliedIndex func() uint64
	trim         func(index uint64) error
	// checkRoutes returns an error unless all messages take the transport that is being measured.
	checkRoutes func() error
	// traffic returns what the member has sent so far.
	traffic func() traffic
}
