//go:build verbs

package bench

import "github.com/raftdv/dv/fabric/mesh"

func init() {
	ports = append(ports, port{name: mesh.FabricVerbs, make: dvPort(mesh.FabricVerbs)})
}
