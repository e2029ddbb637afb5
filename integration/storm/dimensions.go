package storm

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/sim"
)

// A dimension is a parameter that an experiment can vary, such as the cluster size. Each value has
// one canonical spelling, which is used in comparisons and result files.
type dimension struct {
	name         string
	defaultValue string // used if the specification omits the dimension
	about        string
	// Exactly one of the following fields is set.
	names      func() []string // allowed names
	intRange   *[2]int         // inclusive integer range
	floatRange *[2]float64     // inclusive floating-point range
	duration   *[2]time.Duration
	isBool     bool
}

// MaxMembers is the maximum cluster size.
const MaxMembers = 101

// dimensions lists all experiment parameters, in the order of the columns of the results file.
var dimensions = []dimension{
	{name: "transport", defaultValue: "dv", about: "transport or ablation that carries raft's messages", names: TransportNames},
	{name: "members", defaultValue: "3", about: "voters", intRange: &[2]int{1, MaxMembers}},
	{name: "link", defaultValue: "ethernet", about: "model of the network (docs/research/link-models.md)", names: linkNames},
	{name: "fault", defaultValue: "crash-leader", about: "fault to inject", names: FaultNames},
	{name: "crashes", defaultValue: "1", about: "number of members that crash in turn, starting with the leader, for faults that crash several; a majority always survives", intRange: &[2]int{0, MaxMembers / 2}},
	{name: "loss", defaultValue: "0", about: "packet loss probability", floatRange: &[2]float64{0, 0.5}},
	{name: "skew", defaultValue: "0", about: "number of entries by which a minority of followers lags when the fault is injected", intRange: &[2]int{0, 1000}},
	{name: "heartbeat", defaultValue: "100ms", about: "raft's heartbeat interval, which is one tick", duration: &[2]time.Duration{time.Millisecond, time.Second}},
	{name: "election", defaultValue: "1s", about: "raft's election timeout, a multiple of the heartbeat interval. The arbiter keeps its short threshold, as with `--dv-suspect-after=50ms`", duration: &[2]time.Duration{5 * time.Millisecond, 10 * time.Second}},
	{name: "prevote", defaultValue: "true", about: "raft's PreVote", isBool: true},
	{name: "checkquorum", defaultValue: "true", about: "raft's CheckQuorum", isBool: true},
}

func linkNames() (names []string) {
	for _, m := range sim.Models() {
		names = append(names, m.Name)
	}
	return names
}

func dimensionNames() (names []string) {
	for i := range dimensions {
		names = append(names, dimensions[i].name)
	}
	return names
}

func dimensionIndex(name string) int {
	return slices.IndexFunc(dimensions, func(d dimension) bool { return d.name == name })
}

// allowed describes the valid values of d.
func (d *dimension) allowed() string {
	switch {
	case d.names != nil:
		return "any of " + strings.Join(d.names(), ", ")
	case d.intRange != nil:
		return fmt.Sprintf("an integer from %d to %d", d.intRange[0], d.intRange[1])
	case d.floatRange != nil:
		return fmt.Sprintf("a number from %g to %g", d.floatRange[0], d.floatRange[1])
	case d.duration != nil:
		return fmt.Sprintf("a duration from %v to %v, like 150ms", d.duration[0], d.duration[1])
	default:
		return "true or false"
	}
}

// parse returns the canonical spelling of a value.
func (d *dimension) parse(text string) (string, error) {
	wrong := fmt.Errorf("invalid %s %q: use %s", d.name, text, d.allowed())
	switch {
	case d.names != nil:
		if !slices.Contains(d.names(), text) {
			return "", wrong
		}
		return text, nil
	case d.intRange != nil:
		n, err := strconv.Atoi(text)
		if err != nil || n < d.intRange[0] || n > d.intRange[1] {
			return "", wrong
		}
		return strconv.Itoa(n), nil
	case d.floatRange != nil:
		x, err := strconv.ParseFloat(text, 64)
		if err != nil || math.IsNaN(x) || x < d.floatRange[0] || x > d.floatRange[1] {
			return "", wrong
		}
		return strconv.FormatFloat(x, 'g', -1, 64), nil
	case d.duration != nil:
		t, err := time.ParseDuration(text)
		if err != nil || t < d.duration[0] || t > d.duration[1] {
			return "", wrong
		}
		return t.String(), nil
	default:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return "", wrong
		}
		return strconv.FormatBool(b), nil
	}
}
