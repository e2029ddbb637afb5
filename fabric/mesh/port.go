package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
)

// Port is a [stream.Port] that manages its own connections. Its methods are safe for concurrent
// use, but Close must not be called from the handler.
type Port struct {
	*stream.Port
	cfg        Config
	listener   net.Listener
	ctx        context.Context
	cancel     context.CancelFunc
	wg         sync.WaitGroup
	handshakes chan struct{} // semaphore that limits concurrent incoming handshakes

	mu    sync.Mutex // guards peers
	peers map[fabric.MemberID]*dialer
}

// A dialer identifies the goroutine that dials one peer.
type dialer struct {
	addr   string
	cancel context.CancelFunc
}

// New starts listening and dialing, and returns a port that reports to h. It does not wait for
// connections; [fabric.Handler.Link] reports them. New fails if cfg is invalid or the address
// cannot be bound.
func New(cfg Config, h fabric.Handler) (*Port, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	l := cfg.Listener
	if l == nil {
		var err error
		if l, err = net.Listen("tcp", cfg.Listen); err != nil {
			return nil, fmt.Errorf("mesh: %w: choose another address or stop the process that uses it", err)
		}
	}
	s, err := stream.New(cfg.Stream, h)
	if err != nil {
		l.Close()
		return nil, err
	}
	p := &Port{Port: s, cfg: cfg, listener: l, handshakes: make(chan struct{}, cfg.MaxHandshakes), peers: map[fabric.MemberID]*dialer{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.SetPeers(cfg.Peers)
	p.wg.Go(p.accept)
	return p, nil
}

// Addr returns the address that the port listens on.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// SetPeers replaces the set of peers and their addresses. Connections to peers whose address is
// unchanged stay open.
func (p *Port) SetPeers(peers map[fabric.MemberID]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return
	}
	for id, d := range p.peers {
		if peers[id] != d.addr {
			d.cancel()
			delete(p.peers, id)
			if _, stays := peers[id]; !stays {
				p.RemovePeer(id)
			}
		}
	}
	for id, addr := range maps.All(peers) {
		if id == p.cfg.Self || p.peers[id] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(p.ctx)
		p.peers[id] = &dialer{addr, cancel}
		p.AddPeer(id)
		p.wg.Go(func() { p.dialLoop(ctx, id, addr) })
	}
}

func (p *Port) known(id fabric.MemberID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.peers[id] != nil
}

func (p *Port) accept() {
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			if p.ctx.Err() != nil {
				return
			}
			p.cfg.Logger.Warn("failed to accept a connection", "error", err)
			select { // The usual cause is a lack of file descriptors, so wait before retrying.
			case <-time.After(p.cfg.RedialAfter):
			case <-p.ctx.Done():
				return
			}
			continue
		}
		select {
		case p.handshakes <- struct{}{}:
		case <-p.ctx.Done():
			conn.Close()
			return
		}
		p.wg.Go(func() {
			defer func() { <-p.handshakes }()
			p.serve(conn)
		})
	}
}

// boundHandshake limits the handshake on conn to DialTimeout and closes conn if ctx is canceled.
// Calling release removes both limits.
func (p *Port) boundHandshake(ctx context.Context, conn net.Conn) (release func()) {
	_ = conn.SetDeadline(time.Now().Add(p.cfg.DialTimeout))
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	return func() {
		stop()
		_ = conn.SetDeadline(time.Time{})
	}
}

// serve performs the handshake on an accepted connection and attaches it as the sending connection
// for the peer that dialed.
func (p *Port) serve(raw net.Conn) {
	release := p.boundHandshake(p.ctx, raw)
	conn := raw
	if p.cfg.TLS != nil {
		conn = tls.Server(raw, p.cfg.TLS)
	}
	h, err := readHello(conn)
	if err == nil {
		if err = h.check(p.cfg.Cluster, p.cfg.Self, 0); err == nil && !p.known(h.from) {
			err = fmt.Errorf("%w: %v is not a peer of %v: add it to Config.Peers", fabric.ErrUnknownPeer, h.from, p.cfg.Self)
		}
		if err == nil {
			err = p.verify(h.from, conn)
		}
		answer := hello{p.cfg.Cluster, p.cfg.Self, h.from, p.cfg.Incarnation}
		b := answer.append(nil)
		if err != nil {
			b = appendRefusal(nil, err)
		}
		if _, werr := conn.Write(b); err == nil {
			err = werr
		}
	}
	release()
	if err == nil {
		_, err = p.AttachSend(h.from, p.session(h.incarnation, raw), conn, nil)
	}
	if err != nil {
		conn.Close()
		if p.ctx.Err() == nil {
			p.cfg.Logger.Warn("refused a connection", "from", raw.RemoteAddr(), "member", h.from, "error", err)
		}
	}
}

func (p *Port) session(incarnation uint64, raw net.Conn) stream.Session {
	s := stream.Session{PeerIncarnation: incarnation, Checksum: p.cfg.TLS == nil}
	if p.cfg.TLS != nil {
		s.Socket = raw
	}
	return s
}

func (p *Port) verify(id fabric.MemberID, conn net.Conn) error {
	c, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	if err := c.HandshakeContext(p.ctx); err != nil {
		return err
	}
	return p.cfg.Verify(id, c.ConnectionState())
}

// minStableDuration is how long a connection must last to reset the redial backoff. A successful
// handshake alone does not reset it, because the peer can close the connection right afterwards,
// for example if it has seen a newer incarnation of the local member.
const minStableDuration = time.Second

// redialDelay returns the delay before the next dial, given the previous delay (0 if there was
// none) and how long the last connection lasted.
func (c *Config) redialDelay(pause, lasted time.Duration) time.Duration {
	if pause == 0 || lasted >= minStableDuration {
		return c.RedialAfter
	}
	return min(2*pause, c.MaxRedialAfter)
}

// dialLoop maintains the receiving connection from a peer until ctx is canceled.
func (p *Port) dialLoop(ctx context.Context, id fabric.MemberID, addr string) {
	pause, lastLogged := time.Duration(0), ""
	for {
		var lasted time.Duration
		done, err := p.dial(ctx, id, addr)
		if err == nil {
			began := time.Now()
			select {
			case <-done:
			case <-ctx.Done():
				return
			}
			if lasted = time.Since(began); lasted >= minStableDuration {
				lastLogged = ""
			}
		} else if text := err.Error(); text != lastLogged && ctx.Err() == nil {
			lastLogged = text
			p.cfg.Logger.Warn("failed to connect to peer; retrying", "member", id, "address", addr, "error", err)
		}
		pause = p.cfg.redialDelay(pause, lasted)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

func (p *Port) dial(ctx context.Context, id fabric.MemberID, addr string) (<-chan struct{}, error) {
	dialCtx, cancel := context.WithTimeout(ctx, p.cfg.DialTimeout)
	raw, err := p.cfg.Dial(dialCtx, addr)
	cancel()
	if err != nil {
		return nil, err
	}
	release := p.boundHandshake(ctx, raw)
	conn := raw
	if p.cfg.TLS != nil {
		conf := p.cfg.TLS.Clone()
		if conf.ServerName == "" {
			if host, _, err := net.SplitHostPort(addr); err == nil {
				conf.ServerName = host
			}
		}
		conn = tls.Client(raw, conf)
	}
	mine := hello{p.cfg.Cluster, p.cfg.Self, id, p.cfg.Incarnation}
	_, err = conn.Write(mine.append(nil))
	var h hello
	if err == nil {
		h, err = readHello(conn)
	}
	if err == nil {
		err = h.check(p.cfg.Cluster, p.cfg.Self, id)
	}
	if err == nil {
		err = p.verify(id, conn)
	}
	release()
	var done <-chan struct{}
	if err == nil {
		done, err = p.AttachReceive(id, p.session(h.incarnation, raw), conn, nil)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return done, nil
}

// Close implements [fabric.Port]. It also closes the listener and stops dialing.
func (p *Port) Close() error {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	err := errors.Join(p.listener.Close(), p.Port.Close())
	p.wg.Wait()
	if errors.Is(err, net.ErrClosed) {
		err = nil // Close was called before.
	}
	return err
}
