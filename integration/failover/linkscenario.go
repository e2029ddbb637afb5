package failover

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/netns"
)

// A LinkScenario describes a network impairment and the client load to run under it.
type LinkScenario struct {
	Name string
	// What describes the impairment.
	What string
	// Clients is the number of clients per member (default 2), and Value is the size in bytes of
	// the values that they write (default 256).
	Clients, Value int
	// Through selects the members that have clients. The default is all members.
	Through string
	// Missed is the number of bytes written while one follower is down. The follower restarts when
	// the measurement begins.
	Missed int
	// Longer multiplies the duration of the measurement. The default is 1.
	Longer int
	states []linkState
}

func (s LinkScenario) String() string { return s.Name }

// Values of LinkScenario.Through.
const (
	throughFollowers = "followers"
	throughLeader    = "leader"
)

// A linkState is a link configuration that takes effect at a given time.
type linkState struct {
	// start time as a fraction of the measurement's duration, or atStart for before the members
	// start
	from  float64
	on    func(leader int, rest []int) []netns.Link // affected links; nil means all
	shape netns.Shape                               // delay, loss and bandwidth of the links; a zero Delay means usualDelay
	mtu   int                                       // if not 0, the MTU of all members' devices
}

const (
	atStart = -1
	// later is the point at which an initially healthy network degrades, as a fraction of the
	// measurement's duration.
	later = 0.25

	// usualDelay is the default one-way delay of a link. It is long enough that throughput is
	// limited by the links, and not by the CPUs that all members share.
	usualDelay = 5 * time.Millisecond

	defaultLinkClients = 2
	defaultLinkValue   = 256
	severalPackets     = 4000 // a value size that needs more than one packet
	mbit               = 1e6
)

// onFollower returns all links of one follower.
func onFollower(_ int, rest []int) []netns.Link { return netns.Around(rest[0], len(rest)+1) }

// onPair returns the links between the leader and one follower.
func onPair(leader int, rest []int) []netns.Link { return netns.Both(leader, rest[0]) }

func fromStart(s netns.Shape) []linkState { return []linkState{{from: atStart, shape: s}} }

func fromLater(s netns.Shape) []linkState { return []linkState{{from: later, shape: s}} }

// LinkScenarios returns all link scenarios in the order in which they are reported.
func LinkScenarios() []LinkScenario {
	const ms = time.Millisecond
	stall := func(every, lasts time.Duration) netns.Shape { return netns.Shape{StallEvery: every, StallFor: lasts} }
	all := []LinkScenario{
		{Name: "good", What: "no impairment (baseline)", states: fromStart(netns.Shape{})},
		{Name: "delay-2ms", What: "2 ms one-way delay", states: fromStart(netns.Shape{Delay: 2 * ms})},
		{Name: "delay-50ms", What: "50 ms one-way delay", Clients: 8, states: fromStart(netns.Shape{Delay: 50 * ms})},
		{Name: "delay-200ms", What: "200 ms one-way delay", Clients: 8, states: fromStart(netns.Shape{Delay: 200 * ms})},
		{Name: "jitter", What: "5 to 35 ms one-way delay", states: fromStart(netns.Shape{Delay: 20 * ms, Jitter: 15 * ms})},
		{Name: "loss-1", What: "1 % of packets are lost", states: fromStart(netns.Shape{Loss: 1})},
		{Name: "loss-10", What: "10 % of packets are lost", states: fromStart(netns.Shape{Loss: 10})},
		{Name: "lossy-member", What: "a follower loses 10 % of packets", states: []linkState{{on: onFollower, shape: netns.Shape{Loss: 10}}}},
		{Name: "reordering", What: "10 % of packets are reordered, 1 % duplicated", states: fromStart(netns.Shape{Overtakes: 10, Duplicates: 1})},
		{Name: "rate-1", What: "1 Mbit/s, values of 1 kB", Value: 1e3, states: fromStart(netns.Shape{Rate: 1 * mbit})},
		{Name: "rate-5", What: "5 Mbit/s, values of 10 kB", Value: 10e3, states: fromStart(netns.Shape{Rate: 5 * mbit})},
		{Name: "rate-10", What: "10 Mbit/s, values of 10 kB", Value: 10e3, states: fromStart(netns.Shape{Rate: 10 * mbit})},
		{Name: "large-values", What: "10 Mbit/s, values of 1 MB through followers", Clients: 1, Value: 1e6, Through: throughFollowers,
			states: fromStart(netns.Shape{Rate: 10 * mbit})},
		{Name: "far-large-values", What: "50 ms one-way delay, values of 500 kB through followers", Clients: 1, Value: 5e5, Through: throughFollowers,
			states: fromStart(netns.Shape{Delay: 50 * ms})},
		{Name: "slow-return", What: "a follower that missed 10 MB catches up at 5 Mbit/s", Clients: 1, Through: throughLeader, Missed: 10e6, Longer: 2,
			states: []linkState{{shape: netns.Shape{Rate: 5 * mbit}}}},
	}
	for _, mtu := range []int{576, 1000, 1200} {
		all = append(all,
			LinkScenario{Name: fmt.Sprintf("mtu-%d", mtu), What: fmt.Sprintf("the interfaces' MTU is %d", mtu), Value: severalPackets, states: []linkState{{from: atStart, mtu: mtu}}},
			LinkScenario{Name: fmt.Sprintf("mtu-%d-later", mtu), What: fmt.Sprintf("the interfaces' MTU becomes %d", mtu), Value: severalPackets, states: []linkState{{from: later, mtu: mtu}}})
	}
	return append(all,
		LinkScenario{Name: "mtu-on-the-way", What: "a router's MTU drops to 1200, with ICMP errors", Value: severalPackets, states: fromLater(netns.Shape{MTU: 1200})},
		LinkScenario{Name: "tunnel", What: "UDP datagrams above 1250 bytes start being dropped", Value: severalPackets, states: fromLater(netns.Shape{UDPMax: 1250})},
		LinkScenario{Name: "udp-cut", What: "all UDP datagrams start being dropped", states: fromLater(netns.Shape{UDPCut: true})},
		LinkScenario{Name: "udp-policed", What: "UDP becomes limited to 200 datagrams per second", states: fromLater(netns.Shape{UDPRate: 200})},
		LinkScenario{Name: "stall-300ms", What: "all links stall for 0.3 s every 3 s", states: fromStart(stall(3*time.Second, 300*ms))},
		LinkScenario{Name: "stall-1s", What: "all links stall for 1 s every 5 s", states: fromStart(stall(5*time.Second, time.Second))},
		LinkScenario{Name: "link-stall-300ms", What: "one leader-follower link stalls for 0.3 s every 3 s", states: []linkState{{on: onPair, shape: stall(3*time.Second, 300*ms)}}},
		LinkScenario{Name: "link-stall-1s", What: "one leader-follower link stalls for 1 s every 5 s", states: []linkState{{on: onPair, shape: stall(5*time.Second, time.Second)}}},
	)
}

// stalls reports whether the scenario periodically stalls a link.
func (s *LinkScenario) stalls() bool {
	return slices.ContainsFunc(s.states, func(st linkState) bool { return st.shape.StallFor > 0 })
}

func (s *LinkScenario) cuts() bool {
	return slices.ContainsFunc(s.states, func(st linkState) bool { return st.shape.UDPCut })
}
