package byzantine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// An Outcome records the verdicts of the honest members during an attack. Times are relative to the
// start of the attack.
type Outcome struct {
	// Honest is the number of honest members.
	Honest int `json:"honest"`
	// Found lists, for each verdict on the Byzantine member, the times at which honest members
	// reached it.
	Found map[audit.Verdict][]time.Duration `json:"found,omitempty"`
	// Framed counts the reports that claim to have proof against an honest member, and Blamed lists the
	// other verdicts that name only honest members.
	Framed int             `json:"framed,omitempty"`
	Blamed []audit.Verdict `json:"blamed,omitempty"`
	// Evidence belongs to the latest finding that has exposed the Byzantine member.
	Evidence *audit.Evidence `json:"-"`
}

// Add records the finding of an honest member in an attack by attacker.
func (o *Outcome) Add(f *audit.Finding, attacker fabric.MemberID, at time.Duration) {
	if o.Found == nil {
		o.Found = map[audit.Verdict][]time.Duration{}
	}

	switch {
	case f.Member == attacker, f.Member == Stranger, slices.Contains(f.Involved, attacker):
		o.Found[f.Verdict] = append(o.Found[f.Verdict], at)
		if f.Verdict == audit.Exposed {
			o.Evidence = f.Evidence
		}
	case f.Verdict == audit.Exposed, f.Verdict == audit.ExposedCertificate:
		o.Framed++
	case f.Verdict == audit.Unelected, f.Verdict == audit.TwoLeaders, f.Verdict == audit.Fork:
		// A voter that votes twice, or does not sign its vote, causes these about the candidates.
	case f.Verdict == Diverged:
		// The victim of a fork does differ from the majority.
	default:
		o.Blamed = append(o.Blamed, f.Verdict)
	}
}

// Is reports whether the outcome matches the expected verdict; see Attack.Want.
func (o *Outcome) Is(want audit.Verdict) bool {
	switch exposed := len(o.Found[audit.Exposed]); {
	case o.Framed > 0 || len(o.Blamed) > 0:
		return false
	case want == "":
		return len(o.Found) == 0
	case want == audit.Exposed:
		return exposed > 0 && exposed == o.Honest
	default:
		return exposed == 0 && len(o.Found[want]) > 0
	}
}

// String describes the outcome. It includes the time until the last honest member had proof against
// the attacker, or else until the first one noticed it.
func (o *Outcome) String() string {
	switch at := o.Found[audit.Exposed]; {
	case o.Framed > 0:
		return "AN HONEST MEMBER WAS EXPOSED"
	case len(o.Blamed) > 0:
		return fmt.Sprintf("AN HONEST MEMBER WAS BLAMED: %v", o.Blamed)
	case len(o.Found) == 0:
		return "no finding"
	case len(at) > 0 && len(at) == o.Honest:
		return fmt.Sprintf("exposed to all, %d ms", slices.Max(at).Milliseconds())
	case len(at) > 0:
		return fmt.Sprintf("exposed to %d of %d", len(at), o.Honest)
	}

	var all []string
	for _, v := range slices.Sorted(maps.Keys(o.Found)) {
		all = append(all, fmt.Sprintf("%s, %d ms", v, slices.Min(o.Found[v]).Milliseconds()))
	}
	if len(o.Found[audit.ExposedCertificate]) > 0 {
		return "proven: " + strings.Join(all, "; ")
	}
	return "noticed: " + strings.Join(all, "; ")
}
