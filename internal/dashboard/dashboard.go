package dashboard

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/raftdv/dv/internal/adminclient"
)

const (
	// DefaultListen is on loopback: the page asks nobody for a password.
	DefaultListen = "127.0.0.1:8379"

	// Members are asked every PollInterval, and after a step in which one had news.
	PollInterval = time.Second
	tickInterval = 100 * time.Millisecond
	// minLoginInterval is the least time between two logins.
	minLoginInterval = 5 * time.Second
	// viewerTimeout is how long a page counts as open after it has asked.
	viewerTimeout = 3 * time.Second

	// maxConnections are served at a time; others wait. httpTimeout ends those that are slow or idle.
	maxConnections = 64
	httpTimeout    = 10 * time.Second
	maxHeader      = 64 << 10
)

// Config says what to show, and where.
type Config struct {
	// Client has client URLs of one cluster. One is enough if the members can be reached at the URLs that they advertise.
	Client adminclient.Config
	// Listen is host:port. Default DefaultListen.
	Listen string
	// Hosts are the names by which browsers may ask for the page, besides localhost, the host of Listen and IP addresses.
	Hosts []string
}

// A Dashboard watches a cluster and serves its page.
type Dashboard struct {
	client    *adminclient.Client
	address   *net.TCPAddr
	hosts     []string
	server    *http.Server
	stop      context.CancelFunc
	running   sync.WaitGroup
	needLogin chan struct{} // a member wants a login

	mu         sync.Mutex // guards the fields below
	model      *model
	token      string
	lastViewed time.Time // when a page has last asked
}

// Start listens, and begins to ask members. Members that do not answer are no error: the page says so. The caller closes the
// Dashboard.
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
		return nil, fmt.Errorf("dashboard: %w: give --listen a host:port that is free; port 0 finds one", err)
	}
	host, _, _ := net.SplitHostPort(cfg.Listen) // Listen has checked it
	ctx, stop := context.WithCancel(context.Background())
	d := &Dashboard{
		client: client, address: l.Addr().(*net.TCPAddr), hosts: append([]string{"localhost", host}, cfg.Hosts...),
		stop: stop, needLogin: make(chan struct{}, 1), model: newModel(client.Endpoints, time.Now()),
	}
	d.server = &http.Server{Handler: d.handler(), ReadTimeout: httpTimeout, WriteTimeout: httpTimeout, MaxHeaderBytes: maxHeader}
	d.running.Go(func() { d.server.Serve(netutil.LimitListener(l, maxConnections)) })
	d.running.Go(func() { d.run(ctx) })
	d.running.Go(func() { d.keepLoggedIn(ctx) })
	return d, nil
}

// Close returns when nothing is served or asked any more. It may be called again.
func (d *Dashboard) Close() {
	d.stop()
	d.server.Close()
	d.running.Wait()
	d.client.Close()
}

// URL is where a browser on this machine finds the page.
func (d *Dashboard) URL() string {
	if d.address.IP.IsUnspecified() {
		return fmt.Sprintf("http://localhost:%d/", d.address.Port)
	}
	return "http://" + d.address.String() + "/"
}

// Public reports whether other machines can open the page.
func (d *Dashboard) Public() bool { return !d.address.IP.IsLoopback() }

// Watched reports whether somebody has the page open.
func (d *Dashboard) Watched() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.lastViewed) < viewerTimeout
}

// run advances the model, keeps a source for each endpoint that it wants, and wakes all of them together: what they report is
// then of one moment.
func (d *Dashboard) run(ctx context.Context) {
	pollers := map[string]*poller{}
	t := time.NewTicker(tickInterval)
	defer t.Stop()
	for n := 0; ctx.Err() == nil; n++ {
		round, begins := n/int(PollInterval/tickInterval), n%int(PollInterval/tickInterval) == 0
		d.mu.Lock()
		pollNow := d.model.advance(time.Now(), begins)
		wanted := d.model.endpoints()
		d.mu.Unlock()
		maps.DeleteFunc(pollers, func(endpoint string, s *poller) bool {
			gone := !slices.Contains(wanted, endpoint)
			if gone {
				s.stop()
			}
			return gone
		})
		for _, endpoint := range wanted {
			if pollers[endpoint] == nil {
				pollers[endpoint] = d.startPoller(ctx, endpoint)
			} else if !begins && !pollNow {
				continue
			}
			trySend(pollers[endpoint].wake, round)
		}
		<-t.C
	}
}

// trySend sends unless the receiver has something to do already.
func trySend[T any](c chan<- T, v T) {
	select {
	case c <- v:
	default:
	}
}

// keepLoggedIn logs in when a member asks for it, and not before: a login is written to raft's log. All members take the token,
// also learners, at which nobody can log in, and also while there is no leader.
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
		select {
		case <-d.needLogin: // it may be about the token before
		default:
		}
	}
}
