package compat

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testlog"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/transport"
)

const testCluster = 0xc1

// An inbox is a rafthttp.Raft that keeps the messages and ignores the reports.
type inbox struct {
	mu       sync.Mutex // guards the fields below
	messages []*raftpb.Message
	removed  []types.ID
}

func (in *inbox) Process(_ context.Context, m *raftpb.Message) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.messages = append(in.messages, m)
	return nil
}

func (in *inbox) IsIDRemoved(id uint64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Contains(in.removed, types.ID(id))
}

func (*inbox) ReportUnreachable(uint64)                   {}
func (*inbox) ReportSnapshot(uint64, raft.SnapshotStatus) {}

// remove makes IsIDRemoved true for a member.
func (in *inbox) remove(id types.ID) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.removed = append(in.removed, id)
}

// take returns the messages that have arrived, and forgets them.
func (in *inbox) take() []*raftpb.Message {
	in.mu.Lock()
	defer in.mu.Unlock()

	messages := in.messages
	in.messages = nil
	return messages
}

// count returns the number of messages that have an entry with the given data.
func (in *inbox) count(data string) (n int) {
	in.mu.Lock()
	defer in.mu.Unlock()

	hasData := func(e *raftpb.Entry) bool { return string(e.GetData()) == data }
	for _, m := range in.messages {
		if slices.ContainsFunc(m.GetEntries(), hasData) {
			n++
		}
	}
	return n
}

// A node is a test member: a transport and the HTTP server at its peer URL.
type node struct {
	id       types.ID
	raft     *inbox
	tr       rafthttp.Transporter
	dv       *Transport // nil for a member that runs stock rafthttp
	url      string
	listener net.Listener
	srv      *http.Server
	errorC   chan error
	snapDir  string
}

type nodeOptions struct {
	stock  bool
	config transport.Config
	wrap   func(http.Handler) http.Handler // wraps the transport's handler
	core   zapcore.Core                    // replaces the test's log
}

// startNode starts a member without peers at addr. It stops when the test ends.
func startNode(t *testing.T, id types.ID, addr string, o nodeOptions) *node {
	t.Helper()
	n := &node{
		id:       id,
		raft:     new(inbox),
		listener: peertest.ListenLikeEtcd(t, "http", addr, etcdtransport.TLSInfo{}),
		errorC:   make(chan error, 4),
		snapDir:  t.TempDir(),
	}
	n.url = "http://" + n.listener.Addr().String()

	logger := testlog.New(t, zap.WarnLevel).Named(id.String())
	if o.core != nil {
		logger = zap.New(o.core)
	}
	stock := &rafthttp.Transport{
		Logger:      logger,
		ID:          id,
		URLs:        types.MustNewURLs([]string{n.url}),
		ClusterID:   testCluster,
		Raft:        n.raft,
		Snapshotter: snap.New(logger, n.snapDir),
		ServerStats: stats.NewServerStats(id.String(), id.String()),
		LeaderStats: stats.NewLeaderStats(logger, id.String()),
		ErrorC:      n.errorC,
	}

	n.tr = stock
	if !o.stock {
		o.config.Network = peertest.WithDefaults(o.config.Network)
		o.config.Registerer = prometheus.DefaultRegisterer
		if memory := peertest.Memory(); memory != nil {
			o.config.Network.Dial = memory.Dial
		}
		n.dv = New(stock, o.config)
		n.tr = n.dv
	}
	peertest.Start(t, n.tr, stock)

	handler := n.tr.Handler()
	if o.wrap != nil {
		handler = o.wrap(handler)
	}
	n.srv = &http.Server{Handler: handler, ReadTimeout: 5 * time.Minute}
	go n.srv.Serve(n.listener)
	t.Cleanup(n.stop)
	return n
}

func (n *node) stop() {
	n.tr.Stop()
	n.srv.Close()
}

// link returns the member's link to one of its peers.
func (n *node) link(id types.ID) *link { return n.dv.fb.link(id) }

// restart replaces a member with a new process at the same address, which has the given peer.
func restart(t *testing.T, n *node, o nodeOptions, peer *node) *node {
	t.Helper()
	n.stop()
	again := startNode(t, n.id, n.listener.Addr().String(), o)
	again.tr.AddPeer(peer.id, []string{peer.url})
	return again
}

// startUnconnected starts members 1 to len(options) without adding any peers.
func startUnconnected(t *testing.T, options ...nodeOptions) (nodes []*node) {
	t.Helper()
	for i, o := range options {
		nodes = append(nodes, startNode(t, types.ID(i+1), "127.0.0.1:0", o))
	}
	return nodes
}

// startNodes starts members 1 to len(options) and adds them to each other as peers.
func startNodes(t *testing.T, options ...nodeOptions) []*node {
	t.Helper()
	nodes := startUnconnected(t, options...)
	for _, n := range nodes {
		for _, peer := range nodes {
			if peer != n {
				n.tr.AddPeer(peer.id, []string{peer.url})
			}
		}
	}
	return nodes
}

// awaitFabric waits until two members, which have no other peers, reach each other over the stream fabric.
func awaitFabric(t *testing.T, a, b *node) {
	t.Helper()
	for from, to := range map[*node]*node{a: b, b: a} {
		poll.Until(t, fmt.Sprintf("member %s uses the stream fabric", from.id), func() bool {
			return from.dv.State().Peers[0].Route == mesh.FabricStream && from.link(to.id).peer.Links.Dialed()
		})
	}
}

// expectPromptDelivery checks that a single message arrives without waiting for any timer.
func expectPromptDelivery(t *testing.T, from, to *node) {
	t.Helper()
	from.tr.Send([]*raftpb.Message{proposalMsg(from.id, to.id, "prompt")})
	time.Sleep(10 * time.Millisecond)
	if n := to.raft.count("prompt"); n != 1 {
		t.Errorf("member %s has received the proposal %d times, want once", to.id, n)
	}
}

// testTerm is the term of the tests' messages and entries.
const testTerm uint64 = 5

func message(typ raftpb.MessageType, from, to types.ID) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: new(uint64(from)), To: new(uint64(to)), Term: new(testTerm)}
}

// appendMsg returns a MsgApp with one entry at the given index.
func appendMsg(from, to types.ID, index uint64, data string) *raftpb.Message {
	m := message(raftpb.MsgApp, from, to)
	m.Index = new(index - 1)
	m.LogTerm = new(testTerm)
	m.Entries = []*raftpb.Entry{{Index: new(index), Term: new(testTerm), Data: []byte(data)}}
	return m
}

func proposalMsg(from, to types.ID, data string) *raftpb.Message {
	m := message(raftpb.MsgProp, from, to)
	m.Term = nil
	m.Entries = []*raftpb.Entry{{Data: []byte(data)}}
	return m
}

func snapMsg(from, to types.ID, index uint64) *raftpb.Message {
	m := message(raftpb.MsgSnap, from, to)
	m.Snapshot = &raftpb.Snapshot{
		Data: []byte("membership"),
		Metadata: &raftpb.SnapshotMetadata{
			Index:     new(index),
			Term:      new(testTerm),
			ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}},
		},
	}
	return m
}

// expectSuccess checks that the transfer of a snapshot succeeds.
func expectSuccess(t *testing.T, m *snap.Message) {
	t.Helper()
	select {
	case ok := <-m.CloseNotify():
		if !ok {
			t.Fatal("the transfer has failed")
		}
	case <-time.After(poll.Timeout):
		t.Fatal("the transfer did not end")
	}
}
