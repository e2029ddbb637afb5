package compat

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport"
)

// With RequireFabric, rafthttp is used only while the peer does not know this member. Afterwards
// its streams must no longer be dialed, because the peer would answer each dial with 404 and log a
// warning.
func TestRafthttpFallbackStopsOncePeerLearnsOfThisMember(t *testing.T) {
	for name, meet := range map[string]func(t *testing.T, a, b *node){
		"b learns of a": func(t *testing.T, a, b *node) {
			a.tr.AddPeer(b.id, []string{b.url})
			poll.Until(t, "a sees that b does not know it", func() bool {
				return a.link(b.id).unknownToPeer.Load()
			})
			b.tr.AddPeer(a.id, []string{a.url}) // as when b applies the configuration change
		},
		"b removes a and adds it again": func(t *testing.T, a, b *node) {
			a.tr.AddPeer(b.id, []string{b.url})
			b.tr.AddPeer(a.id, []string{a.url})
			awaitFabric(t, a, b)
			b.dv.RemovePeer(a.id)
			time.Sleep(5 * time.Millisecond)
			b.tr.AddPeer(a.id, []string{a.url})
		},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			var dials streamRequests
			o := nodeOptions{config: transport.Config{RequireFabric: true}, wrap: dials.wrap}
			nodes := startUnconnected(t, o, o)
			meet(t, nodes[0], nodes[1])
			time.Sleep(settleTime + 500*time.Millisecond)
			awaitFabric(t, nodes[0], nodes[1])
			before := dials.Load()
			time.Sleep(2 * time.Second)
			if n := dials.Load() - before; n > 0 {
				t.Errorf("rafthttp streams were dialed %d times in 2s although both members use %s", n, mesh.FabricStream)
			}
		})
	}
}

// With RequireFabric, a peer that does not know this member may restart as stock etcd or with an
// incompatible release. The temporary use of rafthttp must end then.
func TestRequireFabricStopsRafthttpToIncompatiblePeer(t *testing.T) {
	for name, answer := range map[string]http.HandlerFunc{
		"stock": http.NotFound,
		"incompatible": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Dv-Wire", "98-99")
			// Package bootstrap sends this response for an incompatible version.
			http.Error(w, "no wire version in common", http.StatusPreconditionFailed)
		},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			var foreign atomic.Bool
			o := nodeOptions{config: transport.Config{RequireFabric: true}, wrap: func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if foreign.Load() && r.URL.Path == network.Path {
						answer(w, r)
						return
					}
					h.ServeHTTP(w, r)
				})
			}}
			nodes := startUnconnected(t, o, o)
			a, b := nodes[0], nodes[1]
			a.tr.AddPeer(b.id, []string{b.url})
			poll.Until(t, "a sees that b does not know it", func() bool {
				return a.link(b.id).unknownToPeer.Load()
			})
			foreign.Store(true)
			poll.Until(t, "a stops using rafthttp", func() bool {
				return !a.link(b.id).unknownToPeer.Load()
			})
		})
	}
}

func TestClockDriftIsLoggedWithoutRafthttp(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{})
		time.Sleep(2 * settleTime)

		expectWarnings := func(lead time.Duration, want int) {
			t.Helper()
			nodes[0].link(2).checkClock(lead)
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

// This test runs in real time, because virtual time does not advance while a goroutine waits for a mutex.
func TestCheckDoesNotWaitForRafthttp(t *testing.T) {
	a := startNodes(t, nodeOptions{}, nodeOptions{stock: true})[0]
	p := a.link(2)
	p.run.mu.Lock()
	defer p.run.mu.Unlock()

	var returned atomic.Bool
	go func() {
		p.Check(func() {})
		returned.Store(true)
	}()
	poll.Until(t, "the check has returned", returned.Load)
}

// rafthttp considers a partitioned peer active for seconds. If that peer were taken for one that only rafthttp
// reaches, the remaining members would disable fast elections.
func TestActivePeerRespondsOnlyWhileItsMessagesArrive(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{stock: true})
		l := nodes[0].link(2)
		poll.Until(t, "rafthttp is connected", func() bool { return !l.ActiveSince().IsZero() })
		if l.Responds() {
			t.Error("the peer responds before it has sent a message")
		}

		expectPromptDelivery(t, nodes[1], nodes[0])
		if !l.Responds() {
			t.Error("the peer does not respond after its message")
		}

		time.Sleep(l.fb.cfg.Network.RetryInterval)
		if l.ActiveSince().IsZero() {
			t.Fatal("rafthttp has lost the peer")
		}
		if l.Responds() {
			t.Error("the peer still responds after a silence")
		}
	})
}

func TestRafthttpKeepsItsStreamsUntilThePeerRespondsAtItsNewURL(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		a := nodes[0]
		b := nodes[1]
		a.link(b.id).demand(maxSettleTime)
		b.link(a.id).demand(maxSettleTime)
		poll.Until(t, "rafthttp is connected", func() bool { return !a.link(b.id).ActiveSince().IsZero() })
		time.Sleep(time.Second)
		since := a.link(b.id).ActiveSince()

		const newAddress = "127.0.0.2:2380"
		a.tr.UpdatePeer(b.id, []string{"http://" + newAddress})
		time.Sleep(settleTime)
		if got := a.link(b.id).ActiveSince(); !got.Equal(since) {
			t.Errorf("before the peer responds, rafthttp is active since %v, want %v", got, since)
		}

		var streams streamRequests
		srv := &http.Server{Handler: streams.wrap(b.tr.Handler())}
		defer srv.Close()
		go srv.Serve(peertest.Listen(t, newAddress))
		poll.Until(t, "both streams use the new URL", func() bool { return streams.Load() >= 2 })

		time.Sleep(time.Second)
		b.dv.fb.Send([]*raftpb.Message{b.link(a.id).Prepare(proposalMsg(b.id, a.id, "moved"))})
		poll.Until(t, "a message arrives on the new stream", func() bool { return a.raft.count("moved") == 1 })
	})
}

// streamRequests counts the requests for rafthttp's streams.
type streamRequests struct{ atomic.Int64 }

func (c *streamRequests) wrap(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix) {
			c.Add(1)
		}
		h.ServeHTTP(w, r)
	})
}
