package clusterbench

import (
	"fmt"

	"github.com/raftdv/dv/integration/rig/nemesis"
)

// A LinkScenario describes a network impairment and the client load to run under it.
type LinkScenario struct {
	Name string
	// What describes the impairment.
	What string
	// Clients is the number of clients per member (default 2), and Value is the size in bytes of
	// the values that they write (default 256).
	Clients int
	Value   int
	// Through selects the members that have clients. The default is all members.
	Through string
	// Missed is the number of bytes written while one follower is down. The follower restarts when
	// the measurement begins.
	Missed int
	// Longer multiplies the duration of the measurement. The default is 1.
	Longer int

	fault nemesis.Fault
	// from is when the fault begins, as a fraction of the measurement's duration, or atStart for before
	// the members start.
	from float64
}

func (sc LinkScenario) String() string {
	return sc.Name
}

// Values of LinkScenario.Through.
const (
	throughFollowers = "followers"
	throughLeader    = "leader"
)

const (
	atStart = -1
	// later is the point at which an initially healthy network degrades, as a fraction of the
	// measurement's duration.
	later = 0.25

	defaultLinkClients = 2
	severalPackets     = 4000 // a value size that needs more than one packet
)

// LinkScenarios returns all link scenarios in the order in which they are reported.
func LinkScenarios() []LinkScenario {
	all := []LinkScenario{
		{
			Name: "good", What: "no impairment (baseline)",
			fault: nemesis.Named("none"), from: atStart,
		},
		{
			Name: "delay-2ms", What: "2 ms one-way delay",
			fault: nemesis.Named("delay-2ms all"), from: atStart,
		},
		{
			Name: "delay-50ms", What: "50 ms one-way delay",
			Clients: 8,
			fault:   nemesis.Named("delay-50ms all"), from: atStart,
		},
		{
			Name: "delay-200ms", What: "200 ms one-way delay",
			Clients: 8,
			fault:   nemesis.Named("delay-200ms all"), from: atStart,
		},
		{
			Name: "jitter", What: "5 to 35 ms one-way delay",
			fault: nemesis.Named("jitter all"), from: atStart,
		},
		{
			Name: "loss-1", What: "1 % of packets are lost",
			fault: nemesis.Named("loss-1 all"), from: atStart,
		},
		{
			Name: "loss-10", What: "10 % of packets are lost",
			fault: nemesis.Named("loss-10 all"), from: atStart,
		},
		{
			Name: "lossy-member", What: "a follower loses 10 % of packets",
			fault: nemesis.Named("loss-10 follower"),
		},
		{
			Name: "reordering", What: "10 % of packets are reordered, 1 % duplicated",
			fault: nemesis.Named("reordering all"), from: atStart,
		},
		{
			Name: "rate-1", What: "1 Mbit/s, values of 1 kB",
			Value: 1e3,
			fault: nemesis.Named("rate-1 all"), from: atStart,
		},
		{
			Name: "rate-5", What: "5 Mbit/s, values of 10 kB",
			Value: 10e3,
			fault: nemesis.Named("rate-5 all"), from: atStart,
		},
		{
			Name: "rate-10", What: "10 Mbit/s, values of 10 kB",
			Value: 10e3,
			fault: nemesis.Named("rate-10 all"), from: atStart,
		},
		{
			Name: "large-values", What: "10 Mbit/s, values of 1 MB through followers",
			Clients: 1, Value: 1e6, Through: throughFollowers,
			fault: nemesis.Named("rate-10 all"), from: atStart,
		},
		{
			Name: "far-large-values", What: "50 ms one-way delay, values of 500 kB through followers",
			Clients: 1, Value: 5e5, Through: throughFollowers,
			fault: nemesis.Named("delay-50ms all"), from: atStart,
		},
		{
			Name: "far-bulk", What: "200 ms one-way delay, 12 values of 1 MB at a time through the leader",
			Clients: 12, Value: 1e6, Through: throughLeader,
			fault: nemesis.Named("delay-200ms all"), from: atStart,
		},
		{
			Name: "slow-return", What: "a follower that missed 10 MB catches up at 5 Mbit/s",
			Clients: 1, Through: throughLeader, Missed: 10e6, Longer: 2,
			fault: nemesis.Named("rate-5 all"),
		},
	}

	for _, mtu := range []int{576, 1000, 1200} {
		fault := nemesis.Named(fmt.Sprintf("mtu-%d all", mtu))
		all = append(all, LinkScenario{
			Name: fmt.Sprintf("mtu-%d", mtu), What: fmt.Sprintf("the interfaces' MTU is %d", mtu),
			Value: severalPackets, fault: fault, from: atStart,
		}, LinkScenario{
			Name: fmt.Sprintf("mtu-%d-later", mtu), What: fmt.Sprintf("the interfaces' MTU becomes %d", mtu),
			Value: severalPackets, fault: fault, from: later,
		})
	}

	return append(all,
		LinkScenario{
			Name: "mtu-on-the-way", What: "a router's MTU drops to 1200, with ICMP errors",
			Value: severalPackets,
			fault: nemesis.Named("mtu-1200 router"), from: later,
		},
		LinkScenario{
			Name: "tunnel", What: "UDP datagrams above 1250 bytes start being dropped",
			Value: severalPackets,
			fault: nemesis.Named("tunnel all"), from: later,
		},
		LinkScenario{
			Name: "udp-cut", What: "all UDP datagrams start being dropped",
			fault: nemesis.Named("udp-cut all"), from: later,
		},
		LinkScenario{
			Name: "udp-policed", What: "UDP becomes limited to 200 datagrams per second",
			fault: nemesis.Named("udp-policed all"), from: later,
		},
		LinkScenario{
			Name: "stall-300ms", What: "all links stall for 0.3 s every 3 s",
			fault: nemesis.Named("stall-300ms all"), from: atStart,
		},
		LinkScenario{
			Name: "stall-1s", What: "all links stall for 1 s every 5 s",
			fault: nemesis.Named("stall-1s all"), from: atStart,
		},
		LinkScenario{
			Name: "link-stall-300ms", What: "one leader-follower link stalls for 0.3 s every 3 s",
			fault: nemesis.Named("stall-300ms link"),
		},
		LinkScenario{
			Name: "link-stall-1s", What: "one leader-follower link stalls for 1 s every 5 s",
			fault: nemesis.Named("stall-1s link"),
		},
	)
}

// stalls reports whether the scenario periodically stalls a link.
func (sc LinkScenario) stalls() bool {
	return sc.fault.Shape.StallFor > 0
}

func (sc LinkScenario) cuts() bool {
	return sc.fault.Shape.UDPCut
}
