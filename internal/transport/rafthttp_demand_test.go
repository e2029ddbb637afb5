package transport

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/network"
)

const (
	activeSeries       = `etcd_network_active_peers{Local="1",Remote="2"}`
	disconnectedSeries = `etcd_network_disconnected_peers_total{Local="1",Remote="2"}`
	roundTripSeries    = `etcd_network_peer_round_trip_time_seconds_count{To="2"}`
)

// valueOf returns the value of a series in the process's metrics.
func valueOf(t *testing.T, series string) (n int) {
	t.Helper()
	_, rest, _ := strings.Cut(scrape(t), series)
	if _, err := fmt.Sscan(rest, &n); err != nil {
		t.Fatalf("read %s: %v", series, err)
	}
	return n
}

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

// expectPromptDelivery checks that a single message arrives without waiting for any timer.
func expectPromptDelivery(t *testing.T, from, to *node) {
	t.Helper()
	from.tr.Send([]*raftpb.Message{proposalMsg(from, to, "prompt")})
	time.Sleep(10 * time.Millisecond)
	if n := to.proposed()["prompt"]; n != 1 {
		t.Errorf("member %s has received the proposal %d times, want once", to.id, n)
	}
}

func TestRafthttpStopsUnnoticedOnceAFabricWorks(t *testing.T) {
	for _, lag := range []time.Duration{0, 4 * time.Second} {
		runVirtual(t, fmt.Sprintf("one member stops %v later", lag), func(t *testing.T) {
			var requests rafthttpRequests
			var blocked atomic.Bool
			blocked.Store(true)
			core, warnings := observer.New(zap.WarnLevel)
			o := nodeOptions{
				core: core,
				wrap: func(h http.Handler) http.Handler { return requests.wrap(withoutHandshakes(&blocked)(h)) },
			}
			nodes := startNodes(t, o, o)
			a := nodes[0]
			poll.Until(t, "rafthttp has its four streams", func() bool {
				return requests.open.Load() == 4 && valueOf(t, activeSeries) == 1
			})
			since := a.tr.ActiveSince(2)
			disconnections := valueOf(t, disconnectedSeries)
			warnings.TakeAll()

			blocked.Store(false)
			onRoute(t, mesh.FabricStream, nodes...)
			if n := valueOf(t, activeSeries); n != 1 {
				t.Errorf("%s = %d with both transports, want 1", activeSeries, n)
			}

			time.Sleep(lag)
			a.dv.peer(2).demandRafthttp(0)
			requests.expectEnd(t)

			if got := a.tr.ActiveSince(2); !got.Equal(since) {
				t.Errorf("ActiveSince = %v, want %v", got, since)
			}
			if n := valueOf(t, activeSeries); n != 1 {
				t.Errorf("%s = %d, want 1", activeSeries, n)
			}
			if n := valueOf(t, disconnectedSeries) - disconnections; n != 0 {
				t.Errorf("%d disconnections were counted, want none", n)
			}
			for _, w := range warnings.All() {
				t.Errorf("unexpected warning: %s", w.Message)
			}
		})
	}
}

// This test runs in real time, because a round trip takes no virtual time.
func TestRoundTripsOfAFabricFeedEtcdsHistogram(t *testing.T) {
	nodes := startNodes(t, nodeOptions{}, nodeOptions{})

	now := time.Now()
	poll.Until(t, "a sample adds to the histogram", func() bool {
		before := valueOf(t, roundTripSeries)
		now = now.Add(time.Hour)
		nodes[0].dv.metrics.Sample(now)
		return valueOf(t, roundTripSeries) > before
	})
}

const inactiveWarning = "peer became inactive (message send to peer failed)"

func TestMemberThatRemovesAPeerOrStopsDoesNotWarnOfInactivity(t *testing.T) {
	virtual(t, func(t *testing.T) {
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
		runVirtual(t, name, func(t *testing.T) {
			core, warnings := observer.New(zap.WarnLevel)
			nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{stock: stock})
			time.Sleep(2 * settleTime)

			// The members' periodic checks are due at this instant too, and the start may have caused warnings.
			synctest.Wait()
			warnings.TakeAll()
			before := valueOf(t, disconnectedSeries)

			nodes[1].srv.Close()
			nodes[1].stop()
			time.Sleep(40 * time.Second) // A prober that has been healthy reports every 30 s.
			if n := valueOf(t, activeSeries); n != 0 {
				t.Errorf("%s = %d, want 0", activeSeries, n)
			}
			if n := valueOf(t, disconnectedSeries) - before; n != 1 {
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

func TestCheckThatOverlapsTheLossOfAPeerDoesNotReviveIt(t *testing.T) {
	virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{})
		time.Sleep(2 * settleTime)
		warnings.TakeAll()
		before := valueOf(t, disconnectedSeries)

		nodes[1].srv.Close()
		nodes[1].stop()
		time.Sleep(time.Second)

		// This is the last step of a periodic check that began while the peer was running.
		nodes[0].dv.peer(2).activate()
		if n := nodes[0].tr.ActivePeers(); n != 0 {
			t.Errorf("ActivePeers() = %d, want 0", n)
		}

		time.Sleep(time.Second)
		if n := valueOf(t, disconnectedSeries) - before; n != 1 {
			t.Errorf("%d disconnections were counted, want 1", n)
		}
		if n := warnings.FilterMessage(inactiveWarning).Len(); n != 1 {
			t.Errorf("%q was logged %d times, want once", inactiveWarning, n)
		}
	})
}

func TestPeerThatRestartsAsStockIsServedAtOnce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var requests rafthttpRequests
		nodes := startNodes(t, nodeOptions{wrap: requests.wrap}, nodeOptions{})
		a := nodes[0]
		requests.expectEnd(t)

		b := restart(t, nodes[1], nodeOptions{stock: true}, a)
		synctest.Wait()
		if b.tr.ActiveSince(a.id).IsZero() {
			t.Error("the first request for a stream was not served")
		}
		expectPromptDelivery(t, a, b)
		expectPromptDelivery(t, b, a)

		restart(t, b, nodeOptions{}, a)
		requests.expectEnd(t)
	})
}

func TestFirstPostGetsStreamsFromAMemberThatHasAFabric(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var withoutFabric nodeOptions
		withoutFabric.config.Network.Fabrics = []string{mesh.FabricUDP}
		nodes := startNodes(t, nodeOptions{}, withoutFabric)
		a := nodes[0]
		b := nodes[1]

		time.Sleep(2 * settleTime)
		if a.dv.peer(b.id).rafthttp.run.running.Load() {
			t.Error("the peer's requests for streams keep rafthttp running")
		}
		if len(b.errorC) > 0 {
			t.Errorf("the peer has taken a refusal as fatal: %v", <-b.errorC)
		}

		expectPromptDelivery(t, b, a)
		if a.dv.inner.ActiveSince(b.id).IsZero() {
			t.Error("the receiver of the post has no stream")
		}
	})
}

func TestRafthttpRunsUntilItsSnapshotHasArrived(t *testing.T) {
	virtual(t, func(t *testing.T) {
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

		nodes[0].dv.peer(2).snapshotUnanswered.Store(true)
		wantEnd(t, sendSnap(nodes[0], 2, 9, database, chunks*len(chunk)), true)
		requests.expectEnd(t)
	})
}

// rafthttp's streams survive such a cut, and could not be opened afterwards.
func TestControlStreamsOutlastTheAckTimeoutIfNoNewOnesArePossible(t *testing.T) {
	virtual(t, func(t *testing.T) {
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

func TestClockDriftIsLoggedWithoutRafthttp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{})
		time.Sleep(2 * settleTime)

		expectWarnings := func(lead time.Duration, want int) {
			t.Helper()
			nodes[0].dv.peer(2).checkClock(lead)
			if got := warnings.FilterMessage("prober found high clock drift").Len(); got != want {
				t.Errorf("%d warnings after a lead of %v, want %d", got, lead, want)
			}
		}

		expectWarnings(time.Second, 0)
		expectWarnings(2*time.Second, 1)
		expectWarnings(3*time.Second, 1)
		time.Sleep(clockDriftInterval)
		expectWarnings(4*time.Second, 2)
	})
}

func TestMessageArrivesAfterOnlyItsReceiverHasStoppedRafthttp(t *testing.T) {
	var withoutFabric nodeOptions
	withoutFabric.config.Network.Fabrics = []string{mesh.FabricUDP}

	for name, sender := range map[string]nodeOptions{"with a fabric": {}, "without a fabric": withoutFabric} {
		runVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{}, sender)
			a := nodes[0]
			b := nodes[1]
			time.Sleep(2 * settleTime)

			toA := b.dv.peer(a.id)
			toB := a.dv.peer(b.id)
			toA.demandRafthttp(time.Minute)
			toB.demandRafthttp(0)
			time.Sleep(settleTime)
			poll.Until(t, "the receiver has stopped rafthttp", func() bool { return !toB.rafthttp.run.running.Load() })
			time.Sleep(10 * time.Millisecond)

			b.dv.inner.Send([]*raftpb.Message{toA.viaRafthttp(proposalMsg(b, a, "first"))})
			time.Sleep(time.Second)
			if n := a.proposed()["first"]; n != 1 {
				t.Errorf("the proposal has arrived %d times, want once", n)
			}
		})
	}
}

func TestRafthttpRunsUntilOverlappingSnapshotsHaveEnded(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a := startNodes(t, nodeOptions{}, nodeOptions{})[0]
		p := a.dv.peer(2)
		for range 2 {
			p.viaRafthttp(&raftpb.Message{Type: raftpb.MsgSnap.Enum()})
		}

		for i, want := range []bool{true, false} {
			a.dv.fallback.ReportSnapshot(2, raft.SnapshotFinish)
			time.Sleep(2 * settleTime)
			if got := p.rafthttp.run.running.Load(); got != want {
				t.Errorf("rafthttp runs after %d reports: %v, want %v", i+1, got, want)
			}
		}
	})
}

// This test runs in real time, because virtual time stands still while a goroutine waits for a mutex.
func TestMonitorDoesNotWaitForRafthttp(t *testing.T) {
	a := startNodes(t, nodeOptions{}, nodeOptions{stock: true})[0]
	p := a.dv.peer(2)
	p.rafthttp.run.mu.Lock()
	defer p.rafthttp.run.mu.Unlock()

	var returned atomic.Bool
	go func() {
		mo := monitor{env: p.env}
		mo.checkPeer(p)
		returned.Store(true)
	}()
	poll.Until(t, "the check has returned", returned.Load)
}
