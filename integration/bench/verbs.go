//go:build verbs

package bench

import "github.com/raftdv/dv/raftdv"

func init() {
	ports = append(ports, port{name: raftdv.FabricVerbs, make: dvPort(raftdv.FabricVerbs)})
}
