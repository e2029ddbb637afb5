package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// DefaultListen is a loopback address because the page has no TLS.
	DefaultListen = "127.0.0.1:8379"

	// PollInterval is the time between two polling rounds. After a change of leader, route, health or peer
	// activity, the next round begins sooner, but not within minPollInterval.
	PollInterval    = time.Second
	minPollInterval = 250 * time.Millisecond
	// maxAge is how long after the members were asked their answers count as the present state. It exceeds the
	// length of any round during which this process has run.
	maxAge = survey.MaxPollingRound + PollInterval/2
	// maxHold is the age up to which an assessment stays on the page in place of one that may show a change of
	// leader half done. It leaves the next round the time to end before maxAge.
	maxHold = 3 * PollInterval / 2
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
	// TokenFile names a file with the token that requests must present. It is created if it does not exist. If
	// TokenFile is empty, a random token is required if Client has credentials, and otherwise none.
	TokenFile string
}

// A Dashboard polls a cluster and serves a web page that shows its state.
type Dashboard struct {
	client    *adminclient.Client
	collector *survey.Collector
	address   *net.TCPAddr
	hosts     []string
	token     string // empty if none is required
	server    *http.Server
	stop      context.CancelFunc
	running   sync.WaitGroup
	pollNow   chan struct{} // signaled after an event that the page should show

	mu         sync.Mutex // guards the fields below
	model      *Model
	watching   map[string]bool // the endpoints whose events are being received
	lastViewed time.Time       // when a browser last fetched the page's data
}

// Start starts serving the page and polling the members. Unreachable members are shown on the page
// and do not cause an error. The caller must close the Dashboard.
func Start(cfg Config) (*Dashboard, error) {
	client, err := adminclient.New(cfg.Client)
	if err != nil {
		return nil, err
	}

	token, err := chooseToken(cfg.TokenFile, client.HasCredentials())
	if err != nil {
		return nil, err
	}

	cfg.Listen = cmp.Or(cfg.Listen, DefaultListen)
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
		token:     token,
		stop:      stop,
		collector: survey.NewCollector(client),
		pollNow:   make(chan struct{}, 1),
		model:     NewModel(time.Now()),
		watching:  make(map[string]bool),
	}
	d.server = limit.Server(d.handler())

	d.running.Go(func() { _ = d.server.Serve(netutil.LimitListener(l, maxConnections)) })
	d.running.Go(func() { d.run(ctx) })
	return d, nil
}

// Close stops serving and polling and waits for all goroutines to exit. It may be called more than
// once.
func (d *Dashboard) Close() {
	d.stop()
	d.server.Close()
	d.running.Wait()
	d.collector.Close()
	d.client.Close()
}

// URL returns the address of the page for a browser on this machine. It contains the token, if one is required, and
// ends with a slash.
func (d *Dashboard) URL() string {
	host := d.address.String()
	if d.address.IP.IsUnspecified() {
		host = fmt.Sprint("localhost:", d.address.Port)
	}

	if d.HasToken() {
		return "http://" + host + "/" + d.token + "/"
	}
	return "http://" + host + "/"
}

// HasToken reports whether only those who know the URL can open the page.
func (d *Dashboard) HasToken() bool { return d.token != "" }

// Public reports whether other machines can open the page.
func (d *Dashboard) Public() bool { return !d.address.IP.IsLoopback() }

// Watched reports whether a browser currently has the page open.
func (d *Dashboard) Watched() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.lastViewed) < viewerTimeout
}

// run polls the cluster until ctx ends.
func (d *Dashboard) run(ctx context.Context) {
	t := time.NewTicker(minPollInterval)
	defer t.Stop()

	for ctx.Err() == nil {
		next := time.After(PollInterval)
		t.Reset(minPollInterval)
		d.poll(ctx)

		select {
		case <-next:
		case <-d.pollNow:
			<-t.C
		case <-ctx.Done():
		}
	}
}

func (d *Dashboard) poll(ctx context.Context) {
	a := d.collector.Observe(ctx)

	d.mu.Lock()
	defer d.mu.Unlock()
	if again := d.model.Update(a, time.Now()); again {
		chans.Signal(d.pollNow)
	}

	// Learners refuse the call.
	for _, m := range a.Members {
		if m.State != nil && !m.Learner && !d.watching[m.Endpoint] {
			d.watching[m.Endpoint] = true
			d.running.Go(func() { d.watch(ctx, m.Endpoint) })
		}
	}
}

// watch passes a member's events to the model, which ignores duplicates. It returns at the first error, and
// the next poll starts it again.
func (d *Dashboard) watch(ctx context.Context, endpoint string) {
	tracker := new(electionTracker)
	_ = d.collector.Watch(ctx, endpoint, func(e *status.Event) {
		d.mu.Lock()
		defer d.mu.Unlock()

		if changed := d.model.event(tracker, e); changed {
			chans.Signal(d.pollNow)
		}
	})

	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.watching, endpoint)
}
