package transport

import (
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// This test runs in real time, because a round trip takes no virtual time.
func TestRoundTripsOfAFabricFeedEtcdsHistogram(t *testing.T) {
	const roundTripSeries = `etcd_network_peer_round_trip_time_seconds_count{To="2"}`
	nodes := startNodes(t, nodeOptions{}, nodeOptions{})

	now := time.Now()
	poll.Until(t, "a sample adds to the histogram", func() bool {
		before := peertest.Metric(t, roundTripSeries)
		now = now.Add(time.Hour)
		nodes[0].dv.metrics.Sample(now)
		return peertest.Metric(t, roundTripSeries) > before
	})
}

func TestCheckThatOverlapsTheLossOfAPeerDoesNotReviveIt(t *testing.T) {
	const (
		disconnectedSeries = `etcd_network_disconnected_peers_total{Local="1",Remote="2"}`
		inactiveWarning    = "peer became inactive (message send to peer failed)"
	)

	peertest.Virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{})
		time.Sleep(2 * settleTime)
		warnings.TakeAll()
		before := peertest.Metric(t, disconnectedSeries)

		nodes[1].srv.Close()
		nodes[1].stop()
		time.Sleep(time.Second)

		// This is the last step of a periodic check that began while the peer was running.
		nodes[0].dv.peer(2).activate()
		if n := nodes[0].tr.ActivePeers(); n != 0 {
			t.Errorf("ActivePeers() = %d, want 0", n)
		}

		time.Sleep(time.Second)
		if n := peertest.Metric(t, disconnectedSeries) - before; n != 1 {
			t.Errorf("%d disconnections were counted, want 1", n)
		}
		if n := warnings.FilterMessage(inactiveWarning).Len(); n != 1 {
			t.Errorf("%q was logged %d times, want once", inactiveWarning, n)
		}
	})
}

// rafthttp's streams survive such a cut, and could not be opened afterwards.
func TestControlStreamsOutlastTheAckTimeoutIfNoNewOnesArePossible(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 2, nil)
		a := w.nodes[0]
		b := w.nodes[1]
		time.Sleep(2 * settleTime)
		a.listener.Close()
		b.listener.Close()

		w.cut(a, b, true)
		a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 7, "unacknowledged")})
		time.Sleep(4 * time.Second)
		w.cut(a, b, false)

		reaches(t, a, b)
		reaches(t, b, a)
	})
}
