package raftdv

import (
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// Pause drops everything to and from all peers, without a word, until Resume.
func (t *Transport) Pause() {
	for _, p := range t.peers.all() {
		t.pause(p, true)
	}
	t.inner.Pause()
}

// Resume ends Pause.
func (t *Transport) Resume() {
	t.inner.Resume()
	for _, p := range t.peers.all() {
		t.pause(p, false)
	}
}

// CutPeer drops everything to and from one peer until MendPeer.
func (t *Transport) CutPeer(id types.ID) {
	if p := t.peers.get(id); p != nil {
		t.pause(p, true)
	}
	t.inner.CutPeer(id)
}

// MendPeer ends CutPeer.
func (t *Transport) MendPeer(id types.ID) {
	t.inner.MendPeer(id)
	if p := t.peers.get(id); p != nil {
		t.pause(p, false)
	}
}

// pause drops everything to and from the peer, rows as well: they would show a
// member that is cut off to be alive.
func (t *Transport) pause(p *peer, on bool) {
	p.paused.Store(on)
	t.driver.input(func(m *engine.Engine, _ ordered.Instant) { m.Pause(p.member, on) })
	p.control.Pause(on)
	for _, r := range t.ports.list {
		if w, ok := r.port.(fabric.RowWithholder); ok {
			w.WithholdRow(p.member, on)
		}
	}
}
