package clusterbench

import (
	"cmp"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// A LinkScenario describes a network impairment and the client load to run under it.
type LinkScenario struct {
	Name string
	// Preset names the impairment. The default is Name.
	Preset string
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

// usualRTT is the round-trip time of links that have no delay of their own. It is long enough that throughput is
// limited by the links, and not by the CPUs that all members share.
const usualRTT = 10 * time.Millisecond

// LinkScenarios returns the default scenarios in the order in which they are reported.
func LinkScenarios() []LinkScenario {
	return []LinkScenario{
		{Name: "good", from: atStart},
		{Name: "delay-2ms", from: atStart},
		{Name: "delay-50ms", Clients: 8, from: atStart},
		{Name: "delay-200ms", Clients: 8, from: atStart},
		{Name: "jitter", from: atStart},
		{Name: "loss-1", from: atStart},
		{Name: "loss-10", from: atStart},
		{Name: "lossy-member"},
		{Name: "reordering", from: atStart},

		{Name: "rate-1", Value: 1e3, from: atStart},
		{Name: "rate-5", Value: 10e3, from: atStart},
		{Name: "rate-10", Value: 10e3, from: atStart},
		{Name: "large-values", Preset: "rate-10", Clients: 1, Value: 1e6, Through: throughFollowers, from: atStart},
		{Name: "far-large-values", Preset: "delay-50ms", Clients: 1, Value: 5e5, Through: throughFollowers, from: atStart},
		{Name: "far-bulk", Preset: "delay-200ms", Clients: 12, Value: 1e6, Through: throughLeader, from: atStart},
		{Name: "slow-return", Preset: "rate-5", Clients: 1, Through: throughLeader, Missed: 10e6, Longer: 2},

		{Name: "mtu-576", Value: severalPackets, from: atStart},
		{Name: "mtu-576-later", Preset: "mtu-576", Value: severalPackets, from: later},
		{Name: "mtu-1000", Value: severalPackets, from: atStart},
		{Name: "mtu-1000-later", Preset: "mtu-1000", Value: severalPackets, from: later},
		{Name: "mtu-1200", Value: severalPackets, from: atStart},
		{Name: "mtu-1200-later", Preset: "mtu-1200", Value: severalPackets, from: later},
		{Name: "mtu-on-the-way", Value: severalPackets, from: later},
		{Name: "tunnel", Value: severalPackets, from: later},
		{Name: "udp-cut", from: later},
		{Name: "udp-policed", from: later},

		{Name: "stall-300ms", from: atStart},
		{Name: "stall-1s", from: atStart},
		{Name: "link-stall-300ms"},
		{Name: "link-stall-1s"},
	}
}

func (c LinkConfig) scenarios() ([]LinkScenario, configErrors) {
	return selectScenarios(LinkScenarios(), c.Scenarios, func(name string, _ presets.Preset) LinkScenario {
		return LinkScenario{Name: name}
	})
}

func (sc LinkScenario) preset() presets.Preset { return presets.Named(cmp.Or(sc.Preset, sc.Name)) }

func (sc LinkScenario) steps() timeline.Timeline { return sc.preset().Timeline(sc.preset().Members) }

// What describes the impairment and the load.
func (sc LinkScenario) What() string {
	what := sc.preset().Claim
	if sc.from == later {
		what += " That begins later."
	}
	if sc.Value > 0 {
		what += fmt.Sprintf(" Values have %d kB.", sc.Value/1000)
	}
	if sc.Missed > 0 {
		what += fmt.Sprintf(" A follower has missed %d MB.", sc.Missed/1e6)
	}
	return what
}

// stalls reports whether the scenario periodically stalls a link.
func (sc LinkScenario) stalls() bool { return sc.steps().Has(timeline.Hold) }

func (sc LinkScenario) cuts() bool { return sc.steps().Has(timeline.CutUDP) }
