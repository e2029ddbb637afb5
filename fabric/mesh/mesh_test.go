package mesh

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var authority = testcert.NewAuthority("mesh")

// memberTLS returns a TLS configuration whose certificate names the given member.
func memberTLS(id fabric.MemberID) *tls.Config {
	return authority.Config(fmt.Sprintf("member-%v", id), "127.0.0.1")
}

var errOther = errors.New("the certificate names another member")

func secure(cfg *Config) {
	cfg.TLS = memberTLS(cfg.Self)
	cfg.Verify = func(id fabric.MemberID, end tls.ConnectionState) error {
		if want := fmt.Sprintf("member-%v", id); len(end.PeerCertificates) == 0 || end.PeerCertificates[0].DNSNames[0] != want {
			return fmt.Errorf("%w: want %s", errOther, want)
		}
		return nil
	}
}

// cluster is a set of ports that reach each other through proxies, whose addresses persist across
// restarts.
type cluster struct {
	tb     testing.TB
	ids    []fabric.MemberID
	cfg    Config
	secure bool
	relays *fabrictest.Proxies

	mu    sync.Mutex
	ports map[fabric.MemberID]*Port
	inc   map[fabric.MemberID]uint64
}

func (c *cluster) start(id fabric.MemberID, h fabric.Handler) {
	cfg := c.cfg
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inc[id]++
	cfg.Self, cfg.Incarnation, cfg.Cluster, cfg.Listen = id, c.inc[id], 7, "127.0.0.1:0"
	cfg.Peers = map[fabric.MemberID]string{}
	for _, other := range c.ids {
		if other != id {
			cfg.Peers[other] = c.relays.Addr(id, other).String()
		}
	}
	if c.secure {
		secure(&cfg)
	}
	p, err := New(cfg, h)
	if err != nil {
		c.tb.Fatal(err)
	}
	c.ports[id] = p
}

func (c *cluster) port(id fabric.MemberID) *Port {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ports[id]
}

func newCluster(tb testing.TB, ids []fabric.MemberID, secure bool, cfg Config) *cluster {
	c := &cluster{tb: tb, ids: ids, cfg: cfg, secure: secure, ports: map[fabric.MemberID]*Port{}, inc: map[fabric.MemberID]uint64{}}
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			tb.Fatal(err)
		}
		return l
	}
	c.relays = fabrictest.NewProxies(func(id fabric.MemberID) net.Addr {
		if p := c.port(id); p != nil {
			return p.Addr()
		}
		return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} // Port 0 refuses connections.
	})
	for _, id := range ids {
		for _, from := range ids {
			if from != id {
				c.relays.Add(from, id, listen())
			}
		}
	}
	return c
}

func TestConformance(t *testing.T) {
	t.Run("clear", func(t *testing.T) { fabrictest.Run(t, factory(false)) })
}

func factory(secure bool) fabrictest.Factory {
	return fabrictest.Factory{
		Name:           "mesh",
		TolerateStalls: true,
		New: func(tb testing.TB, ids []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt fabrictest.Options) *fabrictest.Cluster {
			cfg := Config{RedialAfter: 2 * time.Millisecond, MaxRedialAfter: 20 * time.Millisecond}
			cfg.Stream.MaxFrame, cfg.Stream.TicketTimeout, cfg.Stream.RowInterval = opt.MaxFrame, opt.TicketTimeout, opt.RowInterval
			cfg.DialTimeout = opt.IdleTimeout
			cfg.Stream.KeepAlive = 100 * time.Millisecond
			cfg.Stream.IdleTimeout = opt.IdleTimeout
			for l := range cfg.Stream.Queues {
				cfg.Stream.Queues[l].Bytes = opt.QueueBytes
			}
			c := newCluster(tb, ids, secure, cfg)
			for _, id := range ids {
				c.start(id, handlers[id])
			}
			poll.Until(tb, "all members are connected", c.connected)
			return &fabrictest.Cluster{
				Port:    func(id fabric.MemberID) fabric.Port { return c.port(id) },
				Restart: c.start,
				Kill: func(id fabric.MemberID) {
					c.relays.Blackhole(id)
					c.port(id).Close()
				},
				Cut:     c.relays.Cut,
				Restore: c.relays.Restore,
				Close: func() {
					for _, id := range ids {
						c.port(id).Close()
					}
					c.relays.Close()
				},
			}
		},
	}
}

// connected reports whether all members have both connections to all others.
func (c *cluster) connected() bool {
	for _, id := range c.ids {
		p := c.port(id)
		for _, s := range p.Stats(nil) {
			if !s.Up || p.LastKeepAlive(s.Peer).IsZero() {
				return false
			}
		}
	}
	return true
}

// acceptorConfig configures member 1 for a test that dials it in the role of member 2.
func acceptorConfig() Config {
	return Config{
		Self:        1,
		Incarnation: 1,
		Cluster:     7,
		Listen:      "127.0.0.1:0",
		Peers:       map[fabric.MemberID]string{2: "127.0.0.1:1"},
		DialTimeout: poll.Timeout / 2,
	}
}

func TestInvalidHandshakeIsRefusedWithReason(t *testing.T) {
	p, err := New(acceptorConfig(), nopHandler{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for _, c := range []struct {
		h    hello
		want error
	}{
		{hello{8, 2, 1, 1}, errWrongCluster}, {hello{7, 2, 3, 1}, errWrongMember}, {hello{7, 3, 1, 1}, fabric.ErrUnknownPeer}, {hello{7, 1, 1, 1}, errWrongMember}, {hello{7, 0, 1, 1}, errWrongMember},
	} {
		conn, err := net.Dial("tcp", p.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(poll.Timeout))
		if _, err := conn.Write(c.h.append(nil)); err != nil {
			t.Fatal(err)
		}
		if _, err := readHello(conn); !errors.Is(err, errRefused) || !strings.Contains(err.Error(), c.want.Error()) {
			t.Errorf("handshake %+v: got error %v, want a refusal containing %q", c.h, err, c.want)
		}
		conn.Close()
	}
	conn, err := net.Dial("tcp", p.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(poll.Timeout))
	if _, err := conn.Write([]byte("GET / HTTP/1.1\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	if n, err := conn.Read(make([]byte, 1)); err == nil {
		t.Errorf("a non-mesh client received %d bytes, want none", n)
	}
}

func TestCertificateOfAnotherMemberIsRefused(t *testing.T) {
	cfg := acceptorConfig()
	secure(&cfg)
	p, err := New(cfg, nopHandler{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for id, want := range map[fabric.MemberID]string{2: "", 3: errOther.Error()} {
		client := memberTLS(id)
		client.ServerName = "member-1"
		conn, err := tls.Dial("tcp", p.Addr().String(), client)
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(poll.Timeout))
		h := hello{7, 2, 1, 1}
		if _, err := conn.Write(h.append(nil)); err != nil {
			t.Fatal(err)
		}
		switch _, err := readHello(conn); {
		case want == "" && err != nil:
			t.Errorf("handshake with member 2's own certificate failed: %v", err)
		case want != "" && (!errors.Is(err, errRefused) || !strings.Contains(err.Error(), want)):
			t.Errorf("handshake as member 2 with member 3's certificate: got error %v, want %q", err, want)
		}
		conn.Close()
	}
}

func TestValidateReportsAllErrors(t *testing.T) {
	err := Config{TLS: &tls.Config{}, DialTimeout: -1, MaxHandshakes: -1}.Validate()
	for _, want := range []string{"Listen", "Verify", "certificate", "ClientAuth", "DialTimeout", "MaxHandshakes", "Self"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the validation error does not mention %q: %v", want, err)
		}
	}
	if _, err := New(Config{Self: 1, Incarnation: 1, Listen: "256.0.0.1:1"}, nopHandler{}); err == nil {
		t.Error("New accepted an invalid address")
	}
}

func TestTLSNeedsServerAndClientCertificate(t *testing.T) {
	listens := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, nil }
	dials := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return nil, nil }
	for _, c := range []struct {
		tls  *tls.Config
		want string
	}{
		{&tls.Config{GetCertificate: listens}, "TLS.GetClientCertificate"},
		{&tls.Config{GetClientCertificate: dials}, "TLS.GetCertificate"},
		{&tls.Config{GetCertificate: listens, GetClientCertificate: dials}, ""},
		{&tls.Config{Certificates: make([]tls.Certificate, 1)}, ""},
	} {
		cfg := Config{Self: 1, Incarnation: 1, Listen: "127.0.0.1:0"}
		secure(&cfg)
		c.tls.ClientAuth = cfg.TLS.ClientAuth
		cfg.TLS = c.tls
		if err := cfg.Validate(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got error %v, want one containing %q", err, c.want)
		}
	}
}

func TestRedialBacksOffAfterShortConnections(t *testing.T) {
	cfg := Config{}.withDefaults()
	var pause time.Duration
	for i, c := range []struct{ lasted, want time.Duration }{
		{0, 10 * time.Millisecond}, {0, 20 * time.Millisecond}, {minStableDuration - 1, 40 * time.Millisecond}, {minStableDuration, 10 * time.Millisecond}, {0, 20 * time.Millisecond},
	} {
		if pause = cfg.redialDelay(pause, c.lasted); pause != c.want {
			t.Errorf("step %d: after a connection that lasted %v, redial delay = %v, want %v", i, c.lasted, pause, c.want)
		}
	}
	for range 10 {
		pause = cfg.redialDelay(pause, 0)
	}
	if pause != cfg.MaxRedialAfter {
		t.Errorf("final delay = %v, want MaxRedialAfter", pause)
	}
}

type nopHandler struct{}

func (nopHandler) Deliver(fabric.MemberID, []fabric.Frame) {}
func (nopHandler) Gap(fabric.MemberID, fabric.Gap)         {}
func (nopHandler) Row(fabric.MemberID, fabric.Row)         {}
func (nopHandler) Resolve([]fabric.Resolution)             {}
func (nopHandler) Link(fabric.MemberID, fabric.LinkState)  {}
