//go:build verbs

package bench

import "github.com/raftdv/dv/internal/transport"

func init() {
	ports = append(ports, port{name: transport.FabricVerbs, make: dvPort(transport.FabricVerbs)})
}
