package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/soheilhy/cmux"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/integration/rig/task"
)

const (
	clusterID = types.ID(0xc1)
	// readyTimeout bounds how long members may take to connect to each other.
	readyTimeout = 15 * time.Second
	readyPoll    = 5 * time.Millisecond
	// readyPolls is the number of consecutive polls that must find the members ready. One poll is
	// not enough, because a stream is counted shortly before rafthttp starts to use it.
	readyPolls = 3
	// peerReadTimeout is the read timeout of etcd's peer servers.
	peerReadTimeout     = 5 * time.Minute
	shutdownTimeout     = 2 * time.Second
	defaultStallTimeout = 5 * time.Second
)

// A system is a transport implementation under test.
type system struct {
	name string
	open func(memberParams) (rafthttp.Transporter, error)
	// ready returns nil if the member's messages use the transport that is being measured and not a
	// fallback. Otherwise it returns an error that describes what is missing.
	ready func(*member) error
	// diagnostics describes the message losses that a member's transport has recorded. It may be
	// nil.
	diagnostics func(*member) string
	// needsDir reports whether the members need a shared directory.
	needsDir bool
}

// memberParams holds the parameters for opening one transport.
type memberParams struct {
	id   types.ID
	urls types.URLs
	tls  transport.TLSInfo
	raft rafthttp.Raft
	// dir is a directory that all members share. It is empty unless the transport needs one.
	dir string
}

// A group holds the members of a cluster that run in this process.
type group struct {
	sys     *system
	members []*member
	// index is the index of the last entry that was sent. It keeps increasing across measurements.
	index uint64
	// stallTimeout is how long a measurement may make no progress before it fails.
	stallTimeout time.Duration
	dir          string // the shared directory, which close removes
}

// A member is a transport together with its peer server.
type member struct {
	id      types.ID
	urls    types.URLs
	node    *node
	tr      rafthttp.Transporter
	server  *peerServer
	streams streamCount
	peers   int
}

// unwrapped returns the member's transport without any fault-injecting wrappers.
func (m *member) unwrapped() rafthttp.Transporter {
	tr := m.tr
	for {
		w, wrapped := tr.(interface{ unwrap() rafthttp.Transporter })
		if !wrapped {
			return tr
		}
		tr = w.unwrap()
	}
}

// openGroup starts n members and returns when they are connected.
func openGroup(ctx context.Context, sys *system, n int, tls *transport.TLSInfo) (_ *group, err error) {
	g := &group{sys: sys, stallTimeout: defaultStallTimeout}
	defer func() {
		if err != nil {
			g.close()
		}
	}()
	if sys.needsDir {
		if g.dir, err = os.MkdirTemp("", "raftdv-bench-"); err != nil {
			return nil, fmt.Errorf("%s: create the members' shared directory: %w", sys.name, err)
		}
	}
	for i := range n {
		m, err := g.openMember(types.ID(i+1), n, tls)
		if m != nil {
			g.members = append(g.members, m)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: open member %d: %w", sys.name, i+1, err)
		}
	}
	for _, m := range g.members {
		for _, p := range g.members {
			if p != m {
				m.tr.AddPeer(p.id, p.urls.StringSlice())
			}
		}
	}
	return g, g.waitReady(ctx)
}

func (g *group) openMember(id types.ID, n int, tls *transport.TLSInfo) (*member, error) {
	m := &member{id: id, node: newNode(), peers: n - 1}
	var err error
	if m.server, m.urls, err = listen(tls); err != nil {
		return nil, err
	}
	return m, g.startMember(m, tls)
}

// startMember starts the transport of a member that has its listener.
func (g *group) startMember(m *member, tls *transport.TLSInfo) (err error) {
	params := memberParams{id: m.id, urls: m.urls, raft: m.node, dir: g.dir}
	if tls != nil {
		params.tls = *tls
	}
	if m.tr, err = g.sys.open(params); err != nil {
		return err
	}
	if err = m.tr.Start(); err != nil {
		m.tr = nil
		return err
	}
	m.server.serve(m.streams.wrap(m.tr.Handler()))
	return nil
}

func (g *group) waitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for found := 0; ; {
		err := g.ready()
		if found++; err != nil {
			found = 0
		}
		if found == readyPolls {
			return nil
		}
		if !task.Sleep(ctx, readyPoll) {
			return fmt.Errorf("%s: members are not connected: %w: %w", g.sys.name, context.Cause(ctx), err)
		}
	}
}

// ready returns nil if all members use the transport that is being measured. It is also called
// after each measurement, because falling back to another transport would invalidate the result.
func (g *group) ready() error {
	var errs []error
	for _, m := range g.members {
		if err := g.sys.ready(m); err != nil {
			errs = append(errs, fmt.Errorf("member %s: %w", m.id, err))
		}
	}
	return errors.Join(errs...)
}

// diagnostics describes the message losses that the members have recorded, for use in error
// messages.
func (g *group) diagnostics() string {
	var text strings.Builder
	fmt.Fprintf(&text, "peers were reported unreachable %d times", g.unreachable())
	for _, m := range g.members {
		if g.sys.diagnostics == nil {
			break
		}
		if s := g.sys.diagnostics(m); s != "" {
			fmt.Fprintf(&text, "; member %s: %s", m.id, s)
		}
	}
	return text.String()
}

func (g *group) unreachable() (n uint64) {
	for _, m := range g.members {
		n += m.node.unreachable.Load()
	}
	return n
}

func (g *group) leader() *member      { return g.members[0] }
func (g *group) followers() []*member { return g.members[1:] }

func (g *group) close() {
	for _, m := range g.members {
		if m.tr != nil {
			m.tr.Stop()
		}
	}
	for _, m := range g.members {
		m.server.close()
	}
	if g.dir != "" {
		os.RemoveAll(g.dir)
	}
}

// A peerServer serves peer requests in the same way as servePeers in etcd's embed package.
type peerServer struct {
	l   net.Listener
	mux cmux.CMux
	srv *http.Server
	wg  sync.WaitGroup
}

func listen(tls *transport.TLSInfo) (*peerServer, types.URLs, error) {
	scheme := "http"
	opts := []transport.ListenerOption{transport.WithTimeout(rafthttp.ConnReadTimeout, rafthttp.ConnWriteTimeout)}
	if tls != nil {
		scheme = "https"
		opts = append(opts, transport.WithTLSInfo(tls))
	}
	l, err := transport.NewListenerWithOpts("127.0.0.1:0", scheme, opts...)
	if err != nil {
		return nil, nil, fmt.Errorf("listen for peers: %w", err)
	}
	return &peerServer{l: l}, types.URLs{url.URL{Scheme: scheme, Host: l.Addr().String()}}, nil
}

func (s *peerServer) serve(h http.Handler) {
	s.mux = cmux.New(s.l)
	s.srv = &http.Server{Handler: h, ReadTimeout: peerReadTimeout, ErrorLog: log.New(io.Discard, "", 0)}
	any := s.mux.Match(cmux.Any())
	s.wg.Go(func() { _ = s.srv.Serve(any) })
	s.wg.Go(func() { _ = s.mux.Serve() })
}

func (s *peerServer) close() {
	if s.srv != nil {
		ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		_ = s.srv.Shutdown(ctx)
		cancel()
		s.srv.Close()
		s.mux.Close()
	}
	s.l.Close()
	s.wg.Wait()
}
