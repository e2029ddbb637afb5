package onesided

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

// The member with the lower ID dials, and the other accepts. Each allocates the segment that the
// other will write to. After the handshake the connection carries no data. It closes when either
// process exits, which ends the session.
const (
	// handshakeTimeout limits the duration of the handshake. It includes allocating the memory
	// segments, which can take seconds on a busy machine.
	handshakeTimeout = 10 * time.Second
	// maxHandshakes is the maximum number of concurrent incoming handshakes.
	maxHandshakes = 64
	// firstRedial is the pause after the first failed attempt. It doubles up to
	// Config.RedialInterval.
	firstRedial = time.Millisecond
	// notReadyRedial is the longest pause after ErrNotReady. It is longer because every attempt
	// makes the other member allocate a segment.
	notReadyRedial = time.Second
	// acceptPause prevents a busy loop when Accept keeps failing.
	acceptPause = 10 * time.Millisecond
)

// acceptLoop accepts connections and runs their handshakes until the port closes.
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

		// The dialer is not authenticated yet, so limit how many can occupy goroutines.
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

func (p *Port) wait(d time.Duration) { chans.AwaitUnless(p.done, time.After(d)) }

// accept runs the handshake on an incoming connection. If the handshake fails, accept sends the
// reason to the dialer and returns nil.
func (p *Port) accept(conn Conn) (*peer, *session) {
	if err := p.track(conn); err != nil {
		return nil, nil
	}
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, nil
	}

	pe, s, err := p.serverHandshake(conn)
	if err == nil {
		return pe, s
	}
	_ = conn.Send(encodeRefusal(err)) // best effort, since the peer retries anyway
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

	// The claimed ID only selects the key with which checkHello verifies it.
	pe := p.peers.Load().byID[h.from]
	if pe == nil || h.from >= p.cfg.Self {
		return nil, nil, fmt.Errorf("%w: member %s does not expect a connection from %s",
			ErrNotEstablished, p.cfg.Self, h.from)
	}

	pe.mu.Lock()
	w := pe.want
	err = pe.admit(w)
	pe.mu.Unlock()
	if err == nil {
		err = p.checkHello(&h, b, pe, w)
	}
	if err == nil {
		err = pe.onDialed(w, h.serial)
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

// onDialed ends the current session because the peer has sent an authentic hello for request w. If
// that hello is out of date, onDialed changes nothing and returns an error.
func (pe *peer) onDialed(w *sessionRequest, serial uint64) error {
	pe.mu.Lock()
	defer pe.mu.Unlock()

	// The request may have been replaced while the MAC was verified.
	if err := pe.admit(w); err != nil {
		return err
	}

	// A MAC does not show that a hello is fresh. Someone may have recorded it, or it may belong to an
	// attempt that the peer has given up.
	if serial <= w.lastSerial {
		return fmt.Errorf("%w: it is late or was replayed (serial number %d, want more than %d)",
			ErrBadHello, serial, w.lastSerial)
	}
	w.lastSerial = serial

	// A peer dials only after losing its session. End that session now, because the new one may need
	// its memory.
	pe.end(pe.sess, ErrPeerClosed, true)
	return nil
}

// acceptSession completes the handshake after a valid hello and starts the session.
func (p *Port) acceptSession(conn Conn, pe *peer, w *sessionRequest, h *hello) (*session, error) {
	mine, err := p.prepare(conn, pe, w)
	if err != nil {
		return nil, err
	}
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
	if err == nil && mine.next != pe.send { // another session has sent frames in the meantime
		err = errReplaced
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

// handshakeFailed records the handshake error as the reason that the link to the peer is down.
func (pe *peer) handshakeFailed(w *sessionRequest, why error) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.want == w && pe.sess == nil && !pe.gateClosed {
		pe.downReason = why
	}
}

// dialLoop keeps a session with the peer established, redialing with backoff, until w is canceled
// or the port closes.
func (p *Port) dialLoop(pe *peer, w *sessionRequest) {
	pause := firstRedial
	for {
		established, err := p.dial(pe, w)
		if established {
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

// dial establishes a session and blocks until it ends. The boolean result is true if a session was
// established and did not end in a protocol violation, in which case the caller resets its backoff.
func (p *Port) dial(pe *peer, w *sessionRequest) (established bool, err error) {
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

	mine, err := p.prepare(conn, pe, w)
	if err != nil {
		return nil, err
	}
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
	err = conn.SetDeadline(time.Time{})
	if err == nil {
		err = pe.begin(s, w)
	}
	if err != nil {
		s.release()
		return nil, err
	}
	return s, nil
}

// prepare allocates the segment that the peer will write to, and returns this member's handshake message.
// The caller fills in the next sequence numbers, which cannot change while there is no session.
func (p *Port) prepare(conn Conn, pe *peer, w *sessionRequest) (hello, error) {
	details, err := conn.Prepare(p.layout.size())
	if err != nil {
		return hello{}, fmt.Errorf("%w: %w", ErrNotReady, err)
	}

	h := hello{
		from:    p.cfg.Self,
		fromInc: p.cfg.Incarnation,
		to:      pe.id,
		toInc:   w.PeerIncarnation,
		layout:  p.layout,
		serial:  p.helloSerial.Add(1),
		details: details,
	}
	rand.Read(h.random[:]) // crypto/rand.Read never fails
	return h, nil
}

// checkHello verifies the MAC of a hello, and that its member IDs and incarnations match the
// requested session.
func (p *Port) checkHello(h *hello, b []byte, pe *peer, w *sessionRequest) error {
	switch {
	case !verifyHelloMAC(b, w.Key):
		return fmt.Errorf("%w: the handshake message from %s was not signed with the session key", errWrongPeer, h.from)
	case h.from != pe.id || h.to != p.cfg.Self:
		return fmt.Errorf(
			"%w: the handshake message is from member %s to member %s, but the link connects other members",
			errWrongPeer, h.from, h.to)
	case h.fromInc != w.PeerIncarnation || h.toInc != p.cfg.Incarnation:
		return fmt.Errorf(
			"%w: the handshake is from incarnation %d of %s to incarnation %d of %s, expected incarnations %d and %d",
			ErrStaleSession, h.fromInc, h.from, h.toInc, h.to, w.PeerIncarnation, p.cfg.Incarnation)
	}
	return nil
}

// join creates a session from the handshake messages of both sides. It enables encryption if the
// data travels over a Network instead of shared memory.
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

// watch waits for the connection to close and then ends the session.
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

// finish ends a session whose peer has disconnected. Frames that are already in the rings are still
// delivered.
func (pe *peer) finish(s *session, why error) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	pe.end(s, why, true)
}
