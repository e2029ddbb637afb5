package transport

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/raftdv/status"
)

func TestElectionTextExplainsEveryReason(t *testing.T) {
	for kind := election.EventSuspected; kind <= election.EventRefused; kind++ {
		for _, reason := range election.Reasons(kind) {
			e := status.Event{Peer: 0xa, Election: &status.ElectionEvent{Kind: kind.String(), Reason: reason}}
			if got, why := e.String(), election.Explain(kind, reason); why == reason || !strings.Contains(got, why) {
				t.Errorf("%v event with reason %q reads %q, want an explanation of the reason", kind, reason, got)
			}
		}
	}
}
