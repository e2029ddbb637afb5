package bootstrap

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
)

// Config describes the local member and how it dials its peers. A field is required unless its
// comment says otherwise.
type Config struct {
	ID          fabric.MemberID
	Cluster     uint64
	Incarnation uint64
	// Protocol names what the members send over the mesh. The empty name matches every other.
	Protocol string
	// Features is the set of that protocol's enabled features.
	Features uint64
	// URLs are this member's own peer URLs.
	URLs URLs

	// Client dials peers directly. Start takes it over and modifies it.
	Client *http.Transport
	// LocalHost, if not empty, is the source address of the connections that this member relays.
	LocalHost string
	// Dial, if not nil, replaces the dialer of Client. HTTP proxies are not used then.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// ClientTLS and ServerTLS configure the two ends of a connection through a relay.
	ClientTLS func() (*tls.Config, error)
	ServerTLS func() (*tls.Config, error)
	// Verify, if not nil, checks that a certificate belongs to a member.
	Verify func(fabric.MemberID, tls.ConnectionState) error
	// Header, which may be nil, is added to every request and response.
	Header http.Header
	// CheckHeader, if not nil, refuses a peer's request by returning an error.
	CheckHeader func(http.Header) error

	// ReadTimeout limits the wait for the response to a dial.
	ReadTimeout time.Duration
	// DialLimit limits the rate of dials to each peer.
	DialLimit rate.Limit
	// RetryInterval is the pause before redialing an incompatible peer.
	RetryInterval time.Duration
	// ControlTimeout is how long a control stream may be silent before it is considered dead.
	ControlTimeout time.Duration
	// Offers holds the addresses at which peers can reach this member over udp, shm and verbs, by
	// fabric name.
	Offers map[string]Offer
	// Stream carries the frames of direct control streams, and Relay those of relayed control
	// streams. If Relay is nil, this member neither uses relays nor acts as one.
	Stream *stream.Port
	Relay  *stream.Port
	// Bulk, if not nil, carries the frames of bulk connections. Offers must then contain BulkOffer.
	Bulk *stream.Port
	// Priority, if not zero, is the socket priority of all connections except those of Bulk.
	Priority int
	Logger   *slog.Logger

	// Membership, if not nil, decides about members that are not peers.
	Membership Membership
}

// Membership lets a program whose members change take part in handshakes. Its methods are called
// concurrently, and may block briefly.
type Membership interface {
	// IsRemoved reports whether a member has been removed for good. Its dials are refused with that
	// reason.
	IsRemoved(id fabric.MemberID) bool
	// DialedByUnknown reports a refused dial by a member that is not a peer. The arguments are
	// unverified claims. The member will dial again.
	DialedByUnknown(id fabric.MemberID, urls []string)
	// ReportedRemoved is called when a peer responds that this member has been removed.
	ReportedRemoved()
}

// fixedMembership is the default Membership, which accepts only peers.
type fixedMembership struct{}

func (fixedMembership) IsRemoved(fabric.MemberID) bool            { return false }
func (fixedMembership) DialedByUnknown(fabric.MemberID, []string) {}
func (fixedMembership) ReportedRemoved()                          {}

// Local is the local member's side of the handshake. The zero value has no peers and must be
// started with Start. After Start, Local is safe for concurrent use.
type Local struct {
	cfg        Config
	lg         *slog.Logger
	dialer     *http.Transport
	instance   []byte
	refused    refusalLog // for dials from unknown members
	unmarked   sync.Once  // limits log messages about connections without the priority
	relayConns relayConns
	relayDials *rate.Limiter // shared by all peers; see memberRelayDials

	ctx    context.Context
	cancel context.CancelFunc

	mu    sync.Mutex // guards peers
	peers map[fabric.MemberID]*Peer
}

// Start initializes l.
func (l *Local) Start(cfg Config) {
	if cfg.Membership == nil {
		cfg.Membership = fixedMembership{}
	}

	l.cfg = cfg
	l.lg = cfg.Logger
	l.dialer = cfg.newDialer()
	l.dialer.DialContext = l.marking(l.dialer.DialContext)
	l.instance = randomBytes(instanceLen)
	l.relayDials = rate.NewLimiter(memberRelayDials, memberRelayDials)
	l.peers = map[fabric.MemberID]*Peer{}
	l.ctx, l.cancel = context.WithCancel(context.Background())
}

// Stop cancels all pending dials, closes the connections that this member relays, and waits for its
// goroutines. Established control streams close when their ports are closed.
func (l *Local) Stop() {
	l.mu.Lock()
	peers := l.peers
	l.peers = nil
	l.mu.Unlock()

	l.cancel()
	l.relayConns.stop()
	for _, p := range peers {
		p.Stop()
	}
	l.dialer.CloseIdleConnections()
}

// peer returns the peer with the given ID, or nil.
func (l *Local) peer(id fabric.MemberID) *Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peers[id]
}

// RelayStats counts the connections that this member relays for other members.
type RelayStats struct {
	Open  int
	Made  uint64 // connections opened since Start
	Bytes uint64 // bytes forwarded by connections that have closed
}

// RelayStats returns the statistics of the connections that this member relays.
func (l *Local) RelayStats() RelayStats {
	return RelayStats{
		Open:  l.relayConns.count(),
		Made:  l.relayConns.opened.Load(),
		Bytes: l.relayConns.bytes.Load(),
	}
}
