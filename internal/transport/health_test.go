package transport

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/network"
)

// A packetCountingPort has only the statistics of one link.
type packetCountingPort struct {
	fabric.Port
	stats fabric.LinkStats
}

func (p packetCountingPort) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	return append(dst, p.stats)
}

func TestPacketsThroughARelayDoNotHideLoss(t *testing.T) {
	counted := func(name string, resolved, lost uint64) *network.Fabric {
		stats := fabric.LinkStats{Peer: 2, PacketsResolved: resolved, PacketsLost: lost}
		return &network.Fabric{Name: name, Port: packetCountingPort{stats: stats}}
	}

	got := countPackets([]*network.Fabric{
		counted(mesh.FabricUDP, 100, 60),
		counted(mesh.FabricStream, 10, 6),
		counted(mesh.FabricRelay, 1000, 0),
	})
	if want := []health.Link{{Peer: 2, Resolved: 110, Lost: 66}}; !slices.Equal(got, want) {
		t.Errorf("the links are %+v, want %+v", got, want)
	}
}

// netstatus.SetNow can correct a time for a step of the wall clock only if that time has a monotonic reading.
func TestStartOfImpairmentKeepsMonotonicReading(t *testing.T) {
	member := health.Member{ID: 2, Measured: true}
	member.Symptoms = health.DiskHung

	var reporter healthReporter
	since := reporter.describeMember(&member).Since

	// Round(0) removes the monotonic reading, which Equal would ignore.
	if since == since.Round(0) {
		t.Errorf("the impairment began at %v, without a monotonic reading", since)
	}
}
