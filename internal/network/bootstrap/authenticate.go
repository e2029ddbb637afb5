package bootstrap

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"
)

// A member that dials first has no token from its peer yet, so it authenticates its stream later,
// in a separate request. The proof covers the stream's public key and is therefore useless for any
// other stream. The member repeats the request when the peer replaces the token.
const (
	proveHeader  = "X-Dv-Prove"
	proveTimeout = 5 * time.Second
)

// acceptProof verifies an authentication request and marks the stream that the peer dialed as
// authenticated.
func (p *Peer) acceptProof(w http.ResponseWriter, theirs *hello) *refusal {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()

	s, bad := p.provenStream(theirs)
	if bad != nil {
		return bad
	}

	p.mu.Lock()
	s.authenticated = true
	p.verified = max(p.verified, theirs.Incarnation)
	p.takeToken(s.theirs) // An impostor may have delivered another one meanwhile.
	p.mu.Unlock()

	p.Go(func() { p.h.Connected(false) }) // Use a new goroutine, because the handler may block.
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// provenStream returns the current stream that the peer has dialed, if theirs authenticates it.
func (p *Peer) provenStream(theirs *hello) (*controlStream, *refusal) {
	proven, err := p.checkProof(theirs)
	if err != nil {
		return nil, &refusal{status: http.StatusForbidden, err: err}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	current := p.out != nil && bytes.Equal(p.out.theirs.Key, theirs.Key)
	if !proven || !current {
		return nil, refuseRoutinely(http.StatusConflict,
			"member %s has sent a proof for a control connection other than its current one", p.id)
	}
	return p.out, nil
}

// authentication returns the stream that this member dialed and a handshake message that
// authenticates it. It returns nil if there is no such stream, or no token for it yet.
func (p *Peer) authentication() (*controlStream, *hello) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Only a token from the process at the other end of the stream is of any use.
	s := p.in
	if !s.isOpen() || p.theirs.token == nil || p.theirs.incarnation != s.theirs.Incarnation {
		return nil, nil
	}

	h := *s.ours
	h.Token = nil
	h.addProof(p.theirs)
	return s, &h
}

// pendingProof is like authentication, but returns nil if the peer has accepted that proof already.
func (p *Peer) pendingProof() (*controlStream, *hello) {
	s, h := p.authentication()

	p.mu.Lock()
	defer p.mu.Unlock()
	if s == nil || bytes.Equal(h.Proof, s.sentProof) {
		return nil, nil
	}
	return s, h
}

// Authenticate proves to the peer that this member owns its URL, if that is still necessary. It
// does not block, and it does not retry, so the caller should call it periodically.
func (p *Peer) Authenticate() {
	s, h := p.pendingProof()
	if s == nil {
		return
	}
	if p.authenticating.Swap(true) {
		return // One request at a time is enough.
	}

	started := p.Go(func() {
		defer p.authenticating.Store(false)
		if err := p.sendProof(h); err != nil {
			p.lg.Debug("failed to authenticate control stream", slog.Any("error", err))
			return
		}

		p.mu.Lock()
		s.sentProof = h.Proof
		p.mu.Unlock()
	})
	if !started {
		p.authenticating.Store(false)
	}
}

func (p *Peer) sendProof(h *hello) error {
	ctx, cancel := context.WithTimeout(p.ctx, proveTimeout)
	defer cancel()

	resp, _, err := p.roundTrip(ctx, p.l.dialer, p.urls.pick(), h, http.Header{proveHeader: {"1"}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode == http.StatusForbidden && strings.HasSuffix(responseText(resp), invalidProof) {
		p.dropToken()
	}
	if resp.StatusCode != http.StatusNoContent {
		return fmt.Errorf("peer %s responded with %s", p.id, resp.Status)
	}
	return nil
}
