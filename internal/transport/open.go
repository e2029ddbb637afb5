package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/limit"
)

// Network describes how a member that is started with Open reaches its peers.
type Network struct {
	// ClusterID identifies the cluster. Members with different IDs reject each other.
	ClusterID uint64
	// Peers maps member IDs to URLs, and includes this member. A URL has the form http://host:port,
	// or https://host:port if TLS is set.
	Peers map[uint64]string
	// Listener accepts the peers' connections. It must not add TLS. If it is nil, the transport
	// listens on the host and port of this member's URL.
	Listener net.Listener
	// Dial connects to the host:port of a peer's URL. As with net.Dialer, ctx limits only the dial
	// and not the connection. Dial must be safe for concurrent use. If it is nil, TCP is used.
	//
	// Only an error that matches syscall.ECONNREFUSED shows that no process serves addr.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS, if not nil, is used both to accept and to dial connections, including relayed ones. Set
	// its ClientAuth and ClientCAs to keep out clients that are not members.
	TLS *tls.Config
	// Fabrics replaces Config.Fabrics. If both are empty, the default is udp and stream, or only
	// stream if Dial is set.
	Fabrics []string
	// Dir holds the transport's state files, whose names begin with "dv-". It is created if
	// necessary. If it is empty, only the files that Config names are written.
	Dir string
	// Logger receives the transport's log messages. If it is nil, nothing is logged.
	Logger *zap.Logger
}

// Raft is the receiver of a transport's messages and reports. It has the methods of rafthttp.Raft.
type Raft interface {
	// Process passes a received message to raft.
	Process(ctx context.Context, m *raftpb.Message) error
	// IsIDRemoved reports whether a member has been removed from the cluster for good. It is called
	// during that member's handshake, and may block briefly.
	IsIDRemoved(id uint64) bool
	// ReportUnreachable reports that a message to a member may have been lost.
	ReportUnreachable(id uint64)
	// ReportSnapshot reports the result of sending a snapshot to a member.
	ReportSnapshot(id uint64, status raft.SnapshotStatus)
}

// Open starts the transport of member id without a fallback, adds the peers and serves the listener.
// r may be called before Open returns. errorC, which may be nil, is used as Transport.ErrorC, and
// also receives an error if the listener fails. It needs a buffer, because the transport does not
// wait for a receiver.
//
// The listener is closed by Stop, or by Open if it fails.
func Open(id uint64, n Network, cfg Config, r Raft, errorC chan error) (_ *Transport, err error) {
	l := n.Listener
	defer func() {
		if err != nil && l != nil {
			l.Close()
		}
	}()
	if err := n.validate(id); err != nil {
		return nil, fmt.Errorf("raftdv: %w", err)
	}
	if n.Dir != "" {
		if err := os.MkdirAll(n.Dir, 0o700); err != nil {
			return nil, fmt.Errorf("raftdv: create Network.Dir: %w", err)
		}
	}
	urls := types.MustNewURLs([]string{n.Peers[id]})
	if l == nil {
		if l, err = net.Listen("tcp", urls[0].Host); err != nil {
			return nil, fmt.Errorf("raftdv: %w: give member %d a free address of this host, or set Network.Listener", err, id)
		}
	}
	t := &Transport{
		Logger:    n.Logger,
		ID:        types.ID(id),
		URLs:      urls,
		ClusterID: types.ID(n.ClusterID),
		Raft:      r,
		ErrorC:    errorC,
		Config:    n.complete(cfg),
		dial:      n.Dial,
		inMemory:  true,
	}
	if n.TLS != nil {
		t.tls = n.TLS.Clone()
		t.tls.NextProtos = nil // The handshake is an HTTP/1.1 upgrade.
	}
	if err := t.Start(); err != nil {
		return nil, err
	}
	for peer, u := range n.Peers {
		if peer != id {
			t.AddPeer(types.ID(peer), []string{u})
		}
	}
	t.serve(l)
	return t, nil
}

// validate returns an error that lists every problem of n as the network of member self.
func (n *Network) validate(self uint64) error {
	var errs []error
	if _, ok := n.Peers[self]; !ok {
		errs = append(errs, fmt.Errorf("Network.Peers has no URL for this member (ID %d): add one", self))
	}
	for _, id := range slices.Sorted(maps.Keys(n.Peers)) {
		if id == 0 {
			errs = append(errs, errors.New("Network.Peers contains the ID 0, which raft reserves: use IDs from 1"))
		}
		if err := n.CheckURL(n.Peers[id]); err != nil {
			errs = append(errs, fmt.Errorf("Network.Peers[%d]: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

// CheckURL returns an error unless u can be the URL of a member of n. Transport.AddPeer panics on a
// malformed URL, so a URL from outside the program must be checked first.
func (n *Network) CheckURL(u string) error {
	scheme, when := "http", "nil"
	if n.TLS != nil {
		scheme, when = "https", "set"
	}
	if urls, err := types.NewURLs([]string{u}); err != nil || urls[0].Scheme != scheme {
		return fmt.Errorf("invalid URL %q: use %s://host:port when Network.TLS is %s", u, scheme, when)
	}
	return nil
}

// complete returns cfg with the settings that follow from n.
func (n *Network) complete(cfg Config) Config {
	switch {
	case len(n.Fabrics) > 0:
		cfg.Fabrics = slices.Clone(n.Fabrics)
	case len(cfg.Fabrics) == 0 && n.Dial != nil:
		cfg.Fabrics = []string{FabricStream}
	}
	if n.Listener != nil {
		if addr, ok := n.Listener.Addr().(*net.TCPAddr); ok {
			cfg.PeerListeners = []string{addr.String()}
		}
	}
	if n.Dir != "" {
		cfg.IncarnationFile = filepath.Join(n.Dir, "dv-incarnation")
		cfg.PeerPositionsFile = filepath.Join(n.Dir, "dv-peers")
		cfg.ViewFile = filepath.Join(n.Dir, "dv-view")
		cfg.EvidenceDir = filepath.Join(n.Dir, "dv-evidence")
	}
	return cfg
}

// serve serves Handler on l until Stop is called.
func (t *Transport) serve(l net.Listener) {
	if t.tls != nil {
		l = tls.NewListener(l, t.tls)
	}
	server := limit.Server(t.Handler())
	server.ErrorLog = zap.NewStdLog(t.lg)
	t.closeServer = func() {
		server.Close()
		l.Close() // The server does not know l until Serve has started.
	}
	t.wg.Go(func() {
		err := server.Serve(l)
		if errors.Is(err, http.ErrServerClosed) {
			return
		}
		t.lg.Error("the peer listener failed; peers cannot connect to this member", t.idField(), zap.Error(err))
		select {
		case t.ErrorC <- fmt.Errorf("raftdv: accept connections from peers: %w", err):
		default:
		}
	})
}
