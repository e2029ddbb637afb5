package storm

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/integration/storm/presets"
	"github.com/raftdv/dv/internal/network/reach"
)

// A dimension is a parameter that an experiment can vary, such as the cluster size. Each value has
// one canonical spelling, which is used in comparisons and result files.
type dimension struct {
	name         string
	defaultValue string // used if the specification omits the dimension
	about        string
	// At most one of the following fields is set. A dimension without any is a variable, which a
	// scenario declares itself.
	names      func() []string // allowed names
	intRange   *[2]int         // inclusive integer range
	floatRange *[2]float64     // inclusive floating-point range
	duration   *[2]time.Duration
	isBool     bool

	// labels holds the spelling in the scenario of each value of a variable that has lost its spaces.
	labels map[string]string
}

// labelOf returns the text that stands for a value of the named dimension in reports.
func labelOf(all []dimension, name, value string) string {
	if i := indexOf(all, name); i >= 0 {
		return cmp.Or(all[i].labels[value], value)
	}
	return value
}

// MaxMembers is the maximum cluster size.
const MaxMembers = 101

// automatic is the default value of a dimension that follows from others unless it is set.
const automatic = "auto"

// dimensions lists the built-in dimensions, in the order of the columns of the results file.
var dimensions = []dimension{
	{
		name:         "transport",
		defaultValue: "dv",
		about:        "transport or ablation that carries raft's messages",
		names:        TransportNames,
	},
	{
		name:         "members",
		defaultValue: "3",
		about:        "voters",
		intRange:     &[2]int{1, MaxMembers},
	},
	{
		name:         "link",
		defaultValue: "ethernet",
		about:        "model of the network (docs/research/link-models.md)",
		names:        linkNames,
	},
	{
		name:         "rtt",
		defaultValue: automatic,
		about:        "round-trip time between two members of one site; auto is that of the link model",
		duration:     &[2]time.Duration{minRTT, maxRTT},
	},
	{
		name:         "loss",
		defaultValue: "0",
		about:        "probability that a packet is lost, in each direction of each link",
		floatRange:   &[2]float64{0, 0.9},
	},
	{
		name:         "fault",
		defaultValue: "none",
		about:        "preset whose steps are added to the timeline",
		names:        presets.Names,
	},
	{
		name:         "skew",
		defaultValue: "0",
		about:        "number of entries by which a minority of followers lags when the timeline starts",
		intRange:     &[2]int{0, 1000},
	},
	{
		name:         "heartbeat",
		defaultValue: "100ms",
		about:        "raft's heartbeat interval, which is one tick",
		duration:     &[2]time.Duration{time.Millisecond, time.Second},
	},
	{
		name:         "election",
		defaultValue: "1s",
		about:        "raft's election timeout, a multiple of the heartbeat interval",
		duration:     &[2]time.Duration{5 * time.Millisecond, 10 * time.Second},
	},
	{
		name:         "suspect_after",
		defaultValue: automatic,
		about:        "the suspicion threshold, as set by `--dv-suspect-after`; stock ignores it",
		duration:     &[2]time.Duration{reach.SuspectAfter, 10 * time.Second},
	},
	{
		name:         "delivery",
		defaultValue: "direct",
		about:        "the value of `--dv-delivery`; stock ignores it",
		names:        func() []string { return []string{"direct", "ordered"} },
	},
	{
		name:         "prevote",
		defaultValue: "true",
		about:        "raft's PreVote",
		isBool:       true,
	},
	{
		name:         "checkquorum",
		defaultValue: "true",
		about:        "raft's CheckQuorum",
		isBool:       true,
	},
}

func linkNames() (names []string) {
	for _, m := range sim.Models() {
		names = append(names, m.Name)
	}
	return names
}

func namesOf(all []dimension) (names []string) {
	for i := range all {
		names = append(names, all[i].name)
	}
	return names
}

// indexOf returns the index of the named dimension, or -1.
func indexOf(all []dimension, name string) int {
	return slices.IndexFunc(all, func(d dimension) bool { return d.name == name })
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
	case d.defaultValue == automatic:
		return fmt.Sprintf("%s, or a duration from %v to %v, like 150ms", automatic, d.duration[0], d.duration[1])
	case d.duration != nil:
		return fmt.Sprintf("a duration from %v to %v, like 150ms", d.duration[0], d.duration[1])
	case d.isBool:
		return "true or false"
	default:
		return "a number, a duration, a fault, a target or a phase"
	}
}

// parse returns the canonical spelling of a value.
func (d *dimension) parse(text string) (string, error) {
	wrong := fmt.Errorf("invalid %s %q: use %s", d.name, text, d.allowed())
	switch {
	case text == automatic && d.defaultValue == automatic:
		return text, nil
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
	case d.isBool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return "", wrong
		}
		return strconv.FormatBool(b), nil
	default:
		return canonical(text), nil
	}
}

// canonical returns the canonical spelling of a variable's value.
func canonical(text string) string {
	if x, err := strconv.ParseFloat(text, 64); err == nil {
		return strconv.FormatFloat(x, 'f', -1, 64)
	}
	if d, err := time.ParseDuration(text); err == nil {
		return d.String()
	}
	return strings.Join(strings.Fields(text), "")
}

// magnitude returns the number or the duration that a value denotes, if any.
func magnitude(value string) (x float64, ok bool) {
	if d, err := time.ParseDuration(value); err == nil {
		return float64(d), true
	}
	x, err := strconv.ParseFloat(value, 64)
	return x, err == nil
}
