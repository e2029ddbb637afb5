package peertest

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"reflect"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/network"
)

// memory is the network of the test that is running in virtual time. While it is nil, the helpers
// use the kernel's sockets.
var memory *memnet.Network

// Memory returns the network of the test that is running in virtual time, or nil.
func Memory() *memnet.Network { return memory }

// maxVirtualTime limits a test that runs in virtual time.
const maxVirtualTime = 30 * time.Minute

// Virtual runs f in virtual time. The members that f starts are connected in memory, by the stream
// fabric, relays and rafthttp. A test of udp or shm must run in real time instead, where it may wait
// for conditions but must not depend on the speed of the machine.
//
// The calling test must not be parallel, because the tests' members share one registry of metrics.
// The same holds for a test in real time that reads it.
func Virtual(t *testing.T, f func(*testing.T)) {
	memory = new(memnet.Network)
	defer func() { memory = nil }()

	synctest.Test(t, func(t *testing.T) {
		// The members' tickers keep the clock running, so synctest does not detect a test that hangs.
		watchdog := time.AfterFunc(maxVirtualTime, func() {
			debug.SetTraceback("all")
			panic(t.Name() + " is still running after " + maxVirtualTime.String() + " of virtual time")
		})
		t.Cleanup(func() { watchdog.Stop() })

		// The clock stops when the test ends, so let the goroutines that wait for a timeout exit first.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		f(t)
	})
}

// RunVirtual runs f as a subtest in virtual time.
func RunVirtual(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { Virtual(t, f) })
}

// WithDefaults fills in the settings that depend on whether the test runs in virtual time.
func WithDefaults(c mesh.Config) mesh.Config {
	if memory == nil {
		// A busy machine must not look like a failure of the peer.
		c.ControlTimeout = cmp.Or(c.ControlTimeout, poll.Timeout)
		c.AckTimeout = cmp.Or(c.AckTimeout, poll.Timeout/4)
		return c
	}

	if len(c.Fabrics) == 0 {
		c.Fabrics = []string{mesh.FabricStream}
	}
	// A socket would stop the clock, so a member that lists udp fails to open it.
	c.ListenUDP = "unavailable in virtual time"
	return c
}

// Start starts tr, which is stock or has stock as its fallback, and makes stock dial on the test's network.
func Start(t testing.TB, tr rafthttp.Transporter, stock *rafthttp.Transport) {
	t.Helper()

	// The incarnation comes from the clock, which in virtual time does not advance during a restart.
	time.Sleep(time.Millisecond)
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	if memory != nil {
		redirectRafthttp(stock)
	}
}

// Dial connects to addr on the test's network.
func Dial(ctx context.Context, addr string) (net.Conn, error) {
	if memory != nil {
		return memory.Dial(ctx, addr)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// DialHTTP is like Dial, but has the signature of http.Transport.DialContext.
func DialHTTP(ctx context.Context, _, addr string) (net.Conn, error) { return Dial(ctx, addr) }

// dialStream is like DialHTTP, but limits every read and write, as rafthttp does for its streams.
func dialStream(ctx context.Context, _, addr string) (net.Conn, error) {
	c, err := Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return timeoutConn{Conn: c}, nil
}

// redirectRafthttp makes a started rafthttp transport without peers dial on the test's network.
// Package rafthttp has no setting for that, so the function modifies its unexported HTTP clients.
func redirectRafthttp(tr *rafthttp.Transport) {
	client := func(name string) *http.Transport {
		field := reflect.ValueOf(tr).Elem().FieldByName(name)
		exported := reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
		return exported.Interface().(*http.Transport)
	}

	client("streamRt").DialContext = dialStream
	client("pipelineRt").DialContext = DialHTTP
}

// Listen returns a listener on the test's network, which is closed when the test ends.
func Listen(t testing.TB, addr string) net.Listener {
	t.Helper()
	if memory == nil {
		return listenWithFreeUDPPort(t, func() (net.Listener, error) { return net.Listen("tcp", addr) })
	}

	l, err := memory.Listen(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// ListenLikeEtcd is like Listen, but adds the timeouts and the TLS of etcd's peer listeners.
func ListenLikeEtcd(t testing.TB, scheme, addr string, info transport.TLSInfo) net.Listener {
	t.Helper()
	if memory == nil {
		return listenWithFreeUDPPort(t, func() (net.Listener, error) {
			timeouts := transport.WithTimeout(rafthttp.ConnReadTimeout, rafthttp.ConnWriteTimeout)
			return transport.NewListenerWithOpts(addr, scheme, transport.WithTLSInfo(&info), timeouts)
		})
	}

	plain := timeoutListener{Listener: Listen(t, addr)}
	if info.Empty() {
		return plain
	}
	secure, err := transport.NewTLSListener(plain, &info)
	if err != nil {
		t.Fatal(err)
	}
	return secure
}

// listenWithFreeUDPPort calls open until it returns a listener whose port is not in use for UDP. The
// udp fabric binds that port by default, but the kernel assigns TCP and UDP ports independently.
func listenWithFreeUDPPort(t testing.TB, open func() (net.Listener, error)) net.Listener {
	t.Helper()

	var l net.Listener
	poll.NoError(t, "a port is free", func() (err error) {
		l, err = open()
		if err != nil || l.Addr().Network() != "tcp" {
			return err
		}

		probe, err := net.ListenPacket("udp", l.Addr().String())
		if err != nil {
			l.Close()
			return err
		}
		return probe.Close()
	})
	t.Cleanup(func() { l.Close() })
	return l
}

// A timeoutListener limits every read and write of its connections, as etcd's peer listeners do.
type timeoutListener struct{ net.Listener }

func (l timeoutListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return timeoutConn{Conn: c}, nil
}

type timeoutConn struct{ net.Conn }

func (c timeoutConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(rafthttp.ConnReadTimeout))
	return c.Conn.Read(b)
}

func (c timeoutConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(rafthttp.ConnWriteTimeout))
	return c.Conn.Write(b)
}

// WithoutHandshakes returns a wrapper for a member's handler that fails all handshakes while blocked
// is set, so that only rafthttp reaches the member.
func WithoutHandshakes(blocked *atomic.Bool) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == network.Path && blocked.Load() {
				http.Error(w, "handshakes are disabled", http.StatusServiceUnavailable)
				return
			}
			h.ServeHTTP(w, r)
		})
	}
}
