package bootstrap

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/internal/base/chans"
)

// Large transfers must share neither the priority of the control stream nor its fate. Between members
// that both have a Config.Bulk, each direct control stream is therefore accompanied by a bulk
// connection without the priority. It has no handshake of its own. The member that has dialed the
// control stream requests it with that stream's authentication message, and it ends with that stream.
// Its failures say nothing about the peer.
const (
	bulkHeader = "X-Dv-Bulk"
	// BulkOffer is the key in Config.Offers by which a member announces bulk connections.
	BulkOffer = "bulk"
)

// These constants bound the pause after a failed attempt to open a bulk connection.
const (
	minBulkBackoff = 50 * time.Millisecond
	maxBulkBackoff = 5 * time.Second
)

// offersBulk reports whether s is open, and the member at its other end uses bulk connections.
func (s *controlStream) offersBulk() bool {
	if !s.isOpen() {
		return false
	}

	_, offered := s.theirs.Fabrics[BulkOffer]
	return offered
}

// WantsBulk reports whether the peer has a bulk connection on which to receive, or will request one.
// The result is meaningful only if Config.Bulk is set.
func (p *Peer) WantsBulk() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A peer that still runs at a former URL lacks the token for a new bulk connection.
	return p.out.offersBulk() && !p.moving
}

// bulkLoop keeps a bulk connection open on which this member receives from the peer.
func (p *Peer) bulkLoop() {
	limit := rate.NewLimiter(p.l.cfg.DialLimit, 1)
	var backoff time.Duration
	for limit.Wait(p.ctx) == nil {
		control, h := p.authentication()
		if !control.offersBulk() {
			chans.Await(p.ctx, p.connected)
			continue
		}

		err := p.receiveBulk(control, h)
		if err == nil {
			backoff = 0
			continue
		}
		p.lg.Debug("failed to open a bulk connection", slog.Any("error", err))

		// The control stream may outlive the ability to dial, as when a certificate expires.
		backoff = min(max(2*backoff, minBulkBackoff), maxBulkBackoff)
		select {
		case <-time.After(backoff):
		case <-control.done:
			backoff = 0
		case <-p.ctx.Done():
		}
	}
}

// receiveBulk opens the bulk connection of a control stream that this member has dialed, and returns
// when it has ended. h is the stream's authentication message.
func (p *Peer) receiveBulk(control *controlStream, h *hello) error {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()

	// A dial that hangs must not delay the bulk connection of the next control stream.
	p.Go(func() {
		defer cancel()
		chans.Await(ctx, control.done)
	})

	conn, err := p.requestUpgrade(ctx, control.url, h, http.Header{bulkHeader: {"1"}})
	if err != nil {
		return err
	}
	p.l.setPriority(conn, 0)

	bulk := &controlStream{conn: conn, theirs: control.theirs, encrypted: tlsState(conn) != nil}
	if err := bulk.receive(p.l.cfg.Bulk); err != nil {
		return err
	}
	p.accompany(control, bulk)
	return nil
}

// serveBulk serves the peer's request for a bulk connection, on which this member then sends.
func (p *Peer) serveBulk(w http.ResponseWriter, r *http.Request, theirs *hello) *refusal {
	if p.l.cfg.Bulk == nil {
		return refuse(http.StatusNotImplemented, "member %s uses no bulk connections", p.l.cfg.ID)
	}
	control, bad := p.provenStream(theirs)
	if bad != nil {
		return bad
	}

	conn, rw, bad := p.l.hijack(w)
	if bad != nil {
		return bad
	}

	// The answer must already lack the priority. Linux keeps a TCP socket in its transmit queue while data of that
	// socket waits there. A snapshot that followed a marked answer could therefore stay in the queue of the
	// priority, and delay all of raft's messages.
	p.l.setPriority(conn, 0)
	if !p.l.answerUpgrade(conn, rw, r, nil) {
		return nil
	}

	bulk := &controlStream{conn: conn, theirs: control.theirs, encrypted: tlsState(conn) != nil}
	early := buffered(rw.Reader)
	started := p.Go(func() {
		if err := p.attachBulk(control, bulk, early); err != nil {
			p.lg.Debug("failed to set up the bulk connection that the peer dialed", slog.Any("error", err))
			return
		}
		p.accompany(control, bulk)
	})
	if !started {
		conn.Close()
	}
	return nil
}

var errControlEnded = errors.New("the control stream has ended")

// attachBulk gives bulk to the bulk port, unless control has ended meanwhile. The dialer may then no
// longer own the peer's URL. It closes bulk on error.
func (p *Peer) attachBulk(control, bulk *controlStream, buffered []byte) error {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()

	p.mu.Lock()
	current := p.out == control && control.isOpen()
	p.mu.Unlock()
	if !current {
		bulk.conn.Close()
		return errControlEnded
	}
	return bulk.send(p.l.cfg.Bulk, buffered)
}

// accompany returns when bulk has ended or the peer is stopped. It closes bulk when control ends.
func (p *Peer) accompany(control, bulk *controlStream) {
	select {
	case <-control.done:
		bulk.conn.Close()
	case <-bulk.done:
	case <-p.ctx.Done():
	}
}
