package byzantine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/audit"
)

// An Outcome is what the honest members made of an attack. Times count from its beginning.
type Outcome struct {
	// Honest is how many there are.
	Honest int `json:"honest"`
	// Found has the time at which each of them came to a verdict on the liar, if it did.
	Found map[audit.Verdict][]time.Duration `json:"found,omitempty"`
	// Framed counts how often one of them exposed an honest member.
	Framed int `json:"framed,omitempty"`
}

// Add takes an honest member's verdict, on the liar or on somebody else.
func (o *Outcome) Add(v audit.Verdict, onLiar bool, at time.Duration) {
	if o.Found == nil {
		o.Found = map[audit.Verdict][]time.Duration{}
	}
	if onLiar {
		o.Found[v] = append(o.Found[v], at)
	} else if v == audit.Exposed {
		o.Framed++
	}
}

// Is reports whether it is what Attack.Want says.
func (o *Outcome) Is(want audit.Verdict) bool {
	switch exposed := len(o.Found[audit.Exposed]); {
	case o.Framed > 0:
		return false
	case want == "":
		return len(o.Found) == 0
	case want == audit.Exposed:
		return exposed > 0 && exposed == o.Honest
	default:
		return exposed == 0 && len(o.Found[want]) > 0
	}
}

// String has the time until the last member exposed the liar, or until the first one suspected it.
func (o *Outcome) String() string {
	switch at := o.Found[audit.Exposed]; {
	case o.Framed > 0:
		return "AN HONEST MEMBER WAS EXPOSED"
	case len(o.Found) == 0:
		return "harmless"
	case len(at) > 0 && len(at) == o.Honest:
		return fmt.Sprintf("exposed to all, %d ms", slices.Max(at).Milliseconds())
	case len(at) > 0:
		return fmt.Sprintf("exposed to %d of %d", len(at), o.Honest)
	}
	var all []string
	for _, v := range slices.Sorted(maps.Keys(o.Found)) {
		all = append(all, fmt.Sprintf("%s, %d ms", v, slices.Min(o.Found[v]).Milliseconds()))
	}
	return "suspected: " + strings.Join(all, "; ")
}
