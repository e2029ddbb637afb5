package raftdv

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// TestRemovedPeerHasNoSession: what was begun for a peer before it was removed opens nothing
// after that.
func TestRemovedPeerHasNoSession(t *testing.T) {
	asked := make(chan struct{}, 1)
	late := func(ctx context.Context, _, host string) ([]netip.Addr, error) {
		select {
		case asked <- struct{}{}:
		default:
		}
		<-ctx.Done()
		time.Sleep(20 * time.Millisecond) // in which the fabrics would be told that the peer is gone
		return []netip.Addr{netip.MustParseAddr(host)}, nil
	}
	nodes := startStrangers(t, nodeOptions{lookup: late}, nodeOptions{})
	a, b := nodes[0], nodes[1]
	introduce(nodes)
	<-asked // a opens a session with b
	a.tr.RemovePeer(b.id)
	for _, r := range a.dv.ports {
		if r.session == nil {
			continue
		}
		if sessions := r.port.(fabric.StatsReporter).Stats(nil); len(sessions) > 0 {
			t.Errorf("%s has a session with a member that was removed: %+v", r.name, sessions)
		}
	}
}

// A peer whose name cannot be looked up for a while, as happens where members
// and their names are made at the same time, is reached by udp afterwards.
func TestNameIsLookedUpAgain(t *testing.T) {
	var works atomic.Bool
	var asked atomic.Int32
	lookup := func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if host != "b.example" {
			return []netip.Addr{netip.MustParseAddr(host)}, nil
		}
		if asked.Add(1); !works.Load() {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr("::1"), netip.MustParseAddr("127.0.0.1")}, nil
	}
	config := Config{RetryInterval: 10 * time.Millisecond}
	a, b := newNode(t, 1, nodeOptions{}), newNode(t, 2, nodeOptions{})
	a.start(t, nodeOptions{config: config, lookup: lookup})
	t.Cleanup(a.stop)
	_, port, err := net.SplitHostPort(b.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	config.AdvertiseUDP = net.JoinHostPort("b.example", port)
	b.start(t, nodeOptions{config: config})
	t.Cleanup(b.stop)
	a.tr.AddPeer(b.id, []string{b.url})
	b.tr.AddPeer(a.id, []string{a.url})
	onRoute(t, FabricStream, a)
	eventually(t, "a has asked again and again", func() bool { return asked.Load() > 3 })
	if why := a.dv.State().Peers[0].SessionError; !strings.Contains(why, "no such host") {
		t.Errorf("side error %q", why)
	}
	if n := a.dv.peer(b.id).counted(t, "raftdv_fallbacks_total", `,reason="no-session"`); n != 1 {
		t.Errorf("one reason was counted %d times", n)
	}
	works.Store(true)
	onRoute(t, FabricUDP, a, b)
	if why := a.dv.State().Peers[0].SessionError; why != "" {
		t.Errorf("side error %q of a peer that is reached", why)
	}
	settled := asked.Load()
	exchange(t, []*node{a, b})
	if asked.Load() != settled {
		t.Error("the name is still looked up")
	}
}

// TestStreamsDoNotWaitForNames: while the name service does not answer, a control stream that ends is dialled
// again as soon as always.
func TestStreamsDoNotWaitForNames(t *testing.T) {
	o := nodeOptions{config: Config{AdvertiseUDP: "udp.example:7"}, lookup: func(ctx context.Context, _, _ string) ([]netip.Addr, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	nodes := startNodes(t, o, o)
	a, b := nodes[0], nodes[1]
	eventually(t, "both have shown their tokens", func() bool { return proven(a, b) && proven(b, a) })
	for range 3 {
		b.conns.cut()
		cut := time.Now()
		time.Sleep(500 * time.Millisecond)
		eventually(t, "a hears b again", a.dv.peer(b.id).control.Dialled)
		if took := time.Since(cut); took > 3*time.Second {
			t.Fatalf("a heard nothing of b for %v", took)
		}
	}
}
