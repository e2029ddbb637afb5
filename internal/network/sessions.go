package network

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/session"
)

// sessions tracks the udp, shm and verbs sessions with one peer.
type sessions struct {
	// mu guards the next two fields, and keeps an older session from replacing a newer one. It is
	// held during DNS lookups.
	mu     sync.Mutex
	agreed bootstrap.Agreed
	errs   []error // for each fabric, why there is no session with the keys of agreed

	retryAt timing.Instant
	wanted  atomic.Bool  // a call of connectSessions is scheduled
	summary atomic.Value // a string that describes errs, for readers that must not wait for mu
}

func (s *sessions) reason() string {
	text, _ := s.summary.Load().(string)
	return text
}

// wantSessions schedules connectSessions on another goroutine, because it may block on DNS and the
// caller has control streams to serve.
func (p *Peer) wantSessions() {
	if p.sessions.wanted.CompareAndSwap(false, true) {
		p.control.Go(p.connectSessions)
	}
}

// connectSessions gives udp, shm and verbs their session keys once both control streams are
// established. While the keys stay the same, it repeats only the attempts that failed temporarily.
func (p *Peer) connectSessions() {
	s := &p.sessions
	s.mu.Lock()
	defer s.mu.Unlock()

	s.wanted.Store(false)
	agreed := p.control.Agreed()
	if agreed == (bootstrap.Agreed{}) {
		return
	}

	newKeys := agreed != s.agreed
	if newKeys {
		s.agreed = agreed
		s.errs = make([]error, len(p.links.fabrics))
	}

	var faults []string
	for i, f := range p.links.fabrics {
		if f.session == nil {
			continue
		}

		if newKeys || isTemporary(s.errs[i]) {
			err := p.connectSession(f, agreed)
			if isNewError(s.errs[i], err) {
				p.reportNoSession(f, err)
			}
			s.errs[i] = err
		}

		if isTemporary(s.errs[i]) {
			s.retryAt.Set(time.Now().Add(p.links.cfg.RetryInterval))
		}
		if s.errs[i] != nil {
			faults = append(faults, fmt.Sprintf("%s: %v", f.Name, s.errs[i]))
		}
	}
	s.summary.Store(strings.Join(faults, "\n"))
}

func isTemporary(err error) bool {
	_, ok := errors.AsType[session.TemporaryError](err)
	return ok
}

func (p *Peer) connectSession(f *Fabric, agreed bootstrap.Agreed) error {
	s, err := agreed.Session(f.Name)
	if err != nil {
		return err
	}
	return f.session.Connect(p.Context(), p.id, s)
}

// reportNoSession reports why udp, shm or verbs is not used with the peer.
func (p *Peer) reportNoSession(f *Fabric, why error) {
	log := p.lg.Warn
	if errors.Is(why, session.ErrOtherHost) {
		log = p.lg.Debug // Nobody expects shared memory between hosts.
	} else {
		p.handler.SessionFailed()
	}
	log("fabric cannot be used with this peer", slog.String("fabric", f.Name), slog.Any("error", why))
}

// updateGates enables udp, shm and verbs for the peer only while both control streams work. udp also
// stays enabled while they are silent because of an outage that it has shared.
func (p *Peer) updateGates() {
	l := p.links
	status := p.status()
	excused := p.checkOutage(status)
	open := status.Up[l.stream.Index] && p.Dialed()
	heard := p.Connected()

	for _, f := range l.fabrics {
		if f.session != nil {
			responds := heard || (f == l.udp && excused)
			f.session.SetGate(p.id, open && responds)
		}
	}
}
