//go:build e2e

package clusterbench

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"
)

// The simulated attacker must post, in rafthttp's format, a vote request that voters grant even
// while they have a live leader.
func TestAttackerPostsVoteRequestThatBypassesLeaderLease(t *testing.T) {
	var got raftpb.Message
	var header http.Header
	status := http.StatusNoContent
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || r.Method != http.MethodPost || r.URL.Path != "/raft" || proto.Unmarshal(body, &got) != nil {
			t.Errorf("%s %s: %v", r.Method, r.URL, err)
		}
		header = r.Header
		w.WriteHeader(status)
	}))
	defer srv.Close()
	c := &campaigner{id: 0xa1, cluster: 0xc1, peerURL: "http://127.0.0.1:1", last: 9, http: srv.Client()}
	m := c.vote(0xb2, nil)
	if err := c.post(t.Context(), srv.URL, m); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(&got, m) {
		t.Errorf("the server received %v, want %v", &got, m)
	}

	type vote struct {
		Type           raftpb.MessageType
		From, To, Term uint64
		Context        string
	}
	want := vote{Type: raftpb.MsgVote, From: 0xa1, To: 0xb2, Term: 9, Context: "CampaignTransfer"}
	sent := vote{
		Type:    got.GetType(),
		From:    got.GetFrom(),
		To:      got.GetTo(),
		Term:    got.GetTerm(),
		Context: string(got.GetContext()),
	}
	if diff := cmp.Diff(want, sent); diff != "" {
		t.Errorf("the vote request differs (-want +got):\n%s", diff)
	}

	if header.Get("X-Server-From") != "a1" || header.Get("X-Etcd-Cluster-ID") != "c1" || header.Get("X-PeerURLs") != c.peerURL {
		t.Errorf("%v", header)
	}
	status = http.StatusPreconditionFailed
	if err := c.post(t.Context(), srv.URL, m); err == nil {
		t.Error("post() = nil after the server refused the message, want an error")
	}
}

// RunQuiet expects to count no leader changes. This negative control shows that a leader change
// during a run would be counted.
func TestFaultRunCountsLeaderChange(t *testing.T) {
	p := programs(t)
	s, err := openSystem(t.Context(), Stock, p, clusterSpec{members: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	transfer := func(ctx context.Context, _ *outage) error {
		to := s.statuses(ctx, s.followers())[0]
		if to == nil {
			return errors.New("the follower did not report its status")
		}
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err := s.client(s.leader).MoveLeader(ctx, to.Header.MemberId)
		return err
	}
	o, err := faultRun{
		load:     s.writers(2, requestTimeout, s.cluster.Members()...),
		warmUp:   warmUp,
		disturb:  transfer,
		duration: 3 * time.Second,
		poll:     true,
	}.run(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	if o.leaders.changes() != 1 || o.terms() != 1 {
		t.Errorf("got %d leader changes and %d terms after a transfer, want one of each", o.leaders.changes(), o.terms())
	}
}
