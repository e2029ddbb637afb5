package clusterbench

import (
	"cmp"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// A Scenario is a fault and the client load to run under it.
type Scenario struct {
	Name string
	// Preset names the fault. The default is Name.
	Preset string
	// Members is the size of the cluster. The default is that of the preset.
	Members int
	// Clients is the number of clients per member, and Value is the size in bytes of the values that
	// they write. The defaults are those of the benchmark.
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

// Values of Scenario.Through.
const (
	throughFollowers = "followers"
	throughLeader    = "leader"
)

const (
	atStart = -1
	// later is the point at which an initially healthy network degrades, as a fraction of the
	// measurement's duration.
	later = 0.25

	severalPackets = 4000 // a value size that needs more than one packet
)

// usualRTT is the round-trip time of links that have no delay of their own. It is long enough that throughput is
// limited by the links, and not by the CPUs that all members share.
const usualRTT = 10 * time.Millisecond

// partitionScenarios and linkScenarios are in the order in which they are reported.
var partitionScenarios = []Scenario{
	{Name: "whole", Members: 3},
	{Name: "leader-follower", Members: 3},
	{Name: "followers", Members: 3},
	{Name: "to-follower", Members: 3},
	{Name: "from-follower", Members: 3},
	{Name: "flapping", Members: 3},
	{Name: "chain-of-four", Members: 4},
	{Name: "whole-of-five", Members: 5},
	{Name: "quorum-loss", Members: 5},
	{Name: "lagging-hub", Members: 5},
	{Name: "rotating-hub-2s", Members: 5},
	{Name: "bridge", Members: 5},
	{Name: "leader-alone", Members: 5},
	{Name: "minority", Members: 5},
}

var linkScenarios = []Scenario{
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

func (sc Scenario) preset() presets.Preset { return presets.Named(cmp.Or(sc.Preset, sc.Name)) }

func (sc Scenario) size() int { return cmp.Or(sc.Members, sc.preset().Members) }

func (sc Scenario) steps() timeline.Timeline { return sc.preset().Timeline(sc.size()) }

// What describes the fault and the load.
func (sc Scenario) What() string {
	what := sc.preset().Claim
	if sc.from == later {
		what += " That begins later."
	}
	if sc.Value > 0 {
		what += fmt.Sprintf(" Values have %d kB.", sc.Value/1000)
	}
	if sc.Through != "" {
		what += " Clients use the " + sc.Through + "."
	}
	if sc.Missed > 0 {
		what += fmt.Sprintf(" A follower has missed %d MB.", sc.Missed/1e6)
	}
	return what
}

// stalls reports whether the scenario periodically stalls a link.
func (sc Scenario) stalls() bool { return sc.steps().Has(timeline.Hold) }

func (sc Scenario) cuts() bool { return sc.steps().Has(timeline.CutUDP) }
