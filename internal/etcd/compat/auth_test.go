package compat

import (
	"bytes"
	"encoding/binary"
	"io"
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
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/transport"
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
	client := &http.Transport{DialContext: peertest.DialHTTP}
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
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{}, nodeOptions{stock: true})
		a, b := nodes[0], nodes[1]
		poll.Until(t, "a is connected to b", func() bool { return a.link(b.id).peer.Links.Connected() })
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
			"a snapshot":                        {b.id, snapMsg(b.id, a.id, 7), "database", http.StatusConflict},
			"an append from a stock member":     {stock, appendMsg(stock, a.id, 7, "x"), "", http.StatusNoContent},
			"an append from an unknown member":  {unknown, appendMsg(unknown, a.id, 7, "x"), "", http.StatusNoContent},
			"a snapshot from an unknown member": {unknown, snapMsg(unknown, a.id, 8), "database", http.StatusNoContent},
			"a forwarded proposal":              {stock, proposalOf(raftpb.EntryNormal, []byte("x")), "", http.StatusNoContent},
			"a malformed configuration change":  {stock, proposalOf(raftpb.EntryConfChange, []byte{0xff}), "", http.StatusConflict},
			"too many empty entries": {
				stock, crowd(slices.Repeat([]*raftpb.Entry{{}}, 4*wire.MaxNested)), "", http.StatusBadRequest,
			},
			"many valid entries":           {stock, crowd(valid), "", http.StatusNoContent},
			"a message for another member": {unknown, appendMsg(unknown, 77, 7, "x"), "", http.StatusConflict},
		} {
			if c.m.Term != nil {
				c.m.Term = new(testTerm + c.m.GetFrom()) // Only one member may lead a term.
			}
			if got := post(t, a, c.as, c.m, c.database); got != c.want {
				t.Errorf("%s: status = %d, want %d", name, got, c.want)
			}
			if taken := len(a.raft.take()) > 0; taken != (c.want == http.StatusNoContent) {
				t.Errorf("%s: reached raft = %v, want the opposite", name, taken)
			}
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
	peertest.Virtual(t, func(t *testing.T) {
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
			return a.link(b.id).peer.Links.Proof("") != nil && b.link(a.id).peer.Links.Connected()
		})
		if route := a.dv.State().Peers[0].Route; route != metrics.Rafthttp {
			t.Fatalf("route from a to b = %s, want rafthttp", route)
		}
		a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 7, "x")})
		poll.Until(t, "b's raft has the message", func() bool { return b.raft.count("x") == 1 })
		if unknown := b.raft.take()[0].ProtoReflect().GetUnknown(); len(unknown) > 0 {
			t.Errorf("the authentication field was passed on to raft: %x", unknown)
		}

		m := snap.NewMessage(snapMsg(a.id, b.id, 9), io.NopCloser(strings.NewReader("database")), 8)
		a.tr.SendSnapshot(m)
		expectSuccess(t, m)
	})
}

// Raft never repeats a proposal, so its client would wait for a timeout if it were rejected.
func TestWritesThatWereQueuedBeforeHandshakeAreAccepted(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var blocked atomic.Bool
		blocked.Store(true)
		o := nodeOptions{wrap: peertest.WithoutHandshakes(&blocked)}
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
		poll.Until(t, "a is connected to b", a.link(b.id).peer.Links.Connected)
		expect("a write just after the handshake", write, http.StatusNoContent)
		expect("an append", appendMsg(b.id, a.id, 7, "x"), http.StatusConflict)

		removal, err := proto.Marshal(&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(9))})
		if err != nil {
			t.Fatal(err)
		}
		expect("a configuration change", proposalOf(raftpb.EntryConfChange, removal), http.StatusConflict)

		time.Sleep(postGrace)
		expect("a later write", write, http.StatusConflict)
	})
}

// After a restart, rafthttp still posts the messages that were queued before the handshake.
func TestPostWithoutProofIsReportedUnlessThePeerHasJustConnected(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		nodes := startNodes(t, nodeOptions{core: core}, nodeOptions{})
		receiver := nodes[0]
		sender := receiver.link(2).peer
		poll.Until(t, "the members are connected", sender.Links.Connected)

		postAndExpectReports := func(want int) {
			t.Helper()
			if got := post(t, receiver, sender.ID, message(raftpb.MsgHeartbeat, 2, 1), ""); got != http.StatusConflict {
				t.Errorf("status = %d, want 409", got)
			}

			logged := warnings.FilterMessage("rejected a message from peer").Len()
			counted := peertest.Metric(t, `raftdv_refused_total{local="1",peer="2",reason="sender"}`)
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
			peertest.Virtual(t, func(t *testing.T) {
				cfg := transport.Config{LogPosition: func() (term, lastTerm, lastIndex uint64) { return 2, 2, 38 }}
				var blocked atomic.Bool
				o := nodeOptions{config: cfg, wrap: peertest.WithoutHandshakes(&blocked)}
				nodes := startNodes(t, o, nodeOptions{config: cfg, stock: wasStock})
				a, b := nodes[0], nodes[1]
				time.Sleep(3 * time.Second) // The members connect.

				blocked.Store(true)
				restarted := restart(t, b, o, a)

				response := message(raftpb.MsgHeartbeatResp, b.id, a.id)
				response.Term = new(uint64(3))
				poll.Until(t, "the response arrives over rafthttp", func() bool {
					restarted.tr.Send([]*raftpb.Message{response})
					return len(a.raft.take()) > 0
				})

				blocked.Store(false)
				poll.Until(t, "a is connected to the new process", a.link(b.id).peer.Links.Connected)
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
	peertest.Virtual(t, func(t *testing.T) {
		n := startNodes(t, nodeOptions{})[0]
		n.raft.remove(removed)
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

// proposalOf returns a proposal of member 2 for member 1.
func proposalOf(typ raftpb.EntryType, data []byte) *raftpb.Message {
	m := proposalMsg(2, 1, string(data))
	m.Entries[0].Type = typ.Enum()
	return m
}

func TestPostUnderTheReceiversIDIsRefused(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		a := startNodes(t, nodeOptions{}, nodeOptions{})[0]
		for _, c := range []struct {
			m        *raftpb.Message
			database string
		}{
			{m: appendMsg(a.id, a.id, 7, "x")},
			{m: proposalOf(raftpb.EntryNormal, []byte("x"))},
			{m: snapMsg(a.id, a.id, 7), database: "database"},
		} {
			if got := post(t, a, a.id, c.m, c.database); got != http.StatusConflict {
				t.Errorf("%v: status = %d, want 409", c.m.GetType(), got)
			}
		}

		if files, err := os.ReadDir(a.snapDir); err != nil || len(files) > 0 {
			t.Errorf("the snapshot directory holds %v (error %v), want nothing", files, err)
		}
	})
}

func TestForwardedPostIsNotAttributedToTheMemberThatItNames(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		const stranger = 9
		core, warnings := observer.New(zap.WarnLevel)
		a := startNodes(t, nodeOptions{core: core}, nodeOptions{})[0]

		empty := proposalOf(raftpb.EntryNormal, nil)
		empty.Entries = nil
		if got := post(t, a, stranger, empty, ""); got != http.StatusConflict {
			t.Errorf("empty proposal: status = %d, want 409", got)
		}
		if warnings.FilterMessage("rejected a message from peer").Len() > 0 {
			t.Error("the empty proposal was logged against the member that it names")
		}

		read := proposalOf(raftpb.EntryNormal, []byte("context"))
		read.Type = raftpb.MsgReadIndex.Enum()
		if got := post(t, a, stranger, read, ""); got != http.StatusNoContent {
			t.Errorf("read: status = %d, want 204", got)
		}
		if _, heard := a.link(2).lastMessage.Get(); heard {
			t.Error("the read counts as a sign of life of the member that it names")
		}
	})
}
