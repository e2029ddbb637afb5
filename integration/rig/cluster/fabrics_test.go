package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// preferringVerbs returns a member that has opened verbs, and has one peer.
func preferringVerbs(name string, id fabric.MemberID, peer status.Peer) choice {
	state := status.Member{
		Member:  id,
		Fabrics: []status.Fabric{{Name: "verbs"}, {Name: "udp"}},
		Peers:   []status.Peer{peer},
	}
	return choice{name: name, state: state}
}

func TestFallbackOnOneRouteIsDetected(t *testing.T) {
	m1 := preferringVerbs("m1", 1, status.Peer{Member: 2, Route: "verbs"})
	m2 := preferringVerbs("m2", 2, status.Peer{Member: 1, Route: "verbs"})
	if err := checkRoutes([]choice{m1, m2}); err != nil {
		t.Errorf("checkRoutes() = %v, want nil", err)
	}

	m2 = preferringVerbs("m2", 2, status.Peer{Member: 1, Route: "udp", SessionError: "no locked memory"})
	err := checkRoutes([]choice{m1, m2})
	const want = "m2 reaches m1 over udp instead of verbs: no locked memory"
	if !errors.Is(err, ErrFabricUnused) || !strings.Contains(err.Error(), want) {
		t.Errorf("checkRoutes() = %v, want ErrFabricUnused with %q", err, want)
	}
}
