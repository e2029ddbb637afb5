package bootstrap

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric/stream"
)

// Config describes the local member and how it dials its peers. TLS, TLSConfig, Dial, DialTimeout,
// ReadTimeout and Relay are optional.
type Config struct {
	ID, Cluster types.ID
	Incarnation uint64
	// Features is the set of enabled features.
	Features Feature
	// URLs are this member's own peer URLs.
	URLs types.URLs
	TLS  transport.TLSInfo
	// TLSConfig, if not nil, is used instead of TLS, both to dial and to accept relayed connections.
	TLSConfig *tls.Config
	// Dial, if not nil, connects to the host:port of a peer URL instead of TCP. HTTP proxies are not
	// used then.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// ReadTimeout limits the wait for the response to a dial. The default is DefaultReadTimeout.
	ReadTimeout time.Duration
	// DialTimeout limits the time to connect to a peer. Zero means no limit.
	DialTimeout time.Duration
	// DialLimit limits the rate of dials to each peer.
	DialLimit rate.Limit
	// StockRetry is the pause before redialing a peer that lacks this transport.
	StockRetry time.Duration
	// ControlTimeout is how long a control stream may be silent before it is considered dead.
	ControlTimeout time.Duration
	// Offers holds the addresses at which peers can reach this member over udp, shm and verbs, by
	// fabric name.
	Offers map[string]Offer
	// Stream carries the frames of direct control streams, and Relay those of relayed control
	// streams. If Relay is nil, this member neither uses relays nor acts as one.
	Stream, Relay *stream.Port
	Logger        *zap.Logger

	// IsRemoved reports whether a member was removed from the cluster.
	IsRemoved func(id uint64) bool
	// AddRemote is called when a member that is not yet a known peer dials this member.
	AddRemote func(id types.ID, urls []string)
	// ErrorC receives ErrRemoved when a peer reports that this member was removed.
	ErrorC chan<- error
}

// Local is the local member's side of the handshake. The zero value has no peers and must be
// started with Start. After Start, Local is safe for concurrent use.
type Local struct {
	cfg        Config
	lg         *zap.Logger
	dialer     *http.Transport
	instance   []byte
	refused    rate.Sometimes // limits log messages about dials from unknown members
	relayConns relayConns

	ctx    context.Context
	cancel context.CancelFunc

	mu    sync.Mutex // guards peers
	peers map[types.ID]*Peer
}

// Start initializes l. It fails if the TLS configuration is invalid.
func (l *Local) Start(cfg Config) error {
	cfg.ReadTimeout = cmp.Or(cfg.ReadTimeout, DefaultReadTimeout)
	dialer, err := cfg.newDialer()
	if err != nil {
		return fmt.Errorf("peer TLS: %w", err)
	}
	l.cfg, l.dialer, l.instance, l.peers = cfg, dialer, randomBytes(16), map[types.ID]*Peer{}
	l.lg = cfg.Logger.With(zap.String("local-member-id", cfg.ID.String()))
	l.refused.Interval = refuseLogEvery
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return nil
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
func (l *Local) peer(id types.ID) *Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peers[id]
}

// RelayStats counts the connections that this member relays for other members.
type RelayStats struct {
	Open  int
	Made  uint64 // connections opened since Start
	Bytes uint64 // bytes forwarded since Start
}

// RelayStats returns the statistics of the connections that this member relays.
func (l *Local) RelayStats() RelayStats {
	return RelayStats{l.relayConns.count(), l.relayConns.opened.Load(), l.relayConns.bytes.Load()}
}
