package transport

import (
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Pause silently drops all traffic to and from all peers until Resume is called. It is intended for
// tests.
func (t *Transport) Pause() {
	for _, p := range t.peers.all() {
		t.pause(p, true)
	}
}

// Resume undoes Pause.
func (t *Transport) Resume() {
	for _, p := range t.peers.all() {
		t.pause(p, false)
	}
}

// CutPeer silently drops all traffic to and from one peer until MendPeer is called. It is intended
// for tests.
func (t *Transport) CutPeer(id types.ID) {
	if p := t.peers.get(id); p != nil {
		t.pause(p, true)
	}
}

// MendPeer undoes CutPeer.
func (t *Transport) MendPeer(id types.ID) {
	if p := t.peers.get(id); p != nil {
		t.pause(p, false)
	}
}

// pause starts or stops dropping the traffic of one peer. Rows are dropped too, because they would
// show that the member is alive.
func (t *Transport) pause(p *peer, on bool) {
	t.peers.mu.Lock()
	p.fallback.Pause(on)
	p.links.Pause(on)
	t.peers.mu.Unlock()

	t.driver.input(func(e *engine.Engine, _ endpoint.Instant) { e.Pause(p.member, on) })
}
