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
	make func(spin time.Duration) *system
	// isDefault: it is compared when nothing is named.
	isDefault bool
}

// ports in the order in which they are listed.
var ports = []port{
	{name: raftdv.FabricShm, make: dvPort(raftdv.FabricShm), isDefault: true},
	{name: raftdv.FabricUDP, make: dvPort(raftdv.FabricUDP), isDefault: true},
	{name: raftdv.FabricStream, make: dvPort(raftdv.FabricStream), isDefault: true},
	{name: PortRafthttp, make: func(time.Duration) *system { return stockSystem("rafthttp again") }},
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

// Ports returns the names that Config.Ports accepts.
func Ports() []string { return portNames(func(port) bool { return true }) }
