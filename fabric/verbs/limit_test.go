package verbs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/internal/dev/poll"
)

// limitedCluster starts three members, of which the second has a limit of one peer.
func limitedCluster(t *testing.T, meets func(net.Listener) net.Listener) *cluster {
	all, members := newNICs(1), []fabric.MemberID{1, 2, 3}
	c := newCluster(t, members, nil, fabrictest.Options{QueueBytes: 1 << 18, MaxFrame: 1 << 12})
	c.open = func(fabric.MemberID) (func() (device, error), net.Listener) {
		return (&nic{all: all}).open, meets(listen(t))
	}
	for _, id := range members {
		c.cfg.Peers = 0
		if id == 2 {
			c.cfg.Peers = 1
		}
		c.start(id, nopHandler{})
	}
	t.Cleanup(c.close)
	return c
}

func (c *cluster) stats(at, of fabric.MemberID) fabric.LinkStats {
	for _, s := range c.ports[at].Stats(nil) {
		if s.Peer == of {
			return s
		}
	}
	return fabric.LinkStats{}
}

// up waits until both members report their link as up.
func (c *cluster) up(a, b fabric.MemberID) {
	c.tb.Helper()
	poll.NoError(c.tb, "the link is up", func() error {
		x, y := c.stats(a, b), c.stats(b, a)
		if x.Up && y.Up {
			return nil
		}
		return fmt.Errorf("the link between %s and %s is down: %v, %v", a, b, x.DownReason, y.DownReason)
	})
}

// down waits until a member reports a link as down with the given error and text.
func (c *cluster) down(at, to fabric.MemberID, why error, text string) {
	c.tb.Helper()
	poll.NoError(c.tb, "the link is down", func() error {
		s := c.stats(at, to)
		if !s.Up && errors.Is(s.DownReason, why) && strings.Contains(s.DownReason.Error(), text) {
			return nil
		}
		return fmt.Errorf("%s and %s: up: %v, %v; want %v", at, to, s.Up, s.DownReason, why)
	})
}

// A peer beyond the limit is refused until another peer leaves, and both members report the reason.
func TestPeerLimitRefusesExtraPeer(t *testing.T) {
	const full = "member 2 has reached its limit of peers=1"
	c := limitedCluster(t, func(l net.Listener) net.Listener { return l })
	c.begin(1, 2, 0)
	c.begin(2, 1, 0)
	c.up(1, 2)

	c.begin(2, 3, 0) // the member at its limit dials
	c.begin(3, 2, 0)
	c.down(2, 3, onesided.ErrNotReady, full)
	c.up(1, 2)
	c.ports[1].Disconnect(2)
	c.ports[2].Disconnect(1)
	c.up(2, 3)

	c.begin(2, 1, 1) // the member at its limit accepts
	c.begin(1, 2, 1)
	c.down(2, 1, onesided.ErrNotReady, full)
	c.down(1, 2, onesided.ErrRefused, full)
	c.down(1, 2, onesided.ErrNotReady, full)
	c.up(2, 3)
	c.kill(3)
	c.up(1, 2)
}

// halfOpenListener accepts connections that never notice that the peer has closed them.
type halfOpenListener struct{ net.Listener }

func (l halfOpenListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	x := &halfOpenConn{Conn: c}
	x.closed, x.close = context.WithCancel(context.Background())
	return x, nil
}

type halfOpenConn struct {
	net.Conn
	closed context.Context
	close  context.CancelFunc
}

func (c *halfOpenConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 {
		<-c.closed.Done()
	}
	return n, err
}

func (c *halfOpenConn) Close() error {
	c.close()
	return c.Conn.Close()
}

// A session that replaces another one does not count twice against the peer limit.
func TestReplacedSessionDoesNotCountAgainstPeerLimit(t *testing.T) {
	c := limitedCluster(t, func(l net.Listener) net.Listener { return halfOpenListener{l} })
	for n := range uint64(20) {
		c.begin(1, 2, n)
		c.begin(2, 1, n)
		c.up(1, 2)
	}
	c.kill(1)
	c.inc[1]-- // reuse the incarnation, as if only the session had been lost
	c.start(1, nopHandler{})
	c.begin(1, 2, 19)
	c.up(1, 2)
}
