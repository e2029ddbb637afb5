package clusterbench

import "github.com/raftdv/dv/integration/rig/nemesis"

// A PartitionScenario describes a network partition.
type PartitionScenario struct {
	Name string
	// What describes the links that are cut.
	What    string
	Members int
	fault   nemesis.Fault
}

func (s PartitionScenario) String() string { return s.Name }

// PartitionScenarios returns all partition scenarios in the order in which they are reported. They come from
// Ng et al., Omni-Paxos, EuroSys'23 (quorum-loss, constrained, chained) and Alfatafta et al.,
// Toward a Generic Fault Tolerance Technique for Partial Network Partitioning, OSDI'20 (bridge,
// complete, simplex).
func PartitionScenarios() []PartitionScenario {
	return []PartitionScenario{
		{
			Name: "whole", Members: 3, fault: nemesis.Named("none"),
			What: "no link (baseline)",
		},
		{
			Name: "leader-follower", Members: 3, fault: nemesis.Named("cut leader-follower"),
			What: "the link between the leader and a follower (chained)",
		},
		{
			Name: "followers", Members: 3, fault: nemesis.Named("cut follower-follower"),
			What: "the link between two followers",
		},
		{
			Name: "from-leader", Members: 3, fault: nemesis.Named("one-way to-follower"),
			What: "one direction, from the leader to a follower (simplex)",
		},
		{
			Name: "to-leader", Members: 3, fault: nemesis.Named("one-way from-follower"),
			What: "one direction, from a follower to the leader (simplex)",
		},
		{
			Name: "flapping", Members: 3, fault: nemesis.Named("flap link-300ms"),
			What: "a leader-follower link, alternately down and up for 0.3 s",
		},
		{
			Name: "chain-of-four", Members: 4, fault: nemesis.Named("partition chain"),
			What: "all links except a chain in which the leader is second",
		},
		{
			Name: "whole-of-five", Members: 5, fault: nemesis.Named("none"),
			What: "no link (baseline)",
		},
		{
			Name: "quorum-loss", Members: 5, fault: nemesis.Named("hub follower"),
			What: "all links except those of one follower",
		},
		{
			Name: "constrained", Members: 5, fault: nemesis.Named("hub lagging-follower"),
			What: "a leader-follower link; after 1 s, all except that follower's links to other followers",
		},
		{
			Name: "rotating-hub", Members: 5, fault: nemesis.Named("hub rotating-2s"),
			What: "all links except those of a hub that changes every 2 s",
		},
		{
			Name: "bridge", Members: 5, fault: nemesis.Named("bridge follower"),
			What: "all links between two pairs; the fifth member reaches both",
		},
		{
			Name: "leader-alone", Members: 5, fault: nemesis.Named("partition leader"),
			What: "all links of the leader (complete)",
		},
		{
			Name: "minority", Members: 5, fault: nemesis.Named("partition leader-minority"),
			What: "all links between the leader plus one follower and the other three (complete)",
		},
	}
}
