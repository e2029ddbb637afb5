package compat

import (
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport"
)

const (
	activeSeries       = `etcd_network_active_peers{Local="1",Remote="2"}`
	disconnectedSeries = `etcd_network_disconnected_peers_total{Local="1",Remote="2"}`
)

// rafthttpRequests counts the requests to rafthttp's endpoints.
type rafthttpRequests struct {
	total atomic.Int64
	open  atomic.Int64
}

func (c *rafthttpRequests) wrap(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != network.Path {
			c.total.Add(1)
			c.open.Add(1)
			defer c.open.Add(-1)
		}
		h.ServeHTTP(w, r)
	})
}

// expectEnd checks that all requests end soon after settleTime, and that no others follow.
func (c *rafthttpRequests) expectEnd(t *testing.T) {
	t.Helper()
	time.Sleep(settleTime + 2*time.Second)
	before := c.total.Load()

	time.Sleep(2 * settleTime)
	if added := c.total.Load() - before; added != 0 || c.open.Load() != 0 {
		t.Errorf("rafthttp has made %d new requests and keeps %d open, want none", added, c.open.Load())
	}
}

func TestRafthttpStopsUnnoticedOnceAFabricWorks(t *testing.T) {
	for _, lag := range []time.Duration{0, 4 * time.Second} {
		peertest.RunVirtual(t, fmt.Sprintf("one member stops %v later", lag), func(t *testing.T) {
			var requests rafthttpRequests
			var blocked atomic.Bool
			blocked.Store(true)
			core, warnings := observer.New(zap.WarnLevel)
			o := nodeOptions{
				core: core,
				wrap: func(h http.Handler) http.Handler { return requests.wrap(peertest.WithoutHandshakes(&blocked)(h)) },
			}
			nodes := startNodes(t, o, o)
			a := nodes[0]
			poll.Until(t, "rafthttp has its four streams", func() bool {
				return requests.open.Load() == 4 && peertest.Metric(t, activeSeries) == 1
			})
			since := a.tr.ActiveSince(2)
			disconnections := peertest.Metric(t, disconnectedSeries)
			warnings.TakeAll()

			blocked.Store(false)
			awaitFabric(t, nodes[0], nodes[1])
			if n := peertest.Metric(t, activeSeries); n != 1 {
				t.Errorf("%s = %d with both transports, want 1", activeSeries, n)
			}

			time.Sleep(lag)
			a.link(2).demand(0)
			requests.expectEnd(t)

			if got := a.tr.ActiveSince(2); !got.Equal(since) {
				t.Errorf("ActiveSince = %v, want %v", got, since)
			}
			if n := peertest.Metric(t, activeSeries); n != 1 {
				t.Errorf("%s = %d, want 1", activeSeries, n)
			}
			if n := peertest.Metric(t, disconnectedSeries) - disconnections; n != 0 {
				t.Errorf("%d disconnections were counted, want none", n)
			}
			for _, w := range warnings.All() {
				t.Errorf("unexpected warning: %s", w.Message)
			}
		})
	}
}

func TestMemberThatRemovesAPeerOrStopsDoesNotWarnOfInactivity(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{}, nodeOptions{})
		time.Sleep(2 * settleTime)

		nodes[0].tr.RemovePeer(2)
		nodes[0].stop()
		if n := warnings.FilterMessage(inactiveWarning).Len(); n != 0 {
			t.Errorf("%q was logged %d times, want never", inactiveWarning, n)
		}
	})
}

func TestLossOfAPeerIsCountedOnce(t *testing.T) {
	for name, stock := range map[string]bool{"etcd-dv": false, "stock etcd": true} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			core, warnings := observer.New(zap.WarnLevel)
			nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{stock: stock})
			time.Sleep(2 * settleTime)

			// The members' periodic checks are due at this instant too, and the start may have caused warnings.
			synctest.Wait()
			warnings.TakeAll()
			before := peertest.Metric(t, disconnectedSeries)

			nodes[1].srv.Close()
			nodes[1].stop()
			time.Sleep(40 * time.Second) // A prober that has been healthy reports every 30 s.
			if n := peertest.Metric(t, activeSeries); n != 0 {
				t.Errorf("%s = %d, want 0", activeSeries, n)
			}
			if n := peertest.Metric(t, disconnectedSeries) - before; n != 1 {
				t.Errorf("%d disconnections were counted, want 1", n)
			}

			if n := warnings.FilterMessage(inactiveWarning).FilterField(zap.String("peer-id", "2")).Len(); n != 1 {
				t.Errorf("%q was logged %d times, want once", inactiveWarning, n)
			}
			if warnings.FilterMessage("prober detected unhealthy status").Len() == 0 {
				t.Error("the prober has not warned")
			}
			if stock && warnings.FilterMessageSnippet("lost TCP streaming connection").Len() == 0 {
				t.Error("the loss of a stream that was needed has not been logged")
			}
		})
	}
}

func TestPeerThatRestartsAsStockIsServedAtOnce(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var requests rafthttpRequests
		nodes := startNodes(t, nodeOptions{wrap: requests.wrap}, nodeOptions{})
		a := nodes[0]
		requests.expectEnd(t)

		b := restart(t, nodes[1], nodeOptions{stock: true}, a)
		synctest.Wait()
		if b.tr.ActiveSince(a.id).IsZero() {
			t.Error("the first request for a stream was not served")
		}
		expectPromptDelivery(t, b, a)

		// Only a proposal waits for the lost route, until the next dial shows that the peer is stock.
		a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 1, "append"), proposalMsg(a.id, b.id, "proposal")})
		time.Sleep(10 * time.Millisecond)
		if n := b.raft.count("append"); n != 1 {
			t.Errorf("the append has arrived %d times, want once", n)
		}
		time.Sleep(200 * time.Millisecond)
		if n := b.raft.count("proposal"); n != 1 {
			t.Errorf("the proposal has arrived %d times, want once", n)
		}

		restart(t, b, nodeOptions{}, a)
		requests.expectEnd(t)
	})
}

func TestFirstPostGetsStreamsFromAMemberThatHasAFabric(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var withoutFabric nodeOptions
		withoutFabric.config.Network.Fabrics = []string{mesh.FabricUDP}
		nodes := startNodes(t, nodeOptions{}, withoutFabric)
		a := nodes[0]
		b := nodes[1]

		time.Sleep(2 * settleTime)
		if a.link(b.id).run.running.Load() {
			t.Error("the peer's requests for streams keep rafthttp running")
		}
		if len(b.errorC) > 0 {
			t.Errorf("the peer has taken a refusal as fatal: %v", <-b.errorC)
		}

		expectPromptDelivery(t, b, a)
		if a.link(b.id).ActiveSince().IsZero() {
			t.Error("the receiver of the post has no stream")
		}
	})
}

func TestRafthttpRunsUntilItsSnapshotHasArrived(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var requests rafthttpRequests
		nodes := startNodes(t, nodeOptions{}, nodeOptions{wrap: requests.wrap})
		requests.expectEnd(t)

		const chunks = int(2 * settleTime / time.Second)
		chunk := make([]byte, 64<<10)
		database, w := io.Pipe()
		defer database.Close()
		go func() {
			defer w.Close()
			for range chunks {
				time.Sleep(time.Second)
				w.Write(chunk)
			}
		}()

		// The transport leaves a snapshot to rafthttp while the peer's other links are paused.
		links := nodes[0].link(2).peer.Links
		m := snap.NewMessage(snapMsg(1, 2, 9), database, int64(chunks*len(chunk)))
		links.Pause(true)
		nodes[0].tr.SendSnapshot(m)
		links.Pause(false)

		time.Sleep(settleTime + 2*time.Second)
		if requests.open.Load() == 0 {
			t.Error("rafthttp is not carrying the snapshot")
		}
		expectSuccess(t, m)
		requests.expectEnd(t)
	})
}

func TestMessageArrivesAfterOnlyItsReceiverHasStoppedRafthttp(t *testing.T) {
	var withoutFabric nodeOptions
	withoutFabric.config.Network.Fabrics = []string{mesh.FabricUDP}

	for name, sender := range map[string]nodeOptions{"with a fabric": {}, "without a fabric": withoutFabric} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{}, sender)
			a := nodes[0]
			b := nodes[1]
			time.Sleep(2 * settleTime)

			toA := b.link(a.id)
			toB := a.link(b.id)
			toA.demand(time.Minute)
			toB.demand(0)
			time.Sleep(settleTime)
			poll.Until(t, "the receiver has stopped rafthttp", func() bool { return !toB.run.running.Load() })
			time.Sleep(10 * time.Millisecond)

			b.dv.fb.Send([]*raftpb.Message{toA.Prepare(proposalMsg(b.id, a.id, "first"))})
			time.Sleep(time.Second)
			if n := a.raft.count("first"); n != 1 {
				t.Errorf("the proposal has arrived %d times, want once", n)
			}
		})
	}
}

func TestRafthttpRunsUntilOverlappingSnapshotsHaveEnded(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		a := startNodes(t, nodeOptions{}, nodeOptions{})[0]
		p := a.link(2)
		for range 2 {
			p.Prepare(&raftpb.Message{Type: raftpb.MsgSnap.Enum()})
		}

		for i, want := range []bool{true, false} {
			a.dv.fb.reporter().ReportSnapshot(2, raft.SnapshotFinish)
			time.Sleep(2 * settleTime)
			if got := p.run.running.Load(); got != want {
				t.Errorf("rafthttp runs after %d reports: %v, want %v", i+1, got, want)
			}
		}
	})
}

// A peer that also uses rafthttp dials its streams ten times per second. A member with
// RequireFabric must reject them without logging a warning each time.
func TestRequireFabricRejectsRafthttpStreamsWithoutLoggingWarnings(t *testing.T) {
	for name, peer := range map[string]nodeOptions{"auto": {}, "stock": {stock: true}} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			var dials streamRequests
			core, warnings := observer.New(zap.WarnLevel)
			nodes := startNodes(t, nodeOptions{config: transport.Config{RequireFabric: true}, wrap: dials.wrap, core: core}, peer)
			if !peer.stock {
				nodes[1].link(1).demand(maxSettleTime)
			}

			poll.Until(t, "the peer has dialed rafthttp streams several times", func() bool { return dials.Load() > 6 })
			if n := warnings.FilterMessage("failed to find remote peer in cluster").Len(); n > 0 {
				t.Errorf("%d warnings were logged for %d dials, want none", n, dials.Load())
			}

			if !peer.stock {
				expectPromptDelivery(t, nodes[0], nodes[1])
				expectPromptDelivery(t, nodes[1], nodes[0])
			}
		})
	}
}
