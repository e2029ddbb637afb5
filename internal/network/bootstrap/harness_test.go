package bootstrap

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testlog"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// memory is the network of the test that is running in virtual time. While it is nil, newMember uses
// the kernel's sockets.
var memory *memnet.Network

// virtual runs f in virtual time, on a new network in memory. The calling test must not be parallel.
func virtual(t *testing.T, f func(*testing.T)) {
	memory = new(memnet.Network)
	defer func() { memory = nil }()

	synctest.Test(t, func(t *testing.T) {
		// The clock stops when the test ends, so let the goroutines that wait for a timeout exit first.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		f(t)
	})
}

// runVirtual runs f as a subtest in virtual time.
func runVirtual(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { virtual(t, f) })
}

// listen opens a peer listener, which is closed when the test ends.
func listen(t *testing.T, scheme, addr string, info transport.TLSInfo) net.Listener {
	t.Helper()

	var l net.Listener
	var err error
	if memory == nil {
		// Only etcd's own listener checks a client's certificate against its address.
		timeouts := transport.WithTimeout(poll.Timeout, poll.Timeout)
		l, err = transport.NewListenerWithOpts(addr, scheme, transport.WithTLSInfo(&info), timeouts)
	} else {
		l, err = memory.Listen(addr)
		if err == nil && !info.Empty() {
			l, err = transport.NewTLSListener(l, &info)
		}
	}
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { l.Close() })
	return l
}

const (
	testCluster            = 0xc1
	testFeatures    uint64 = 0b11
	testReadTimeout        = 5 * time.Second
)

// mustURLs parses valid URLs.
func mustURLs(texts ...string) URLs { return URLs(types.MustNewURLs(texts)) }

// A member is a test member. It consists of a Local, a peer listener that serves it, and the
// ports that carry its connections.
type member struct {
	Local
	id       fabric.MemberID
	url      string
	removed  fabric.MemberID // a member that was removed from the cluster
	handlers sync.Map        // maps fabric.MemberID to *testHandler
}

func (m *member) IsRemoved(id fabric.MemberID) bool         { return id == m.removed }
func (m *member) DialedByUnknown(fabric.MemberID, []string) {}
func (m *member) ReportedRemoved()                          {}

// testHandler is a Handler that returns preset link state and records the events that it receives.
type testHandler struct {
	mu        sync.Mutex // guards the fields below
	link      Link
	direct    bool
	relays    []fabric.MemberID
	asked     func() // called by Relays, if set
	met       []Process
	failed    []error
	noProcess bool // from the last call to Failed
	died      int
}

func (k *testHandler) with(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *testHandler) Handshake(p Process) { k.with(func() { k.met = append(k.met, p) }) }
func (k *testHandler) Connected(bool)      {}
func (k *testHandler) Responded()          {}

func (k *testHandler) Failed(err error, noProcess bool) {
	k.with(func() {
		k.failed = append(k.failed, err)
		k.noProcess = noProcess
	})
}

func (k *testHandler) Died() { k.with(func() { k.died++ }) }

func (k *testHandler) Link() (l Link) {
	k.with(func() { l = k.link })
	return l
}

func (k *testHandler) Relays() (direct bool, relays []fabric.MemberID) {
	var asked func()
	k.with(func() {
		direct = k.direct
		relays = k.relays
		asked = k.asked
	})
	if asked != nil {
		asked()
	}
	return direct, relays
}

// frames is a fabric.Handler that ignores all events.
type frames struct{}

func (frames) Deliver(fabric.MemberID, []fabric.Frame) {}
func (frames) Gap(fabric.MemberID, fabric.Gap)         {}
func (frames) Row(fabric.MemberID, fabric.Row)         {}
func (frames) Resolve([]fabric.Resolution)             {}
func (frames) Link(fabric.MemberID, fabric.LinkState)  {}

type options struct {
	addr   string // default 127.0.0.1:0
	tls    transport.TLSInfo
	logger *slog.Logger
	wrap   func(http.Handler) http.Handler
	bulk   bool // use bulk connections
	// dial, if not nil, dials in virtual time in place of Config.Dial, so that the member has standby connections.
	dial dialFunc
}

// newMember starts a member that has no peers.
func newMember(t *testing.T, id fabric.MemberID, o options) *member {
	t.Helper()
	scheme := "http"
	if !o.tls.Empty() {
		scheme = "https"
	}
	if o.addr == "" {
		o.addr = "127.0.0.1:0"
	}
	if o.logger == nil {
		o.logger = testlog.Slog(t, slog.LevelWarn).With("member", id)
	}

	l := listen(t, scheme, o.addr, o.tls)
	m := &member{id: id, url: scheme + "://" + l.Addr().String()}
	detached := func(peer fabric.MemberID, d stream.Direction, why error) {
		if p := m.peer(peer); p != nil && d == stream.Receiving {
			p.Ended(why)
		}
	}
	port := func() *stream.Port {
		p, err := stream.New(stream.Config{Self: id, Incarnation: 10 + uint64(id), Detached: detached}, frames{})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}

	cfg := Config{
		ID:          id,
		Cluster:     testCluster,
		Incarnation: 10 + uint64(id),
		Protocol:    "test",
		Features:    testFeatures,
		URLs:        mustURLs(m.url),
		LocalHost:   o.tls.LocalAddr,
		ClientTLS:   o.tls.ClientConfig,
		ServerTLS: func() (*tls.Config, error) {
			server, err := o.tls.ServerConfig()
			if err == nil {
				o.tls.ConfigureCRLVerification(server)
			}
			return server, err
		},
		Header: http.Header{"X-Test": {"yes"}},
		CheckHeader: func(h http.Header) error {
			if h.Get("X-Test") != "yes" {
				return errors.New("X-Test is missing")
			}
			return nil
		},
		ReadTimeout:    poll.Timeout,
		DialLimit:      rate.Every(10 * time.Millisecond),
		RetryInterval:  time.Second,
		ControlTimeout: time.Second,
		Offers:         map[string]Offer{"udp": {}},
		Stream:         port(),
		Relay:          port(),
		Logger:         o.logger,
		Membership:     m,
	}
	if o.bulk {
		bulk, err := stream.New(stream.Config{Self: id, Incarnation: cfg.Incarnation}, frames{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { bulk.Close() })

		cfg.Bulk = bulk
		cfg.Offers[BulkOffer] = Offer{}
	}
	if memory != nil {
		cfg.Dial = memory.Dial
		cfg.ReadTimeout = testReadTimeout
	}

	client, err := transport.NewTimeoutTransport(o.tls, 0, cfg.ReadTimeout, cfg.ReadTimeout)
	if err != nil {
		t.Fatal(err)
	}
	if o.dial != nil {
		cfg.Dial = nil
		client.DialContext = o.dial
	}
	cfg.Client = client
	m.Start(cfg)

	var h http.Handler = &m.Local
	if o.wrap != nil {
		h = o.wrap(h)
	}
	srv := &http.Server{Handler: h}
	var serving sync.WaitGroup
	serving.Go(func() { srv.Serve(l) })
	t.Cleanup(func() {
		m.Stop()
		cfg.Stream.Close()
		cfg.Relay.Close()
		srv.Close()
		serving.Wait()
	})
	return m
}

// add adds and starts a peer with the given URL.
func (m *member) add(id fabric.MemberID, url string) (*Peer, *testHandler) {
	k := new(testHandler)
	m.handlers.Store(id, k)
	p := m.NewPeer(id, mustURLs(url), k)
	m.cfg.Stream.AddPeer(id)
	m.cfg.Relay.AddPeer(id)
	if m.cfg.Bulk != nil {
		m.cfg.Bulk.AddPeer(id)
	}
	p.Start()
	return p, k
}

func (m *member) handler(id fabric.MemberID) *testHandler {
	k, _ := m.handlers.Load(id)
	return k.(*testHandler)
}

// startMembers starts members 1 to len(options), and waits until all pairs are directly connected
// and authenticated.
func startMembers(t *testing.T, options ...options) (members []*member) {
	t.Helper()
	for i, o := range options {
		members = append(members, newMember(t, fabric.MemberID(i+1), o))
	}

	for _, m := range members {
		for _, other := range members {
			if m != other {
				_, k := m.add(other.id, other.url)
				k.with(func() {
					k.direct = true
					k.link.Direct = true
					k.link.For = time.Hour
				})
			}
		}
	}

	for _, m := range members {
		for _, other := range members {
			if m != other {
				poll.Until(t, "the members are authenticated", func() bool {
					other.peer(m.id).Authenticate() // In production, package network calls this periodically.
					return m.peer(other.id).State().Authenticated
				})
			}
		}
	}
	return members
}

// silence returns a listener that accepts connections and never responds.
func silence(t *testing.T) net.Listener {
	t.Helper()
	return listen(t, "http", "127.0.0.1:0", transport.TLSInfo{}) // A dial succeeds without Accept.
}
