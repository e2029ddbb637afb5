package bootstrap

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// relayLinger is how long a relayed stream stays open after the direct link recovers, or after
	// the peer last dialed through a relay.
	relayLinger = 2 * time.Second
	// relayGrace is how long a relay may be unusable before it is replaced.
	relayGrace = 200 * time.Millisecond
	// relayEvery and relayBurst limit the rate of relayed dials to one peer.
	relayEvery = 100 * time.Millisecond
	relayBurst = 4
	// memberRelayDials limits the relayed dials to all peers together, per second and in a burst. A member that
	// is cut off from all peers but one can reconnect in one burst.
	memberRelayDials = 32
	// relayCheckEvery is the interval for checking that a relay is still needed and usable.
	relayCheckEvery = 50 * time.Millisecond
)

// Link is the router's assessment of whether a peer is reachable directly or needs a relay.
type Link struct {
	// NeedsRelay is true if the peer must be reached through a relay.
	NeedsRelay bool
	// Direct is true if the direct link works in both directions. For is the time since Direct last
	// changed.
	Direct bool
	For    time.Duration
	// Relayed is true if both members use a relayed connection.
	Relayed bool
	// DatagramsUp is true while the udp session with the peer is up.
	DatagramsUp bool
}

// relay is the state of the relayed control stream from one peer.
type relay struct {
	changed chan struct{} // capacity 1

	mu            sync.Mutex     // guards the fields below
	asked         time.Time      // when the peer last dialed through a relay
	stream        *controlStream // carries the peer's frames; nil if no relay is needed
	unusableSince time.Time      // zero while the stream's relay reaches the peer
	err           error          // error of the last dial
}

// relayLoop keeps a relayed control stream to the peer open for as long as one is needed.
func (p *Peer) relayLoop() {
	limit := rate.NewLimiter(rate.Every(relayEvery), relayBurst)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()

	for {
		wait, done := p.relayStep(limit)
		timer.Reset(wait)
		select {
		case <-p.relay.changed:
		case <-timer.C:
		case <-done:
		case <-p.ctx.Done():
			return
		}
	}
}

// relayStep opens, replaces or closes the relayed stream as needed. The caller should call it again
// after wait, or as soon as done is closed.
func (p *Peer) relayStep(limit *rate.Limiter) (wait time.Duration, done <-chan struct{}) {
	link := p.h.Link()

	// Datagrams that need a relay too share the stream's outage. They notice a recovery by themselves, and
	// a new stream would replace their session just then.
	if link.NeedsRelay && !link.DatagramsUp {
		p.replaceIfSilent()
	}

	r := &p.relay
	r.mu.Lock()
	s := r.stream
	isOpen := s.isOpen()
	need := r.needed(link, isOpen)
	if !need {
		r.stream = nil
		r.err = nil
	}
	r.mu.Unlock()

	if !need {
		if isOpen {
			s.conn.Close()
		}
		return time.Hour, nil
	}

	_, relays := p.h.Relays()
	if isOpen {
		done = s.done
		leads := p.urls.has(s.url)
		if leads && link.NeedsRelay {
			leads = slices.Contains(relays, s.via) && !p.relayIsSilent(s)
		}
		if !r.shouldReplace(leads, time.Now()) {
			return relayCheckEvery, done
		}
	}

	// A doubtful stream is better than none, so it stays open until another one replaces it.
	if len(relays) == 0 {
		return relayCheckEvery, done
	}

	if !p.mayDialRelayed() || !limit.Allow() {
		return relayEvery, nil
	}
	return p.dialRelayed(relays), nil
}

// mayDialRelayed reports whether the member's budget allows another round of relayed dials to the peer. A round
// that has begun may overdraw the budget, because it must leave out no relay.
func (p *Peer) mayDialRelayed() bool {
	p.relay.mu.Lock()
	hasFailed := p.relay.err != nil
	p.relay.mu.Unlock()

	// A peer whose dials keep failing must leave some of the budget for a new cut.
	needed := 1.0
	if hasFailed {
		needed = memberRelayDials / 2
	}
	return p.l.relayDials.Tokens() >= needed
}

// needed reports whether a relayed stream should be open. r.mu must be held.
func (r *relay) needed(link Link, isOpen bool) bool {
	inUse := link.Relayed && !link.Direct
	if link.NeedsRelay || inUse {
		return true
	}

	// The peer may detect a broken link first, and a link that has just recovered may fail again.
	peerAsked := !r.asked.IsZero() && time.Since(r.asked) < relayLinger
	lingers := isOpen && link.For < relayLinger
	return peerAsked || lingers
}

// relayIsSilent reports whether keep-alives have stopped arriving on s. The relay may still reach
// the peer, but over a different path than the one that s takes.
func (p *Peer) relayIsSilent(s *controlStream) bool {
	heard := p.l.cfg.Relay.LastKeepAlive(p.id)
	return time.Since(heard) >= redialAfter && time.Since(s.opened) >= redialAfter
}

// shouldReplace records whether the relay currently reaches the peer, and reports whether it has
// failed to do so for relayGrace. The grace period covers a pause of all members, after which their
// links recover one by one.
func (r *relay) shouldReplace(leads bool, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case leads:
		r.unusableSince = time.Time{}
	case r.unusableSince.IsZero():
		r.unusableSince = now
	}
	return !leads && now.Sub(r.unusableSince) >= relayGrace
}

// replaceIfSilent makes dialLoop dial a new direct control stream if keep-alives have stopped
// arriving on the current one.
//
// The current stream stays open until its replacement is established. It may still recover, whereas
// no new connection may be possible, for example because DNS is down or a certificate has expired.
func (p *Peer) replaceIfSilent() {
	p.mu.Lock()
	s := p.in
	p.mu.Unlock()

	if s.isOpen() && p.isSilent(s) {
		chans.Signal(p.redial)
	}
}

// isSilent reports whether keep-alives have stopped arriving on s, which this member dialed directly.
func (p *Peer) isSilent(s *controlStream) bool {
	heard := p.l.cfg.Stream.LastKeepAlive(p.id)
	limit := max(redialAfter, p.congestedTimeout()/2)
	return time.Since(heard) >= limit && time.Since(s.opened) >= limit
}

// dialRelayed dials the peer through one of the given members, and returns the delay before the
// next step.
func (p *Peer) dialRelayed(relays []fabric.MemberID) (wait time.Duration) {
	var through []*Peer
	for _, id := range relays {
		if via := p.l.peer(id); via != nil && !via.paused.Load() && !p.paused.Load() {
			through = append(through, via)
		}
	}

	s, err := firstRelay(p.ctx, &p.wg, through, p.dialVia)
	if err == nil {
		err = p.attachRelayedInbound(s)
	}
	isNew := p.relay.failed(err)
	if err == nil {
		return 0
	}

	if isNew && p.ctx.Err() == nil {
		p.lg.Info("no relay to peer", slog.Any("error", err))
	}
	return relayEvery
}

// failed records the result of a relayed dial, and reports whether it is a new error.
func (r *relay) failed(err error) (news bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	news = err != nil && (r.err == nil || r.err.Error() != err.Error())
	r.err = err
	return news
}

// dialVia opens a control stream to the peer through the relay via. Canceling ctx aborts the dial.
func (p *Peer) dialVia(ctx context.Context, via *Peer) (s *controlStream, err error) {
	u := p.urls.pick()
	if err := relayable(&u); err != nil {
		return nil, err
	}
	through, err := via.through(p.id)
	if err != nil {
		return nil, err
	}
	p.l.relayDials.Reserve()

	// The stream outlives ctx, so ctx is tied to it only for the duration of the dial.
	own, cancel := context.WithCancel(p.ctx)
	stop := context.AfterFunc(ctx, cancel)
	late := time.AfterFunc(2*relayConnTimeout, cancel)
	defer func() {
		late.Stop()
		canceled := !stop()
		if canceled && err == nil {
			s.Close()
			err = context.Cause(ctx)
		}
		if err != nil {
			cancel()
		}
	}()

	s, err = p.open(own, cancel, through, u, via.id)
	if err == nil && s.noSession != nil {
		s.Close()
		err = s.noSession
	}
	return s, err
}

// Close closes a stream that was not attached to a port.
func (s *controlStream) Close() error { return s.conn.Close() }

// attachRelayedInbound is like attachInbound, for a stream opened by dialVia.
func (p *Peer) attachRelayedInbound(s *controlStream) error {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()

	p.recordHello(s, true)
	if err := s.receive(p.l.cfg.Relay); err != nil {
		return err
	}

	r := &p.relay
	r.mu.Lock()
	r.stream = s
	r.unusableSince = time.Time{}
	r.mu.Unlock()

	p.lg.Info("established relayed control stream with peer", slog.String("relay", s.via.String()))
	return nil
}

// attachRelayedOutbound installs a control stream that the peer dialed through a relay. It makes
// this member dial through a relay too, so that frames flow in both directions.
func (p *Peer) attachRelayedOutbound(s *controlStream, buffered []byte) error {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()

	if err := p.acceptDial(s); err != nil {
		return err
	}
	if err := s.send(p.l.cfg.Relay, buffered); err != nil {
		return err
	}

	r := &p.relay
	r.mu.Lock()
	// Record the peer's request only if this member has no relayed stream yet. Otherwise the peer
	// is merely responding to this member's own relayed dial.
	if !r.stream.isOpen() {
		r.asked = time.Now()
	}
	r.mu.Unlock()

	p.LinkChanged()
	return nil
}

// Relayed reports whether the peer's keep-alives are arriving through a relay.
func (p *Peer) Relayed() bool { return !p.RelayedSince().IsZero() }

// RelayedSince returns when the relayed control stream was opened, or the zero time if no keep-alives
// are arriving on one.
func (p *Peer) RelayedSince() time.Time {
	if p.l.cfg.Relay == nil {
		return time.Time{}
	}

	heard := p.l.cfg.Relay.LastKeepAlive(p.id)
	p.relay.mu.Lock()
	defer p.relay.mu.Unlock()

	if !p.relay.stream.isOpen() || time.Since(heard) >= p.l.cfg.ControlTimeout {
		return time.Time{}
	}
	return p.relay.stream.opened
}
