package dashboard

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

const (
	// DefaultListen is a loopback address because the page has no authentication.
	DefaultListen = "127.0.0.1:8379"

	// PollInterval is the length of a polling round. Members are polled at the start of each round,
	// and again at the next tick after a change of leader, route, health or peer activity.
	PollInterval = time.Second
	tickInterval = 100 * time.Millisecond
	// minLoginInterval is the minimum time between two logins.
	minLoginInterval = 5 * time.Second
	// viewerTimeout is how long the page counts as open after a browser last fetched its data.
	viewerTimeout = 3 * time.Second

	// maxConnections bounds the number of concurrent HTTP connections; further clients wait.
	maxConnections = 64
)

// Config configures a Dashboard.
type Config struct {
	// Client holds the client URLs of one cluster and the credentials for them. One URL is enough
	// if the other members are reachable at their advertised URLs.
	Client adminclient.Config
	// Listen is the host:port to serve on. The default is DefaultListen.
	Listen string
	// Hosts lists additional names that are accepted in the Host header. IP addresses, localhost
	// and the host of Listen are always accepted.
	Hosts []string
}

// A Dashboard polls a cluster and serves a web page that shows its state.
type Dashboard struct {
	client    *adminclient.Client
	address   *net.TCPAddr
	hosts     []string
	server    *http.Server
	stop      context.CancelFunc
	running   sync.WaitGroup
	needLogin chan struct{} // signaled when a member requires authentication

	mu         sync.Mutex // guards the fields below
	model      *model
	token      string
	lastViewed time.Time // when a browser last fetched the page's data
}

// Start starts serving the page and polling the members. Unreachable members are shown on the page
// and do not cause an error. The caller must close the Dashboard.
func Start(cfg Config) (*Dashboard, error) {
	client, err := adminclient.New(cfg.Client)
	if err != nil {
		return nil, err
	}

	if cfg.Listen == "" {
		cfg.Listen = DefaultListen
	}
	l, err := net.Listen("tcp", cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("dashboard: %w: pass a free host:port to --listen, or port 0 to pick one", err)
	}

	host, _, _ := net.SplitHostPort(cfg.Listen) // already validated by net.Listen
	ctx, stop := context.WithCancel(context.Background())
	d := &Dashboard{
		client:    client,
		address:   l.Addr().(*net.TCPAddr),
		hosts:     append([]string{"localhost", host}, cfg.Hosts...),
		stop:      stop,
		needLogin: make(chan struct{}, 1),
		model:     newModel(client.Endpoints, time.Now()),
	}
	d.server = limit.Server(d.handler())

	d.running.Go(func() { _ = d.server.Serve(netutil.LimitListener(l, maxConnections)) })
	d.running.Go(func() { d.run(ctx) })
	d.running.Go(func() { d.keepLoggedIn(ctx) })
	return d, nil
}

// Close stops serving and polling and waits for all goroutines to exit. It may be called more than
// once.
func (d *Dashboard) Close() {
	d.stop()
	d.server.Close()
	d.running.Wait()
	d.client.Close()
}

// URL returns the address of the page for a browser on this machine.
func (d *Dashboard) URL() string {
	if d.address.IP.IsUnspecified() {
		return fmt.Sprintf("http://localhost:%d/", d.address.Port)
	}
	return "http://" + d.address.String() + "/"
}

// Public reports whether other machines can open the page.
func (d *Dashboard) Public() bool { return !d.address.IP.IsLoopback() }

// Watched reports whether a browser currently has the page open.
func (d *Dashboard) Watched() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.lastViewed) < viewerTimeout
}

// run advances the model on every tick and maintains one poller for each endpoint that the model
// needs. It wakes all pollers at once, so that their reports describe the same moment.
func (d *Dashboard) run(ctx context.Context) {
	pollers := map[string]*poller{}
	t := time.NewTicker(tickInterval)
	defer t.Stop()

	const ticksPerRound = int(PollInterval / tickInterval)
	for n := 0; ctx.Err() == nil; n++ {
		round := n / ticksPerRound
		begins := n%ticksPerRound == 0

		d.mu.Lock()
		pollNow := d.model.advance(time.Now(), begins)
		wanted := d.model.endpoints()
		d.mu.Unlock()

		for endpoint, p := range pollers {
			if !slices.Contains(wanted, endpoint) {
				p.stop()
				delete(pollers, endpoint)
			}
		}

		for _, endpoint := range wanted {
			isNew := pollers[endpoint] == nil
			if isNew {
				pollers[endpoint] = d.startPoller(ctx, endpoint)
			}

			// A poller that waits for a stalled member must not hold up the others.
			if isNew || begins || pollNow {
				trySend(pollers[endpoint].wake, round)
			}
		}
		<-t.C
	}
}

// trySend sends v on c unless the send would block.
func trySend[T any](c chan<- T, v T) {
	select {
	case c <- v:
	default:
	}
}

// keepLoggedIn logs in only when a member demands it, because every login is written to the raft
// log. The token is shared by all pollers. It is also valid at learners, which do not accept
// logins, and while the cluster has no leader.
func (d *Dashboard) keepLoggedIn(ctx context.Context) {
	t := time.NewTicker(minLoginInterval)
	defer t.Stop()
	for {
		select {
		case <-d.needLogin:
			d.login(ctx)
		case <-ctx.Done():
			return
		}

		t.Reset(minLoginInterval)
		select {
		case <-t.C:
		case <-ctx.Done():
		}

		// Discard a pending request, which may have been caused by the previous token.
		select {
		case <-d.needLogin:
		default:
		}
	}
}
