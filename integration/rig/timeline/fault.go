package timeline

import "slices"

// A Fault is the name of a kind of fault.
type Fault string

// These are the faults that a step can name. [Fault.About] describes them.
const (
	Kill      Fault = "kill"
	Crash     Fault = "crash"
	Terminate Fault = "terminate"
	Pause     Fault = "pause"
	Swap      Fault = "swap"
	FullDisk  Fault = "full-disk"
	CPULimit  Fault = "cpu-limit"

	Replace          Fault = "replace"
	ChangeMembers    Fault = "change-members"
	RestoreSnapshot  Fault = "restore-snapshot"
	RestoreDirectory Fault = "restore-directory"

	SlowDisk   Fault = "slow-disk"
	StallDisk  Fault = "stall-disk"
	StallApply Fault = "stall-apply"
	Defragment Fault = "defragment"
	FreezeDisk Fault = "freeze-disk"

	Watchers  Fault = "watchers"
	Passwords Fault = "passwords"
	Overload  Fault = "overload"

	Partition Fault = "partition"
	Hub       Fault = "hub"
	Bridge    Fault = "bridge"
	Chain     Fault = "chain"
	Ring      Fault = "ring"
	Cut       Fault = "cut"
	Delay     Fault = "delay"
	Loss      Fault = "loss"

	Hold              Fault = "hold"
	Reorder           Fault = "reorder"
	Duplicate         Fault = "duplicate"
	Bandwidth         Fault = "bandwidth"
	PathMTU           Fault = "path-mtu"
	UDPSize           Fault = "udp-size"
	UDPRate           Fault = "udp-rate"
	CutUDP            Fault = "cut-udp"
	MTU               Fault = "mtu"
	RefuseConnections Fault = "refuse-connections"

	Campaign    Fault = "campaign"
	AlignTimers Fault = "align-timers"
)

// A resource is the part of a cluster on which a fault acts.
type resource int

const (
	// A member has at most one fault of each of these at a time.
	process resource = iota + 1
	cpu
	disk
	clients
	device
	firewall
	// Faults of the network can overlap freely. A partition cuts the links that follow from the target's
	// members, and the others act on the target's links.
	partition
	links
	// A fault of raft is an event without a duration.
	raft
)

// A definition is an entry of the catalog.
type definition struct {
	fault    Fault
	resource resource
	// key names the parameter that the fault needs, if any.
	key   string
	about string
}

var catalog = []definition{
	{fault: Kill, resource: process, about: "SIGKILL, so the kernel closes the connections. The member then restarts"},
	{fault: Crash, resource: process, about: "the machine fails, so the peers hear nothing. The member then restarts"},
	{fault: Terminate, resource: process, about: "SIGTERM, so a leader hands over first. The member then restarts"},
	{fault: Pause, resource: process, about: "SIGSTOP, and SIGCONT at the end"},
	{fault: Swap, resource: process, about: "etcd restarts as etcd-dv or vice versa, and changes back at the end"},
	{fault: CPULimit, resource: cpu, about: "the member gets a quarter of one CPU"},

	{fault: Replace, resource: process, about: "the member is removed, and a new one joins at the end"},
	{fault: ChangeMembers, resource: process, about: "two removals in a row, or one and an addition; undone at the end"},
	{fault: RestoreSnapshot, resource: process, about: "the member restarts from an old snapshot"},
	{fault: RestoreDirectory, resource: process, about: "it restarts from an old copy of its directory"},

	{fault: FullDisk, resource: process, about: "the disk has no space left, so the member exits. It then restarts"},
	{fault: FreezeDisk, resource: process, about: "all writes hang in the kernel"},
	{fault: SlowDisk, resource: disk, key: "delay", about: "each sync of the WAL takes longer by `delay`"},
	{fault: StallDisk, resource: disk, about: "all syncs hang"},
	{fault: StallApply, resource: disk, about: "syncs of the database hang, so that no entries are applied"},
	{fault: Defragment, resource: disk, about: "a defragmentation runs"},

	{fault: Watchers, resource: clients, about: "3,000 streams watch a changing key"},
	{fault: Passwords, resource: clients, about: "clients keep the member busy hashing passwords"},
	{fault: Overload, resource: clients, about: "6,000 concurrent callers send puts"},

	{fault: Partition, resource: partition, about: "the links between the target and the other members are cut"},
	{fault: Hub, resource: partition, about: "all links are cut except those of the target"},
	{fault: Bridge, resource: partition, about: "only the target connects two halves of the others"},
	{fault: Chain, resource: partition, about: "members reach only their neighbors in a chain; the target is second"},
	{fault: Ring, resource: partition, about: "each member reaches another majority; needs the target `all`"},
	{fault: Cut, resource: links, about: "the links drop all packets"},
	{fault: Delay, resource: links, key: "delay", about: "packets take longer by `delay` on each link"},
	{fault: Loss, resource: links, key: "loss", about: "the links drop packets with the probability `loss`"},

	{fault: Hold, resource: links, about: "packets are held back until the end of `for`"},
	{fault: Reorder, resource: links, key: "share", about: "a `share` of the packets skips the link's delay"},
	{fault: Duplicate, resource: links, key: "share", about: "a `share` of the packets arrives twice"},
	{fault: Bandwidth, resource: links, key: "limit", about: "the links carry `limit` bits a second"},
	{fault: PathMTU, resource: links, key: "limit", about: "a router refuses packets above `limit` bytes, with ICMP"},
	{fault: UDPSize, resource: links, key: "limit", about: "datagrams above `limit` bytes are dropped"},
	{fault: UDPRate, resource: links, key: "limit", about: "only `limit` datagrams a second pass"},
	{fault: CutUDP, resource: links, about: "all datagrams are dropped"},
	{fault: MTU, resource: device, key: "limit", about: "the member's interface has an MTU of `limit` bytes"},
	{fault: RefuseConnections, resource: firewall, about: "peers cannot open new connections to the member"},

	{fault: Campaign, resource: raft, about: "a follower campaigns at once, bypassing PreVote and CheckQuorum"},
	{fault: AlignTimers, resource: raft, about: "members tick in phase, and have equal election timeouts until `at`"},
}

// Faults returns all faults in the order in which the documentation lists them.
func Faults() []Fault {
	var all []Fault
	for _, d := range catalog {
		all = append(all, d.fault)
	}
	return all
}

// definition returns the zero value for an unknown fault.
func (f Fault) definition() definition {
	i := slices.IndexFunc(catalog, func(d definition) bool { return d.fault == f })
	if i < 0 {
		return definition{}
	}
	return catalog[i]
}

// About describes the fault.
func (f Fault) About() string { return f.definition().about }

// OnNetwork reports whether the fault acts only on links.
func (f Fault) OnNetwork() bool { return f.resource() == partition || f.resource() == links }

// Cuts reports whether the fault makes its links drop all packets.
func (f Fault) Cuts() bool { return f == Cut || f.resource() == partition }

// Stops reports whether the fault ends its victims' processes, which restart when it ends.
func (f Fault) Stops() bool { return f == Kill || f == Crash || f == Terminate }

// Excludes reports whether two faults act on the same part of a member, which has only one of them at a time.
func (f Fault) Excludes(other Fault) bool { return !f.OnNetwork() && f.resource() == other.resource() }

func (f Fault) resource() resource { return f.definition().resource }

// A Phase is a point in an election at which a fault can strike a nominee.
type Phase string

// These are the phases of an election. Raft's own elections lack the first three, and a member reaches
// them when it asks for pre-votes, or for votes if PreVote is off.
const (
	AtSuspicion   Phase = "suspicion"   // the member suspects the leader
	AtEndorsement Phase = "endorsement" // it endorses itself
	AtNomination  Phase = "nomination"  // it learns that a majority has endorsed it
	AtCampaign    Phase = "campaign"    // it asks for votes
	AtVictory     Phase = "victory"     // it has won

	// AtRandom stands for one of the other phases, which the seed selects.
	AtRandom Phase = "random"
)

// Phases returns the phases of an election in their order, followed by AtRandom.
func Phases() []Phase {
	return []Phase{AtSuspicion, AtEndorsement, AtNomination, AtCampaign, AtVictory, AtRandom}
}
