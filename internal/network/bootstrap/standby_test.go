package bootstrap

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/dev/testcert"
)

// A faultyDialer dials in memory, unless it is broken.
type faultyDialer struct {
	broken atomic.Bool
	dials  atomic.Int32
	// silentUntil is the time before which nothing arrives on its connections.
	silentUntil timing.Instant
}

func (d *faultyDialer) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	d.dials.Add(1)
	if d.broken.Load() {
		return nil, errors.New("no new connection is possible")
	}

	conn, err := memory.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &faultyConn{Conn: conn, dialer: d}, nil
}

// A faultyConn has a read timeout, as etcd's connections do.
type faultyConn struct {
	net.Conn
	dialer *faultyDialer
	held   []byte // what has been read but not returned
}

func (c *faultyConn) Read(b []byte) (int, error) {
	deadline := time.Now().Add(testReadTimeout)
	if len(c.held) == 0 {
		c.SetReadDeadline(deadline)
		n, err := c.Conn.Read(b)
		if err != nil {
			return n, err
		}
		c.held = slices.Clone(b[:n])
	}

	until, isSet := c.dialer.silentUntil.Get()
	if !isSet {
		until = time.Now()
	}
	if until.After(deadline) {
		time.Sleep(time.Until(deadline))
		return 0, os.ErrDeadlineExceeded
	}
	time.Sleep(time.Until(until))

	n := copy(b, c.held)
	c.held = c.held[n:]
	return n, nil
}

// resetStream closes the control stream that from has dialed, at the end of to.
func resetStream(from, to *member) {
	p := to.peer(from.id)
	p.mu.Lock()
	out := p.out
	p.mu.Unlock()

	out.conn.Close()
}

func TestLinkSurvivesOneResetWhileNoNewConnectionIsPossible(t *testing.T) {
	certificate := testcert.NewAuthority("peers").Files(t, "127.0.0.1")
	for name, info := range map[string]transport.TLSInfo{"plaintext": {}, "TLS": certificate} {
		runVirtual(t, name, func(t *testing.T) {
			dialer := new(faultyDialer)
			members := startMembers(t, options{tls: info, dial: dialer.dial}, options{tls: info})
			a, b := members[0], members[1]

			time.Sleep(testReadTimeout)
			dialer.broken.Store(true)
			dialsBefore := dialer.dials.Load()
			time.Sleep(time.Minute)
			if dials := dialer.dials.Load() - dialsBefore; dials != 0 {
				t.Errorf("the member dialed %d times to keep its standby connection", dials)
			}

			resetStream(a, b)
			time.Sleep(time.Millisecond)
			if !a.peer(b.id).Dialed() || !b.peer(a.id).State().Authenticated {
				t.Fatalf("the stream was not replaced: %+v", a.peer(b.id).State())
			}

			time.Sleep(time.Minute)
			resetStream(a, b)
			time.Sleep(time.Minute)
			if a.peer(b.id).Dialed() {
				t.Error("a second stream was replaced, so the test does not prevent new connections")
			}
		})
	}
}

func TestLinkSurvivesOneLongSilenceWhileNoNewConnectionIsPossible(t *testing.T) {
	const silence = 9 * time.Second
	certificate := testcert.NewAuthority("peers").Files(t, "127.0.0.1")

	for phase := time.Duration(0); phase < standbyInterval; phase += time.Second {
		runVirtual(t, phase.String(), func(t *testing.T) {
			dialer := new(faultyDialer)
			members := startMembers(t, options{tls: certificate, dial: dialer.dial}, options{tls: certificate})
			peer := members[0].peer(members[1].id)
			time.Sleep(testReadTimeout + phase)
			dialer.broken.Store(true)

			// The second silence shows that the upgraded connection has its read timeout again.
			for _, recovers := range []bool{true, false} {
				dialer.silentUntil.Set(time.Now().Add(silence))
				time.Sleep(silence - time.Second)
				if peer.Dialed() {
					t.Fatal("the silence has not ended the control stream")
				}

				time.Sleep(2 * time.Second)
				if peer.Dialed() != recovers {
					t.Fatalf("recovery is %v, want %v: %+v", peer.Dialed(), recovers, peer.State())
				}
			}
		})
	}
}

func TestStandbyConnectionThatHangsDelaysANewOneByOneTimeout(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var hangs atomic.Bool
		hangOnce := func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodGet && hangs.Swap(false) {
					time.Sleep(2 * testReadTimeout)
					return
				}
				next.ServeHTTP(w, r)
			})
		}
		members := startMembers(t, options{dial: new(faultyDialer).dial}, options{wrap: hangOnce})
		a, b := members[0], members[1]
		time.Sleep(testReadTimeout)

		hangs.Store(true)
		resetStream(a, b)
		time.Sleep(a.peer(b.id).congestedTimeout() + time.Millisecond)
		if !a.peer(b.id).Dialed() {
			t.Errorf("the stream was not replaced: %+v", a.peer(b.id).State())
		}
	})
}
