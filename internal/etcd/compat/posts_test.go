package compat

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/transport"
)

func TestFindingTellsWhereUnprovenPostCameFrom(t *testing.T) {
	const unknown = 0xabcdef012
	hosts := map[string]string{
		"127.0.0.1": "127.0.0.1",
		"two":       "127.0.0.2",
		"three":     "127.0.0.3",
		"four":      "127.0.0.3",
	}
	lookup := func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if hosts[host] == "" {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr(hosts[host])}, nil
	}

	peertest.Virtual(t, func(t *testing.T) {
		n := startNodes(t, nodeOptions{config: transport.Config{Lookup: lookup}})[0]
		n.tr.AddPeer(2, []string{"http://two:1"})
		n.tr.AddPeer(3, []string{"http://three:1"})
		n.tr.AddPeer(4, []string{"http://four:1"})

		describe := func(id fabric.MemberID) string {
			return n.dv.fb.Explain(&audit.Finding{Member: id, Verdict: audit.Impostor})
		}
		for _, c := range []struct {
			as         types.ID
			addr, want string
		}{
			{unknown, "127.0.0.2:7", "member abcdef012 came from 127.0.0.2:7, the host of member 2"},
			{unknown, "127.0.0.3:7", "member abcdef012 came from 127.0.0.3:7"},
			{unknown, "127.0.0.9:7", "member abcdef012 came from 127.0.0.9:7"},
			{3, "127.0.0.2:7", "member 3 came from 127.0.0.2:7, the host of member 2"},
			{2, "127.0.0.2:7", ""},
		} {
			// No address is a reason to refuse a post.
			if err := n.dv.fb.admitPost(message(raftpb.MsgHeartbeat, c.as, n.id), c.as, c.addr); err != nil {
				t.Fatal(err)
			}

			got := describe(fabric.MemberID(c.as))
			if !strings.HasSuffix(got, c.want) || (got == "") != (c.want == "") {
				t.Errorf("post as %s from %s: got %q, want the ending %q", c.as, c.addr, got, c.want)
			}
		}

		time.Sleep(postMemory)
		if got := describe(unknown); got != "" {
			t.Errorf("got %q long after the post, want nothing", got)
		}
	})
}

func TestPostLogIsBounded(t *testing.T) {
	var l postLog
	for id := range fabric.MemberID(2 * maxLoggedPosts) {
		l.add(unprovenPost{from: id})
	}
	if len(l.posts) != maxLoggedPosts {
		t.Errorf("the log has %d posts, want %d", len(l.posts), maxLoggedPosts)
	}
}

// A member that has missed the addition of its leader learns the leader's URL from its requests.
func TestUnknownSenderOfRafthttpRequestCanBeAnswered(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startUnconnected(t, nodeOptions{}, nodeOptions{stock: true})
		lagging, leader := nodes[0], nodes[1]
		leader.tr.AddPeer(lagging.id, []string{lagging.url})

		poll.Until(t, "the answer reaches the unknown leader", func() bool {
			lagging.tr.Send([]*raftpb.Message{message(raftpb.MsgAppResp, lagging.id, leader.id)})
			return len(leader.raft.take()) > 0
		})
	})
}
