package bench

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/transport"
)

// A port is a transport configuration that can be compared with rafthttp.
type port struct {
	name string
	// make returns a new instance of the transport. Its receivers busy-poll for the duration spin,
	// if they support polling.
	make func(spin time.Duration) *system
	// isDefault reports whether this transport configuration is measured when the user selects
	// none.
	isDefault bool
}

// ports lists all transport configurations that can be measured, in display order.
var ports = []port{
	{name: mesh.FabricShm, make: dvPort(mesh.FabricShm), isDefault: true},
	{name: mesh.FabricUDP, make: dvPort(mesh.FabricUDP), isDefault: true},
	{name: mesh.FabricStream, make: dvPort(mesh.FabricStream), isDefault: true},
	{name: PortRafthttp, make: func(time.Duration) *system { return stockSystem("second rafthttp") }},
}

func dvPort(name string) func(time.Duration) *system {
	return func(spin time.Duration) *system {
		return dvSystem(name, transport.Config{Network: mesh.Config{Spin: spin}})
	}
}

// findPort returns the transport configuration with the given name, and reports whether it exists.
func findPort(name string) (port, bool) {
	i := slices.IndexFunc(ports, func(p port) bool { return p.name == name })
	if i < 0 {
		return port{}, false
	}
	return ports[i], true
}

// portNames returns the names of the transport configurations for which pick returns true.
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
