package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testlog"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
)

const testCluster = 0xc1

// settleTime is how long package compat keeps rafthttp running after it was last needed.
const settleTime = 7 * time.Second

// recorder is a rafthttp.Raft that records all messages and reports.
type recorder struct {
	mu          sync.Mutex
	changed     sync.Cond
	got         []*raftpb.Message
	unreachable map[uint64]int
	snapshots   map[uint64][]raft.SnapshotStatus
	removed     map[uint64]bool
	// process, if set, is called for each message. The message is recorded unless process fails.
	process func(context.Context, *raftpb.Message) error
}

func newRecorder() *recorder {
	r := &recorder{
		unreachable: map[uint64]int{},
		snapshots:   map[uint64][]raft.SnapshotStatus{},
		removed:     map[uint64]bool{},
	}
	r.changed.L = &r.mu
	return r
}

func (r *recorder) Process(ctx context.Context, m *raftpb.Message) error {
	r.mu.Lock()
	process := r.process
	r.mu.Unlock()

	if process != nil {
		if err := process(ctx, m); err != nil {
			return err
		}
	}
	r.update(func() { r.got = append(r.got, m) })
	return nil
}

func (r *recorder) IsIDRemoved(id uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.removed[id]
}

func (r *recorder) ReportUnreachable(id uint64) { r.update(func() { r.unreachable[id]++ }) }

func (r *recorder) ReportSnapshot(id uint64, s raft.SnapshotStatus) {
	r.update(func() { r.snapshots[id] = append(r.snapshots[id], s) })
}

// received is like has, for a caller that does not hold r.mu.
func (r *recorder) received(match func(*raftpb.Message) bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.has(match)
}

func (r *recorder) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	r.changed.Broadcast()
}

// wait blocks until ok returns true. It calls ok with r.mu held.
func (r *recorder) wait(t testing.TB, what string, ok func() bool) {
	t.Helper()
	expired := false
	timer := time.AfterFunc(poll.Timeout, func() { r.update(func() { expired = true }) })
	defer timer.Stop()

	r.mu.Lock()
	defer r.mu.Unlock()
	for !ok() {
		if expired {
			t.Fatalf("timed out after %v waiting until %s", poll.Timeout, what)
		}
		r.changed.Wait()
	}
}

// has reports whether a recorded message matches. The caller must hold r.mu.
func (r *recorder) has(match func(*raftpb.Message) bool) bool {
	return slices.ContainsFunc(r.got, match)
}

// WithRafthttp calls compat.New, which these tests cannot import because it imports this package.
// It is set in etcdcompat_test.go.
var WithRafthttp func(*rafthttp.Transport, Config) (rafthttp.Transporter, *Transport)

// node is a test member: a transport and the HTTP server at its peer URL.
type node struct {
	id       types.ID
	raft     *recorder
	tr       rafthttp.Transporter
	dv       *Transport // nil for a stock rafthttp member
	url      string
	listener net.Listener
	conns    *connTracker
	srv      *http.Server
	errorC   chan error
	snapDir  string
	logger   *zap.Logger
}

func (n *node) member() fabric.MemberID { return fabric.MemberID(n.id) }

type nodeOptions struct {
	host   string // the default is 127.0.0.1
	stock  bool
	config Config
	tls    transport.TLSInfo
	unix   string // Unix socket path, or empty for TCP
	lookup func(context.Context, string, string) ([]netip.Addr, error)
	wrap   func(http.Handler) http.Handler // wraps the transport's handler
	core   zapcore.Core                    // replaces the test's log
	logged func(zapcore.Entry) error       // called for log entries at warning level and above

	accepted func(net.Conn) net.Conn // wraps each connection that the node accepts
}

// newNode returns a node that is listening but not started.
func newNode(t testing.TB, id types.ID, o nodeOptions) *node {
	t.Helper()
	n := &node{id: id, raft: newRecorder(), errorC: make(chan error, 4), snapDir: t.TempDir()}
	n.listen(t, cmp.Or(o.host, "127.0.0.1")+":0", o)
	return n
}

func (n *node) listen(t testing.TB, addr string, o nodeOptions) {
	t.Helper()
	scheme := "http"
	if !o.tls.Empty() {
		scheme = "https"
	}
	if o.unix != "" {
		scheme = "unix"
		addr = o.unix
	}

	l := peertest.ListenLikeEtcd(t, scheme, addr, o.tls)
	n.conns = &connTracker{Listener: l, wrap: o.accepted}
	n.listener = n.conns
	n.url = scheme + "://" + l.Addr().String()
	if o.unix != "" {
		n.url = "unix://" + o.unix
	}
}

func (n *node) start(t testing.TB, o nodeOptions) {
	t.Helper()
	n.logger = testlog.New(t, zap.WarnLevel).Named(n.id.String())
	if o.core != nil {
		n.logger = zap.New(o.core)
	}
	if o.logged != nil {
		n.logger = n.logger.WithOptions(zap.Hooks(o.logged))
	}

	urls := types.MustNewURLs([]string{n.url})
	name := n.id.String()
	snapshotter := snap.New(n.logger, n.snapDir)
	stock := &rafthttp.Transport{
		Logger:      n.logger,
		ID:          n.id,
		URLs:        urls,
		ClusterID:   testCluster,
		Raft:        n.raft,
		Snapshotter: snapshotter,
		TLSInfo:     o.tls,
		ServerStats: stats.NewServerStats(name, name),
		LeaderStats: stats.NewLeaderStats(n.logger, name),
		ErrorC:      n.errorC,
	}

	n.tr = stock
	if !o.stock {
		config := withTestDefaults(o.config)
		config.Registerer = prometheus.DefaultRegisterer
		config.Lookup = o.lookup
		config.skipWarmUp = true
		n.tr, n.dv = WithRafthttp(stock, config)
		if peertest.Memory() != nil && config.Network.Dial == nil {
			n.dv.Config.Network.Dial = peertest.Memory().Dial
		}
	}

	peertest.Start(t, n.tr, stock)

	handler := n.tr.Handler()
	if o.wrap != nil {
		handler = o.wrap(handler)
	}
	n.srv = &http.Server{Handler: handler, ReadTimeout: 5 * time.Minute}
	go n.srv.Serve(n.listener)
}

// withTestDefaults fills in the settings that depend on whether the test runs in virtual time.
func withTestDefaults(c Config) Config {
	c.Network = peertest.WithDefaults(c.Network)
	if peertest.Memory() == nil {
		c.SnapshotStallTimeout = cmp.Or(c.SnapshotStallTimeout, poll.Timeout/4) // A lost response costs an eighth of this.
	}
	return c
}

func (n *node) stop() {
	n.tr.Stop()
	n.srv.Close()
}

// startNodes starts members 1 to len(options) and adds them to each other as peers.
func startNodes(t testing.TB, options ...nodeOptions) []*node {
	t.Helper()
	nodes := startUnconnected(t, options...)
	introduce(nodes)
	return nodes
}

// startUnconnected starts members 1 to len(options) without adding any peers.
func startUnconnected(t testing.TB, options ...nodeOptions) (nodes []*node) {
	t.Helper()
	for i, o := range options {
		nodes = append(nodes, newNode(t, types.ID(i+1), o))
	}
	for i, n := range nodes {
		n.start(t, options[i])
		t.Cleanup(n.stop)
	}
	return nodes
}

// onRoute waits until every member uses the named route to every other member.
func onRoute(t testing.TB, path string, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		if n.dv == nil {
			continue
		}
		for _, peer := range nodes {
			if peer == n {
				continue
			}
			poll.Until(t, fmt.Sprintf("member %s reaches %s over %s", n.id, peer.id, path), func() bool {
				// The peer's dial alone opens a stream, but may not tell the peer's features.
				p := n.dv.peer(peer.id)
				awaitsAnswer := path == mesh.FabricStream && !p.responds()
				return p.routeName() == path && !awaitsAnswer
			})
		}
	}
}

// appendMsg returns a MsgApp of term 5 with one entry at the given index.
func appendMsg(from, to types.ID, index uint64, data string) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    new(uint64(from)),
		To:      new(uint64(to)),
		Term:    new(uint64(5)),
		Index:   new(index - 1),
		LogTerm: new(uint64(5)),
		Commit:  new(index - 1),
		Entries: []*raftpb.Entry{{Index: new(index), Term: new(uint64(5)), Data: []byte(data)}},
	}
}

func beatMsg(from, to types.ID, term uint64) *raftpb.Message {
	return &raftpb.Message{
		Type:   raftpb.MsgHeartbeat.Enum(),
		From:   new(uint64(from)),
		To:     new(uint64(to)),
		Term:   new(term),
		Commit: new(uint64(1)),
	}
}

func acceptMsg(from, to, term, index uint64) *raftpb.Message {
	return &raftpb.Message{
		Type:  raftpb.MsgAppResp.Enum(),
		From:  new(from),
		To:    new(to),
		Term:  new(term),
		Index: new(index),
	}
}

// connTracker is a listener that records accepted connections so that a test can close them.
type connTracker struct {
	net.Listener
	wrap    func(net.Conn) net.Conn // may be nil
	mu      sync.Mutex
	conns   []net.Conn
	resumed chan struct{} // if not nil, Accept waits until it is closed
}

func (l *connTracker) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	l.mu.Lock()
	l.conns = append(l.conns, c)
	resumed := l.resumed
	l.mu.Unlock()

	if resumed != nil {
		<-resumed
	}
	if l.wrap != nil {
		c = l.wrap(c)
	}
	return c, nil
}

// pause delays new connections until resume is called.
func (l *connTracker) pause() (resume func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	resumed := make(chan struct{})
	l.resumed = resumed
	return func() { close(resumed) }
}

// cut closes all connections that have been accepted so far.
func (l *connTracker) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		c.Close()
	}
	l.conns = nil
}

var errRefusedByTest = errors.New("refused by the test")

// introduce adds every node as a peer of every other node.
func introduce(nodes []*node) {
	for _, n := range nodes {
		for _, o := range nodes {
			if n != o {
				n.tr.AddPeer(o.id, []string{o.url})
			}
		}
	}
}

// open reports whether the channel done has not been closed yet.
func open(done <-chan struct{}) bool {
	select {
	case <-done:
		return false
	default:
		return true
	}
}

// counted returns the value of one of p's counters, or 0 if the series does not exist. labels holds
// the labels that follow local and peer.
func (p *peer) counted(t *testing.T, name, labels string) (n int) {
	t.Helper()
	series := fmt.Sprintf(`%s{local="%s",peer="%s"%s} `, name, p.env.localID, p.id, labels)
	if _, rest, ok := strings.Cut(peertest.Scrape(t), series); ok {
		if _, err := fmt.Sscan(rest, &n); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// peer returns the peer with the given ID, or nil.
func (t *Transport) peer(id types.ID) *peer { return t.peers.get(id) }

// control returns a handler with which a test can simulate events on a peer's control streams.
func (t *Transport) control(id types.ID) *controlHandler { return t.newControlHandler(t.peer(id)) }

// decoderFor returns a function that processes a frame as if the given peer had sent it.
func (t *Transport) decoderFor(id types.ID) func(*fabric.Frame) (*raftpb.Message, error) {
	r := t.newReceiver(t.ports.stream()).(*receiver)
	p := t.peer(id)
	return func(f *fabric.Frame) (*raftpb.Message, error) { return r.decode(p, new(wire.Decoder), f) }
}

// hostFabrics lists the fabrics that need no special hardware.
var hostFabrics = []string{mesh.FabricShm, mesh.FabricUDP, mesh.FabricStream}

// stream returns the stream fabric.
func (ps *portSet) stream() *network.Fabric {
	return ps.list[slices.IndexFunc(ps.list, func(f *network.Fabric) bool { return f.Name == mesh.FabricStream })]
}

func proposalOf(typ raftpb.EntryType, data []byte) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Entries: []*raftpb.Entry{{Type: typ.Enum(), Data: data}},
	}
}
