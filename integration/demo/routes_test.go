package demo

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/raftdv/status"
)

// withAppends returns the state of a cluster that has sent the given numbers of frames in the append lane.
func withAppends(verbs, stream uint64) []status.Member {
	link := func(name string, sent uint64) status.Link {
		lanes := make([]status.Lane, fabric.Lanes)
		lanes[fabric.LaneAppend].Sent = sent
		return status.Link{Fabric: name, Lanes: lanes}
	}

	peer := status.Peer{Links: []status.Link{link("verbs", verbs), link("stream", stream)}}
	return []status.Member{{Peers: []status.Peer{peer}}}
}

func TestAllNewAppendsMustUseTheChosenFabric(t *testing.T) {
	before := withAppends(10, 5)
	if frames, err := checkAppends(before, withAppends(17, 5), "verbs"); frames != 7 || err != nil {
		t.Errorf("checkAppends() = %d, %v, want 7, nil", frames, err)
	}

	for name, after := range map[string][]status.Member{
		"no frames":               withAppends(10, 5),
		"one frame on the stream": withAppends(17, 6),
	} {
		if _, err := checkAppends(before, after, "verbs"); !errors.Is(err, cluster.ErrFabricUnused) {
			t.Errorf("%s: checkAppends() = %v, want ErrFabricUnused", name, err)
		}
	}
}
