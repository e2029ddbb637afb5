package transport

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/core/election"
)

func TestElectionTextExplainsEveryReason(t *testing.T) {
	for kind, reasons := range knownReasons {
		for _, reason := range reasons {
			e := ElectionEvent{Kind: kind.String(), Reason: reason}
			if got, why := e.text("a"), election.Explain(kind, reason); why == reason || !strings.Contains(got, why) {
				t.Errorf("%v event with reason %q reads %q, want an explanation of the reason", kind, reason, got)
			}
		}
	}
}

func TestElectionTextWithoutLeader(t *testing.T) {
	for want, e := range map[string]ElectionEvent{
		"no leader is known in term 0 after 55.7 ms":                {Kind: "suspected", Reason: "nobody", Duration: 55.7},
		"election started: a majority knows of no leader in term 0": {Kind: "started"},
	} {
		if got := e.text(""); got != want {
			t.Errorf("text() = %q, want %q", got, want)
		}
	}
}
