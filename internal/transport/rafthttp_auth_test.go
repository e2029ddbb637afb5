package transport

import (
	"bytes"
	"encoding/binary"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// post sends m to n as rafthttp's pipeline does, and returns the response status.
func post(t *testing.T, n *node, from types.ID, m *raftpb.Message, database string) int {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	route := rafthttp.RaftPrefix
	if database != "" {
		route = rafthttp.RaftSnapshotPrefix
		b = append(append(binary.BigEndian.AppendUint64(nil, uint64(len(b))), b...), database...)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, n.url+route, bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-Etcd-Cluster-ID", types.ID(testCluster).String())
	req.Header.Set("X-Server-From", from.String())
	req.Header.Set("X-Server-Version", version.Version)
	req.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
	client := &http.Transport{DialContext: dialHTTP}
	defer client.CloseIdleConnections()
	resp, err := client.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

// An unauthenticated POST must not be accepted on behalf of a connected member. Posts from stock
// members and from members that are not known yet must still be accepted.
func TestForgedRafthttpPostsAreRejected(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{}, nodeOptions{stock: true})
		a, b := nodes[0], nodes[1]
		poll.Until(t, "a is connected to b", func() bool { return a.dv.peer(b.id).links.Connected() })
		const stock, unknown = 3, 9
		crowd := func(entries []*raftpb.Entry) *raftpb.Message {
			m := appendMsg(stock, a.id, 8, "")
			m.Entries = entries
			return m
		}
		var valid []*raftpb.Entry
		for i := range uint64(4 * wire.MaxNested) {
			valid = append(valid, &raftpb.Entry{Term: new(uint64(5)), Index: new(8 + i), Type: raftpb.EntryNormal.Enum(), Data: []byte{}})
		}
		for name, c := range map[string]struct {
			as       types.ID
			m        *raftpb.Message
			database string
			want     int
		}{
			"an append": {b.id, appendMsg(b.id, a.id, 7, "x"), "", http.StatusConflict},
			"an append with a different sender header": {unknown, appendMsg(b.id, a.id, 7, "x"), "", http.StatusConflict},
			"a proposal":                        {b.id, proposalOf(raftpb.EntryNormal, []byte("x")), "", http.StatusConflict},
			"a snapshot":                        {b.id, snapMsg(uint64(b.id), uint64(a.id), 7), "database", http.StatusConflict},
			"an append from a stock member":     {stock, appendMsg(stock, a.id, 7, "x"), "", http.StatusNoContent},
			"an append from an unknown member":  {unknown, appendMsg(unknown, a.id, 7, "x"), "", http.StatusNoContent},
			"a snapshot from an unknown member": {unknown, snapMsg(unknown, uint64(a.id), 8), "database", http.StatusNoContent},
			"a forwarded proposal":              {stock, proposalOf(raftpb.EntryNormal, []byte("x")), "", http.StatusNoContent},
			"a malformed configuration change":  {stock, proposalOf(raftpb.EntryConfChange, []byte{0xff}), "", http.StatusConflict},
			"too many empty entries": {
				stock, crowd(slices.Repeat([]*raftpb.Entry{{}}, 4*wire.MaxNested)), "", http.StatusBadRequest,
			},
			"many valid entries":           {stock, crowd(valid), "", http.StatusNoContent},
			"a message for another member": {unknown, appendMsg(unknown, 77, 7, "x"), "", http.StatusConflict},
		} {
			if c.m.Term != nil {
				c.m.Term = new(termLedBy(types.ID(c.m.GetFrom()), 0))
			}
			a.raft.update(func() { a.raft.got = nil })
			if got := post(t, a, c.as, c.m, c.database); got != c.want {
				t.Errorf("%s: status = %d, want %d", name, got, c.want)
			}
			a.raft.mu.Lock()
			if taken := len(a.raft.got) > 0; taken != (c.want == http.StatusNoContent) {
				t.Errorf("%s: reached raft = %v, want the opposite", name, taken)
			}
			a.raft.mu.Unlock()
		}
		files, err := os.ReadDir(a.snapDir)
		if err != nil || len(files) != 1 {
			t.Errorf("%d snapshot files are on disk, want only the unknown member's (error: %v)", len(files), err)
		}
		b.stop()
		poll.Until(t, "posts from b are accepted after it has disconnected", func() bool {
			return post(t, a, b.id, appendMsg(b.id, a.id, 7, "x"), "") == http.StatusNoContent
		})
	})
}

// Two members that share no fabric must be able to post messages to each other while their control
// streams are connected.
func TestConnectedPeersCanPostMessagesOverRafthttp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		o := nodeOptions{wrap: func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix) {
					http.Error(w, "streams are disabled", http.StatusServiceUnavailable)
					return
				}
				h.ServeHTTP(w, r)
			})
		}}
		o.config.Network.Fabrics, o.config.Network.DisableRelays = []string{mesh.FabricUDP}, true
		other := o
		other.config.Network.Fabrics = []string{mesh.FabricStream}
		nodes := startNodes(t, o, other)
		a, b := nodes[0], nodes[1]
		poll.Until(t, "the members are connected and a has b's token", func() bool {
			return a.dv.peer(b.id).links.Proof("") != nil && b.dv.peer(a.id).links.Connected()
		})
		if route := a.dv.peer(b.id).routeName(); route != metrics.Rafthttp {
			t.Fatalf("route from a to b = %s, want rafthttp", route)
		}
		a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 7, "x")})
		b.raft.wait(t, "b's raft has the message", func() bool { return len(b.raft.got) == 1 })
		if unknown := b.raft.got[0].ProtoReflect().GetUnknown(); len(unknown) > 0 {
			t.Errorf("the authentication field was passed on to raft: %x", unknown)
		}
		wantEnd(t, sendSnap(a, uint64(b.id), 9, strings.NewReader("database"), 8), true)
	})
}

func proposalOf(typ raftpb.EntryType, data []byte) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Entries: []*raftpb.Entry{{Type: typ.Enum(), Data: data}},
	}
}

// withoutHandshakes returns a wrapper for a member's handler that fails all handshakes while blocked
// is set, so that only rafthttp reaches the member.
func withoutHandshakes(blocked *atomic.Bool) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == network.Path && blocked.Load() {
				http.Error(w, "handshakes are disabled", http.StatusServiceUnavailable)
				return
			}
			h.ServeHTTP(w, r)
		})
	}
}

// Raft never repeats a proposal, so its client would wait for a timeout if it were rejected.
func TestWritesThatWereQueuedBeforeHandshakeAreAccepted(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var blocked atomic.Bool
		blocked.Store(true)
		o := nodeOptions{wrap: withoutHandshakes(&blocked)}
		nodes := startNodes(t, o, o)
		a, b := nodes[0], nodes[1]
		expect := func(what string, m *raftpb.Message, want int) {
			if got := post(t, a, b.id, m, ""); got != want {
				t.Errorf("%s: status = %d, want %d", what, got, want)
			}
		}
		write := proposalOf(raftpb.EntryNormal, []byte("x"))
		expect("a write before the handshake", write, http.StatusNoContent)

		blocked.Store(false)
		poll.Until(t, "a is connected to b", a.dv.peer(b.id).links.Connected)
		expect("a write just after the handshake", write, http.StatusNoContent)
		expect("an append", appendMsg(b.id, a.id, 7, "x"), http.StatusConflict)
		expect("a configuration change", confChangeProposal(t), http.StatusConflict)

		time.Sleep(postGrace)
		expect("a later write", write, http.StatusConflict)
	})
}

// After a restart, rafthttp still posts the messages that were queued before the handshake.
func TestPostWithoutProofIsReportedUnlessThePeerHasJustConnected(t *testing.T) {
	virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{})
		receiver := nodes[0]
		sender := receiver.dv.peer(nodes[1].id)
		poll.Until(t, "the members are connected", sender.links.Connected)

		postAndExpectReports := func(want int) {
			t.Helper()
			if got := post(t, receiver, sender.id, beatMsg(sender.id, receiver.id, 5), ""); got != http.StatusConflict {
				t.Errorf("status = %d, want 409", got)
			}

			logged := warnings.FilterMessage("rejected a message from peer").Len()
			counted := sender.counted(t, "raftdv_refused_total", `,reason="sender"`)
			if logged != want || counted != want {
				t.Errorf("%d rejections were logged and %d counted, want %d", logged, counted, want)
			}
		}

		postAndExpectReports(0)
		time.Sleep(postGrace)
		postAndExpectReports(1)
	})
}

// A member restarts and learns the current term over rafthttp before its handshake succeeds. Its
// response must not be attributed to its previous process, which never had that term.
func TestMessageOverRafthttpFromRestartedPeerIsNotMistakenForDiskRollback(t *testing.T) {
	for name, wasStock := range map[string]bool{"after a restart": false, "after the switch from stock etcd": true} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				cfg := Config{LogPosition: func() (term, lastTerm, lastIndex uint64) { return 2, 2, 38 }}
				var blocked atomic.Bool
				o := nodeOptions{config: cfg, wrap: withoutHandshakes(&blocked)}
				nodes := startNodes(t, o, nodeOptions{config: cfg, stock: wasStock})
				a, b := nodes[0], nodes[1]
				time.Sleep(3 * time.Second) // The members connect.

				blocked.Store(true)
				b.stop()
				restarted := &node{id: b.id, raft: newRecorder(), errorC: make(chan error, 4), snapDir: t.TempDir()}
				restarted.listen(t, b.listener.Addr().String(), o)
				restarted.start(t, o)
				t.Cleanup(restarted.stop)
				restarted.tr.AddPeer(a.id, []string{a.url})

				response := beatMsg(b.id, a.id, 3)
				response.Type = raftpb.MsgHeartbeatResp.Enum()
				poll.Until(t, "the response arrives over rafthttp", func() bool {
					restarted.tr.Send([]*raftpb.Message{response})
					return a.raft.received(func(m *raftpb.Message) bool { return m.GetTerm() == 3 })
				})

				blocked.Store(false)
				poll.Until(t, "a is connected to the new process", a.dv.peer(b.id).links.Connected)
				time.Sleep(3 * time.Second)
				if reports := a.dv.State().Rollbacks; len(reports) > 0 {
					t.Errorf("a healthy member is reported as rolled back: %+v", reports)
				}
			})
		})
	}
}

func TestPostTellsOnlyItsSenderOfARemoval(t *testing.T) {
	const removed, forwarder = 8, 9
	virtual(t, func(t *testing.T) {
		n := startNodes(t, nodeOptions{})[0]
		n.raft.update(func() { n.raft.removed[removed] = true })
		proposal := proposalOf(raftpb.EntryNormal, []byte("x"))
		proposal.From = new(uint64(removed))

		if got := post(t, n, removed, proposal, ""); got != http.StatusForbidden {
			t.Errorf("the removed member got status %d, want 403", got)
		}
		if got := post(t, n, forwarder, proposal, ""); got == http.StatusForbidden {
			t.Error("a member that forwarded its proposal got status 403, which would stop it")
		}
	})
}
