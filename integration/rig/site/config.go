package site

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// Equipment is a set of the optional parts of a site.
type Equipment uint

// These are the kinds of equipment.
const (
	// Links gives each host a network namespace, and links that can be cut. Clients use Unix sockets, which no
	// cut affects. With TLS, they connect from the member's own namespace instead.
	Links Equipment = 1 << iota
	// EmulatedLinks is like Links, but this process forwards every packet, and can delay or drop it.
	EmulatedLinks
	// SharedNamespace runs all members in one namespace, whose loopback device has the MTU of Ethernet. The
	// usual 64 KiB would spare UDP most of its cost. It excludes both kinds of links.
	SharedNamespace

	SyncGates      // Host.Syncs
	MemoryDisks    // Host.MemoryDisk
	FreezableDisks // Host.FreezableDisk, which takes precedence over a memory disk
	CPUGroups      // Host.CPU
	OtherServer    // Config.Other
)

// Has reports whether e includes all of other.
func (e Equipment) Has(other Equipment) bool { return e&other == other }

// A Server is the binary of etcd-dv or of stock etcd, and the flags that a member gets while it runs that binary.
type Server struct {
	Path  string
	Stock bool
	Args  []string
	// HostArgs holds further flags for the members on the first hosts.
	HostArgs [][]string
}

// PriorityArgs returns the HostArgs that give the members of etcd-dv these leader priorities.
func PriorityArgs(priorities []int) (args [][]string) {
	for _, p := range priorities {
		args = append(args, []string{fmt.Sprint("--dv-leader-priority=", p)})
	}
	return args
}

func (s Server) argsOf(host int) []string {
	if host >= len(s.HostArgs) {
		return s.Args
	}
	return slices.Concat(s.Args, s.HostArgs[host])
}

// Config describes a site. Server and Cluster.Size are required.
type Config struct {
	// Cluster configures the members. Open sets its Binary, Placement and Dial. If its Dir is empty, the site
	// creates a directory in TempDir, or else in the default one for temporary files.
	Cluster cluster.Config
	TempDir string
	// Server is what the members run, and Other is what a fault may restart them with.
	Server Server
	Other  Server

	Needs Equipment
	// RTT is the round-trip time of the links, and Distances replaces it on some. Both imply EmulatedLinks.
	RTT       time.Duration
	Distances timeline.Distances
	// Disk, if not nil, emulates the speed of the members' disks. It excludes other disks.
	Disk *slowdisk.Model
	// SpareHosts is the number of hosts that have no member at first.
	SpareHosts int
	// Measured keeps the equipment from disturbing a measurement. No probes then confirm a cut, and sync gates
	// need Linux 5.19.
	Measured bool

	// Log, if not nil, returns the file that receives the output of a member and its sidecar.
	Log func(member string) string
	// Prepare, if not nil, is called when the network exists, before the first member starts.
	Prepare func(*Site) error
	// Adjust, if not nil, may change how a new member runs on a host.
	Adjust func(host int, p *cluster.Placement) error
}
