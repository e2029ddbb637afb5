package onesided

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"
)

// Of two members the one with the lower id dials, the other accepts. Each makes
// the segment that the other will write to. From then on the connection carries
// nothing: it ends when either process does, and with it the session.
const (
	// handshakeTimeout bounds the exchange of hellos. Meanwhile both make their memory, which can take seconds on a busy machine.
	handshakeTimeout = 10 * time.Second
	// maxHandshakes bounds the exchanges that are under way with members that dial.
	maxHandshakes = 64
	// firstRedial is the pause after the first attempt in vain; it doubles up to
	// Config.RedialInterval.
	firstRedial = time.Millisecond
	// notReadyRedial is in the place of that where a member is not ready: the other one makes memory each time.
	notReadyRedial = time.Second
	// acceptPause keeps a listener that only fails from being tried in a tight
	// loop.
	acceptPause = 10 * time.Millisecond
)

// acceptLoop meets whoever dials.
func (p *Port) acceptLoop() {
	free := make(chan struct{}, maxHandshakes)
	for {
		conn, err := p.medium.Accept()
		if p.isClosed() {
			if err == nil {
				conn.Close()
				conn.Cleanup()
			}
			return
		}
		if err != nil {
			p.wait(acceptPause)
			continue
		}
		select {
		case free <- struct{}{}:
		case <-p.done:
			conn.Close()
			conn.Cleanup()
			return
		}
		p.group.Go(func() {
			pe, s := p.accept(conn)
			<-free
			if s != nil {
				pe.watch(s)
			}
			p.untrack(conn)
		})
	}
}

func (p *Port) wait(d time.Duration) {
	select {
	case <-time.After(d):
	case <-p.done:
	}
}

// accept answers a member that dials. Whoever is refused is told why.
func (p *Port) accept(conn Conn) (*peer, *session) {
	if p.track(conn) != nil || conn.SetDeadline(time.Now().Add(handshakeTimeout)) != nil {
		return nil, nil
	}
	pe, s, err := p.serverHandshake(conn)
	if err == nil {
		return pe, s
	}
	_ = conn.Send(encodeRefusal(err)) // the peer tries again: it need not have heard
	return nil, nil
}

func (p *Port) serverHandshake(conn Conn) (*peer, *session, error) {
	b, err := conn.Receive()
	if err != nil {
		return nil, nil, err
	}
	h, err := parseHello(b)
	if err != nil {
		return nil, nil, err
	}
	pe := p.peers.Load().byID[h.from]
	if pe == nil || h.from >= p.cfg.Self {
		return nil, nil, fmt.Errorf("%w: %s is not connected to %s", ErrNotEstablished, p.cfg.Self, h.from)
	}
	pe.mu.Lock()
	w := pe.want
	err = pe.admit(w)
	pe.mu.Unlock()
	if err == nil {
		err = p.checkHello(&h, b, pe, w)
	}
	if err != nil {
		return nil, nil, err
	}
	s, err := p.acceptSession(conn, pe, w, &h)
	if err != nil {
		pe.handshakeFailed(w, fmt.Errorf("%w: %w", ErrNotEstablished, err))
	}
	return pe, s, err
}

// acceptSession begins a session with a peer that has said hello.
func (p *Port) acceptSession(conn Conn, pe *peer, w *sessionRequest, h *hello) (*session, error) {
	pe.mu.Lock()
	// The peer would not dial if it still had the session, whose memory the next one may need.
	pe.end(pe.sess, ErrPeerClosed, true)
	pe.mu.Unlock()
	details, err := p.prepare(conn)
	if err != nil {
		return nil, err
	}
	mine := p.hello(pe, w, details)
	s, err := p.join(conn, w, &mine, h)
	if err != nil {
		return nil, err
	}
	pe.mu.Lock()
	mine.next = pe.send
	pe.mu.Unlock()
	err = errors.Join(conn.SendHello(mine.encode(w.Key)), conn.SetDeadline(time.Time{}))
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if err == nil && mine.next != pe.send { // it has met this member again meanwhile
		err = ErrReplaced
	}
	if err == nil {
		err = pe.begin(s, w)
	}
	if err != nil {
		s.release()
		return nil, err
	}
	return s, nil
}

// prepare makes the memory that a peer is to write to.
func (p *Port) prepare(conn Conn) ([]byte, error) {
	details, err := conn.Prepare(p.layout.size())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	return details, nil
}

// handshakeFailed notes why a meeting has failed.
func (pe *peer) handshakeFailed(w *sessionRequest, why error) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.want == w && pe.sess == nil && !pe.gateClosed {
		pe.downReason = why
	}
}

// dialLoop dials a peer whenever there is no session, as long as it is wanted.
func (p *Port) dialLoop(pe *peer, w *sessionRequest) {
	pause := firstRedial
	for {
		met, err := p.dial(pe, w)
		if met {
			pause = firstRedial
		}
		if err != nil {
			pe.handshakeFailed(w, err)
		}
		select {
		case <-w.stop:
			return
		case <-p.done:
			return
		case <-w.retry:
			pause = firstRedial
		case <-time.After(pause):
			most := p.cfg.RedialInterval
			if errors.Is(err, ErrNotReady) {
				most = max(most, notReadyRedial)
			}
			pause = min(2*pause, most)
		}
	}
}

// dial meets a peer once and stays until the session ends. met: there was one,
// and the peer is worth another try at once.
func (p *Port) dial(pe *peer, w *sessionRequest) (met bool, err error) {
	pe.mu.Lock()
	err = pe.admit(w)
	pe.mu.Unlock()
	if err != nil {
		return false, err
	}
	conn, err := p.medium.Dial(w.Address)
	if err != nil {
		return false, fmt.Errorf("%w: %w", ErrNotEstablished, err)
	}
	defer p.untrack(conn)
	if err := p.track(conn); err != nil {
		return false, err
	}
	s, err := p.clientHandshake(conn, pe, w)
	if err != nil {
		return false, fmt.Errorf("%w: %w", ErrNotEstablished, err)
	}
	pe.watch(s)
	pe.mu.Lock()
	defer pe.mu.Unlock()
	return !errors.Is(s.downReason, ErrProtocol), nil
}

func (p *Port) clientHandshake(conn Conn, pe *peer, w *sessionRequest) (*session, error) {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	details, err := p.prepare(conn)
	if err != nil {
		return nil, err
	}
	mine := p.hello(pe, w, details)
	pe.mu.Lock()
	mine.next = pe.send
	pe.mu.Unlock()
	if err := conn.SendHello(mine.encode(w.Key)); err != nil {
		return nil, err
	}
	b, err := conn.Receive()
	if err != nil {
		return nil, err
	}
	h, err := parseHello(b)
	if err == nil {
		err = p.checkHello(&h, b, pe, w)
	}
	if err != nil {
		return nil, err
	}
	s, err := p.join(conn, w, &mine, &h)
	if err != nil {
		return nil, err
	}
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if err = conn.SetDeadline(time.Time{}); err == nil {
		err = pe.begin(s, w)
	}
	if err != nil {
		s.release()
		return nil, err
	}
	return s, nil
}

// hello is what this member says to a peer, but for the numbers of its next frames. While there
// is no session, none is numbered.
func (p *Port) hello(pe *peer, w *sessionRequest, details []byte) hello {
	h := hello{from: p.cfg.Self, fromInc: p.cfg.Incarnation, to: pe.id, toInc: w.PeerIncarnation, layout: p.layout, details: details}
	rand.Read(h.random[:]) // never fails (crypto/rand)
	return h
}

// checkHello says whether a hello is that of the peer of a session.
func (p *Port) checkHello(h *hello, b []byte, pe *peer, w *sessionRequest) error {
	switch {
	case !verifyHelloMAC(b, w.Key):
		return fmt.Errorf("%w: the proof of %s is not made with the session's key", ErrWrongPeer, h.from)
	case h.from != pe.id || h.to != p.cfg.Self:
		return fmt.Errorf("%w: %s speaks to %s", ErrWrongPeer, h.from, h.to)
	case h.fromInc != w.PeerIncarnation || h.toInc != p.cfg.Incarnation:
		return fmt.Errorf("%w: incarnation %d of %s speaks to incarnation %d of %s, expected %d and %d", ErrStaleSession,
			h.fromInc, h.from, h.toInc, h.to, w.PeerIncarnation, p.cfg.Incarnation)
	}
	return nil
}

// join begins a session of what both have said. Whatever leaves this host is encrypted.
func (p *Port) join(conn Conn, w *sessionRequest, mine, theirs *hello) (*session, error) {
	link, err := conn.Join(theirs.details, theirs.layout.size())
	if err != nil {
		return nil, err
	}
	s := newSession(conn, link, mine.layout, theirs)
	if link.Network != nil {
		if err := s.enableEncryption(w.Key, mine, theirs); err != nil {
			s.release()
			return nil, err
		}
	}
	return s, nil
}

// watch waits for the end of the connection.
func (pe *peer) watch(s *session) {
	switch err := s.conn.Wait(); {
	case errors.Is(err, ErrProtocol):
		pe.fail(s, err)
	case errors.Is(err, io.EOF):
		pe.finish(s, ErrPeerClosed)
	default:
		pe.finish(s, fmt.Errorf("%w: %w", ErrPeerClosed, err))
	}
}

// finish ends a session whose peer has gone.
func (pe *peer) finish(s *session, why error) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	pe.end(s, why, true)
}
