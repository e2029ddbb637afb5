package bench

import (
	"slices"
	"time"

	"github.com/raftdv/dv/raftdv"
)

// port is something that can be compared with rafthttp.
type port struct {
	name string
	// make returns a new system; spin is for those that can poll.
	make  func(spin time.Duration) *system
	spins bool
	// hasTLS: it can be compared over TLS.
	hasTLS bool
	// raft: raft can live on it.
	raft bool
	// usual: it is compared when nothing is named, by `transport` and `raft`.
	usual, usualRaft bool
}

// ports in the order in which they are listed.
var ports = []port{
	{name: raftdv.FabricShm, make: dvPort(raftdv.FabricShm), spins: true, hasTLS: true, raft: true, usual: true, usualRaft: true},
	{name: raftdv.FabricUDP, make: dvPort(raftdv.FabricUDP), spins: true, hasTLS: true, raft: true, usual: true, usualRaft: true},
	{name: raftdv.FabricStream, make: dvPort(raftdv.FabricStream), spins: true, hasTLS: true, raft: true, usual: true, usualRaft: true},
	{name: PortGRPC, make: func(time.Duration) *system { return grpcSystem() }, hasTLS: true, raft: true, usual: true},
	{name: PortTCP, make: func(time.Duration) *system { return tcpSystem() }, hasTLS: true, raft: true, usual: true},
	{name: PortRawUDP, make: func(time.Duration) *system { return rawUDPSystem() }},
	{name: PortRafthttp, make: func(time.Duration) *system { return stockSystem("rafthttp again") }, spins: true, hasTLS: true, raft: true},
}

func dvPort(name string) func(time.Duration) *system {
	return func(spin time.Duration) *system { return dvSystem(name, raftdv.Config{Spin: spin}) }
}

// findPort returns false if there is none of that name.
func findPort(name string) (port, bool) {
	i := slices.IndexFunc(ports, func(p port) bool { return p.name == name })
	if i < 0 {
		return port{}, false
	}
	return ports[i], true
}

// portNames are those that pick takes.
func portNames(pick func(port) bool) (names []string) {
	for _, p := range ports {
		if pick(p) {
			names = append(names, p.name)
		}
	}
	return names
}

// TransportPorts are all that RunTransport knows.
func TransportPorts() []string { return portNames(func(port) bool { return true }) }

// RaftPorts are all that RunRaft knows.
func RaftPorts() []string { return portNames(func(p port) bool { return p.raft }) }
