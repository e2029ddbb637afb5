package transport

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/transport/bootstrap"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/session"
)

// sessions tracks the udp, shm and verbs sessions with one peer.
type sessions struct {
	mu      sync.Mutex // guards the next three fields, and keeps an older session from replacing a newer one
	agreed  bootstrap.Agreed
	errs    map[string]error // by fabric, the reason why there is no session
	pending []*fabricPort    // ports whose error is temporary and will be retried

	retryAt timing.Instant
	wanted  atomic.Bool  // a call of connectSessions is scheduled
	summary atomic.Value // a string that describes errs; set by summarize
}

// wantSessions schedules connectSessions on another goroutine, because it may block on DNS and the
// caller has control streams to serve.
func (p *peer) wantSessions() {
	if p.sessions.wanted.CompareAndSwap(false, true) {
		p.control.Go(p.connectSessions)
	}
}

// connectSessions gives udp, shm and verbs their session keys once both control streams are
// established.
func (p *peer) connectSessions() {
	s := &p.sessions
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted.Store(false)
	agreed := p.control.Agreed()
	if agreed == (bootstrap.Agreed{}) {
		return
	}
	if agreed != s.agreed {
		s.agreed = agreed
		s.pending = nil
		s.errs = map[string]error{}
		for _, r := range p.ports.list {
			if r.session != nil {
				s.pending = append(s.pending, r)
			}
		}
	}
	s.pending = slices.DeleteFunc(s.pending, func(r *fabricPort) bool {
		err := p.connectSession(r, agreed)
		if err != nil && errorText(s.errs[r.name]) != err.Error() {
			p.reportNoSession(r, err)
		}
		s.errs[r.name] = err
		_, temporary := errors.AsType[session.TemporaryError](err)
		return !temporary
	})
	if len(s.pending) > 0 {
		s.retryAt.Set(time.Now().Add(p.env.cfg.RetryInterval))
	}
	s.summarize(p.ports.list)
}

// summarize stores a description of the current errors. The caller must hold mu. The description is
// stored atomically so that readers need not wait for mu, which is held during DNS lookups.
func (s *sessions) summarize(ports []*fabricPort) {
	var faults []error
	for _, r := range ports {
		if err := s.errs[r.name]; err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", r.name, err))
		}
	}
	s.summary.Store(errorText(errors.Join(faults...)))
}

func (s *sessions) reason() string {
	text, _ := s.summary.Load().(string)
	return text
}

// retrySessions retries the sessions that failed with a temporary error, if the retry is due.
func (p *peer) retrySessions() {
	if p.sessions.retryAt.Due(time.Now()) {
		p.wantSessions()
	}
}

func (p *peer) connectSession(r *fabricPort, agreed bootstrap.Agreed) error {
	s, err := agreed.Session(r.name)
	if err != nil {
		return err
	}
	return r.session.Connect(p.ctx, p.member, s)
}

// reportNoSession logs and counts the reason why udp, shm or verbs is not used with the peer.
func (p *peer) reportNoSession(r *fabricPort, why error) {
	log := p.env.lg.Warn
	if errors.Is(why, session.ErrOtherHost) {
		log = p.env.lg.Debug
	} else {
		p.metrics.Fallback(metrics.FallbackNoSession)
	}
	log("fabric cannot be used with this peer", zap.String("remote-peer-id", p.id.String()),
		zap.String("fabric", r.name), zap.Error(why))
}

// linkSetupFailed records why a port has no link to the peer. It also reports a new error if that
// needs an operator's attention.
func (p *peer) linkSetupFailed(r *fabricPort, why error) {
	p.mu.Lock()
	changed := errorText(p.downReason[r.index]) != why.Error()
	p.downReason[r.index] = why
	p.mu.Unlock()
	if changed && errors.Is(why, shm.ErrNotReady) {
		p.reportNoSession(r, why)
	}
}
