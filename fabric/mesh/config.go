package mesh

import "github.com/raftdv/dv/fabric/mesh/meshconfig"

type (
	// Config describes how a member reaches the other members of its cluster. Only Peers is required.
	// [meshconfig.Config] documents the fields and methods.
	Config = meshconfig.Config
	// An Identity is what a member announces about itself in its handshakes. Only ID is required.
	// [meshconfig.Identity] documents the fields.
	Identity = meshconfig.Identity
	// PeerState describes the links to a peer. [meshconfig.PeerState] documents the fields.
	PeerState = meshconfig.PeerState
)

// The names of the fabrics, for Config.Fabrics and in reports of routes. Package [meshconfig] describes them.
const (
	FabricShm    = meshconfig.FabricShm
	FabricVerbs  = meshconfig.FabricVerbs
	FabricUDP    = meshconfig.FabricUDP
	FabricStream = meshconfig.FabricStream
	FabricRelay  = meshconfig.FabricRelay
	FabricBulk   = meshconfig.FabricBulk
)
