package bootstrap

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"time"

	"go.uber.org/zap"
)

// A member that dials before it was dialled has no token to show. It shows the
// proof later, in a request of its own, for the stream that it has by then:
// the proof covers that stream's key, so it is good for no other. It does the same
// when the peer has replaced the token.
const (
	proveHeader  = "X-Dv-Prove"
	proveTimeout = 5 * time.Second
)

// acceptProof marks the peer's stream as proven.
func (p *Peer) acceptProof(w http.ResponseWriter, theirs *hello) *refusal {
	proven, err := p.checkProof(theirs)
	if err != nil {
		return &refusal{http.StatusForbidden, err}
	}
	p.mu.Lock()
	if !proven || p.out == nil || !bytes.Equal(p.out.theirs.Key, theirs.Key) {
		p.mu.Unlock()
		return refuse(http.StatusConflict, "member %s proves a stream that it does not have any more", p.id)
	}
	p.out.proven = true
	p.vouched = max(p.vouched, theirs.Incarnation)
	p.mu.Unlock()
	p.Go(func() { p.h.Connected(false) }) // which may take its time
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// unproven returns the proof that is due for the stream that this member
// dialled, nil if there is none.
func (p *Peer) unproven() (*controlStream, *hello) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.in
	if !s.isOpen() || p.theirs.token == nil || p.theirs.incarnation != s.theirs.Incarnation {
		return nil, nil
	}
	h := *s.ours
	h.Token = nil
	if h.prove(p.theirs); bytes.Equal(h.Proof, s.shown) {
		return nil, nil
	}
	return s, &h
}

// Prove shows the peer that this member was reached under its URL, if that is due. It returns at
// once; to have it tried again after a failure, call it now and then.
func (p *Peer) Prove() {
	s, h := p.unproven()
	if s == nil || !p.proving.CompareAndSwap(false, true) {
		return
	}
	if !p.Go(func() {
		defer p.proving.Store(false)
		if err := p.showProof(h); err != nil {
			p.lg.Debug("control stream is not proven yet", zap.Error(err))
			return
		}
		p.mu.Lock()
		s.shown = h.Proof
		p.mu.Unlock()
	}) {
		p.proving.Store(false)
	}
}

func (p *Peer) showProof(h *hello) error {
	ctx, cancel := context.WithTimeout(p.ctx, proveTimeout)
	defer cancel()
	resp, _, err := p.roundTrip(ctx, p.l.dialer, p.urls.pick(), h, http.Header{proveHeader: {"1"}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return fmt.Errorf("peer %s answered %s", p.id, resp.Status)
	}
	return nil
}
