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

	SlowDisk   Fault = "slow-disk"
	StallDisk  Fault = "stall-disk"
	StallApply Fault = "stall-apply"
	Defragment Fault = "defragment"

	Partition Fault = "partition"
	Hub       Fault = "hub"
	Cut       Fault = "cut"
	Delay     Fault = "delay"
	Loss      Fault = "loss"

	Campaign    Fault = "campaign"
	AlignTimers Fault = "align-timers"
)

// A resource is the part of a cluster on which a fault acts.
type resource int

const (
	// A member has at most one fault of its process, one of its CPU and one of its disk at a time.
	process resource = iota + 1
	cpu
	disk
	// Faults of the network can overlap freely.
	network
	// A fault of raft is an event without a duration.
	raft
)

// A definition is an entry of the catalog.
type definition struct {
	fault    Fault
	resource resource
	about    string
}

var catalog = []definition{
	{fault: Kill, resource: process, about: "SIGKILL, so the kernel closes the connections. The member then restarts"},
	{fault: Crash, resource: process, about: "the machine fails, so the peers hear nothing. The member then restarts"},
	{fault: Terminate, resource: process, about: "SIGTERM, so a leader hands over first. The member then restarts"},
	{fault: Pause, resource: process, about: "SIGSTOP, and SIGCONT at the end"},
	{fault: Swap, resource: process, about: "etcd restarts as etcd-dv or vice versa, and changes back at the end"},
	{fault: FullDisk, resource: process, about: "the disk has no space left, so the member exits. It then restarts"},
	{fault: CPULimit, resource: cpu, about: "the member gets a quarter of one CPU"},

	{fault: SlowDisk, resource: disk, about: "each sync of the WAL takes longer by `delay`"},
	{fault: StallDisk, resource: disk, about: "all syncs hang"},
	{fault: StallApply, resource: disk, about: "syncs of the database hang, so that no entries are applied"},
	{fault: Defragment, resource: disk, about: "a defragmentation runs"},

	{fault: Partition, resource: network, about: "the links between the target and the other members are cut"},
	{fault: Hub, resource: network, about: "all links are cut except those of the target"},
	{fault: Cut, resource: network, about: "the links drop all packets"},
	{fault: Delay, resource: network, about: "packets take longer by `delay` on each link"},
	{fault: Loss, resource: network, about: "the links drop packets with the probability `loss`"},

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

// OnNetwork reports whether the fault acts only on links, so that [Player.Link] describes its effect.
func (f Fault) OnNetwork() bool { return f.resource() == network }

// Stops reports whether the fault ends its victims' processes, which restart when it ends.
func (f Fault) Stops() bool { return f == Kill || f == Crash || f == Terminate }

// Excludes reports whether two faults act on the same part of a member, which has only one of them at a time.
func (f Fault) Excludes(other Fault) bool { return !f.OnNetwork() && f.resource() == other.resource() }

func (f Fault) resource() resource { return f.definition().resource }

// takesLinks reports whether the fault's target can be a set of links.
func (f Fault) takesLinks() bool { return f == Cut || f == Delay || f == Loss }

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
