package network

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

// WireMin and WireMax are the oldest and newest versions of the peer protocol that this release
// speaks. Two members use the newest version that both support.
const (
	WireMin = bootstrap.WireMin
	WireMax = bootstrap.WireMax
)

// LinksConfig connects [Links] to the program. Identity and Receiver are required.
type LinksConfig struct {
	// Identity must have an incarnation.
	Identity Identity
	// Features is a set of bits that the protocol defines. Peers see it in Process.Features.
	Features uint64
	// Receiver returns the handler for the port of f. It is called once for each fabric, before the
	// port is opened. The handler's Link method must pass the change to the program's router.
	Receiver func(f *Fabric) fabric.Handler

	// Server describes the program's own HTTP server. By default, Links runs one.
	Server *Server
	// ListenerFailed is called if that default server can accept no more connections.
	ListenerFailed func(error)
	// Membership decides about members that are not peers. By default they are refused.
	Membership bootstrap.Membership
	// HasFallback means that the program has another way to reach its peers, so that NewLinks
	// succeeds even if none of Config.Fabrics can be opened. Direct streams then wait for acks
	// for at least Server.ReadTimeout, so that the fallback needs no standing connections.
	HasFallback bool
	// Bulk asks for the fabric that [Links.Bulk] returns.
	Bulk bool
	// Checked is called after each periodic check of the peers, at least four times a second.
	Checked func()
}

// Links opens a member's fabrics, and keeps an authenticated link to each peer on each of them. It
// chooses no routes. Most programs should use a [Port] instead. The package documentation lists the
// duties of those that do not. Links is safe for concurrent use.
type Links struct {
	cfg     Config
	program LinksConfig
	lg      *slog.Logger
	server  Server
	own     *ownServer // nil if the program runs the server
	local   bootstrap.Local

	fabrics []*Fabric // in order of preference
	stream  *Fabric
	udp     *Fabric // nil unless it is open
	relay   *Fabric // nil if relays are disabled
	bulk    *Fabric // nil without Config.Priority or LinksConfig.Bulk; otherwise the last of fabrics

	// ticker paces the monitor, the stream ports and the program.
	ticker *timing.Ticker
	// lastStall is when the monitor last found that this process had been stalled, for example by
	// SIGSTOP or CPU starvation.
	lastStall timing.Instant

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.Mutex // guards the fields below
	peers map[fabric.MemberID]*Peer
	// A program may remove all peers and add them again, for example after a snapshot. With new tokens, the
	// member would reject each peer until both sides had redialed, and could not use relays in the meantime.
	removed removedPeers[bootstrap.Tokens]
}

// NewLinks opens the listener and the fabrics. It adds no peers. A fabric that cannot be opened is
// skipped, and the reason appears in the log and in Fabric.Err. NewLinks fails if cfg is invalid, if
// the member cannot listen, or if no fabric can be opened. It closes cfg.Listener then.
func NewLinks(cfg Config, program LinksConfig) (*Links, error) {
	l := &Links{
		cfg:     cfg.WithDefaults(),
		program: program,
		peers:   map[fabric.MemberID]*Peer{},
	}
	l.lg = l.cfg.Logger.With(slog.String("local-member-id", program.Identity.ID.String()))
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.ticker = timing.NewTicker(checkInterval(&l.cfg))
	context.AfterFunc(l.ctx, l.ticker.Stop)

	if err := l.open(); err != nil {
		l.cancel()
		l.closeListener()
		l.closeFabrics()
		return nil, err
	}

	l.local.Start(l.bootstrapConfig())
	return l, nil
}

func (l *Links) open() error {
	self := l.program.Identity
	if self.ID == 0 || self.Incarnation == 0 {
		return errors.New("the member's ID or incarnation is 0: use numbers from 1")
	}
	if err := l.cfg.Validate(); err != nil {
		return err
	}

	if s := l.program.Server; s != nil {
		l.server = s.withDefaults(nil)
		return l.openFabrics()
	}

	own, err := listen(self.ID, &l.cfg, l)
	if err != nil {
		return err
	}
	if own.loopback != "" {
		l.lg.Warn(own.loopback)
	}

	l.own = own
	l.server = own.describe(&l.cfg)
	return l.openFabrics()
}

// bootstrapConfig returns the settings of the handshake. The fabrics must be open.
func (l *Links) bootstrapConfig() bootstrap.Config {
	self := l.program.Identity
	cfg := bootstrap.Config{
		ID:             self.ID,
		Cluster:        l.cfg.ClusterID,
		Incarnation:    self.Incarnation,
		Protocol:       self.Protocol,
		Features:       l.program.Features,
		URLs:           l.server.URLs,
		Client:         l.server.Client,
		LocalHost:      l.server.LocalHost,
		Dial:           l.cfg.Dial,
		ClientTLS:      l.server.ClientTLS,
		ServerTLS:      l.server.ServerTLS,
		Verify:         l.cfg.Verify,
		Header:         l.server.Header,
		CheckHeader:    l.server.CheckHeader,
		ReadTimeout:    l.server.ReadTimeout,
		DialLimit:      rate.Limit(l.server.DialRate),
		RetryInterval:  l.cfg.RetryInterval,
		ControlTimeout: l.cfg.ControlTimeout,
		Offers:         map[string]bootstrap.Offer{},
		Stream:         l.stream.stream,
		Priority:       l.cfg.Priority,
		Logger:         l.lg,
		Membership:     l.program.Membership,
	}

	for _, f := range l.fabrics {
		if f.session != nil {
			cfg.Offers[f.Name] = f.session.Offer()
		}
	}
	if l.relay != nil {
		cfg.Relay = l.relay.stream
	}
	if l.bulk != nil {
		cfg.Bulk = l.bulk.stream
		cfg.Offers[FabricBulk] = bootstrap.Offer{}
	}
	return cfg
}

// Start begins to accept connections and to check the peers. Add the known peers first, because a
// peer that is refused waits before it dials again.
func (l *Links) Start() {
	l.wg.Go(l.monitor)
	if l.own != nil {
		l.wg.Go(l.serve)
	}
}

func (l *Links) serve() {
	err := l.own.serve()
	if err == nil {
		return
	}

	l.lg.Error("the peer listener failed; peers cannot connect to this member", slog.Any("error", err))
	if failed := l.program.ListenerFailed; failed != nil {
		failed(err)
	}
}

// ServeHTTP serves the handshakes of peers, for a program that has set LinksConfig.Server.
func (l *Links) ServeHTTP(w http.ResponseWriter, r *http.Request) { l.local.ServeHTTP(w, r) }

// Close stops all peers, closes all connections and ports, and waits for the calls of handlers to
// return. It must be called once, and no peer may be started during or after the call.
func (l *Links) Close() {
	// Close the listener first, so that a peer that sees its connection end finds this member gone.
	l.closeListener()
	l.cancel()

	l.mu.Lock()
	clear(l.peers)
	l.mu.Unlock()

	l.local.Stop()
	l.closeFabrics()
	l.wg.Wait()
}

func (l *Links) closeListener() {
	switch {
	case l.own != nil:
		l.own.close()
	case l.cfg.Listener != nil:
		l.cfg.Listener.Close()
	}
}

// peer returns the started peer with the given ID, or nil.
func (l *Links) peer(id fabric.MemberID) *Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peers[id]
}

func (l *Links) allPeers() []*Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.peers))
}

// FindDuplicate probes the given URLs of this member, and returns the first one at which another
// process with the same member ID responds, or "" if there is none. That happens when a member's
// data was copied.
func (l *Links) FindDuplicate(urls []url.URL) string { return l.local.FindDuplicate(urls) }

// RelayStats counts the connections that a member relays for other members.
type RelayStats = bootstrap.RelayStats

// RelayStats returns the statistics of the connections that this member relays.
func (l *Links) RelayStats() RelayStats { return l.local.RelayStats() }
