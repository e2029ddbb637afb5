//go:build e2e

package clients

import (
	"bytes"
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// propose posts a proposal to the peer URL of m under an ID that is no member's, and returns the status.
func (c *testCluster) propose(m *cluster.Member, entry *raftpb.Entry) int {
	c.t.Helper()
	const stranger = 0xabcdef012

	status, err := m.Status(c.ctx)
	c.check(err)
	body, err := proto.Marshal(&raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(stranger)),
		To:      &status.Header.MemberId,
		Entries: []*raftpb.Entry{entry},
	})
	c.check(err)

	request, err := http.NewRequestWithContext(c.ctx, http.MethodPost, m.PeerURL+"/raft", bytes.NewReader(body))
	c.check(err)
	request.Header.Set("X-Etcd-Cluster-ID", strconv.FormatUint(status.Header.ClusterId, 16))
	request.Header.Set("X-Server-From", strconv.FormatUint(stranger, 16))
	request.Header.Set("X-Server-Version", version.Version)
	request.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)

	transport := new(http.Transport)
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	c.check(err)
	c.check(response.Body.Close())
	return response.StatusCode
}

// expectInvalidRequestsRefused sends m requests that pass etcd's own checks.
func (c *testCluster) expectInvalidRequestsRefused(m *cluster.Member) {
	c.t.Helper()
	cli := c.connected(m)
	members := pb.NewClusterClient(cli.ActiveConnection())

	for name, err := range map[string]error{
		"role":          errorOf(cli.RoleAdd(c.ctx, strings.Repeat("r", 1<<16))),
		"member change": errorOf(members.MemberUpdate(c.ctx, &pb.MemberUpdateRequest{ID: c.idOf(m)})),
	} {
		if grpcstatus.Code(err) != codes.InvalidArgument {
			c.t.Errorf("%s answered an invalid %s with %v, want InvalidArgument", m.Name, name, err)
		}
	}
}

// Each of the refused entries would stop all members of a stock cluster, and again after every restart.
func TestClusterSurvivesProposalsThatCannotBeApplied(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{})
	leader, followers := c.roles()

	for _, m := range []*cluster.Member{leader, followers[0]} {
		c.expectInvalidRequestsRefused(m)

		if got := c.propose(m, &raftpb.Entry{}); got != http.StatusNoContent {
			t.Errorf("%s answered a harmless proposal with status %d, want 204", m.Name, got)
		}

		for name, entry := range map[string]*raftpb.Entry{
			"junk":                        {Data: []byte("junk")},
			"a joint change":              {Type: raftpb.EntryConfChangeV2.Enum()},
			"an addition without context": {Type: raftpb.EntryConfChange.Enum()},
		} {
			if got := c.propose(m, entry); got != http.StatusConflict {
				t.Errorf("%s answered %s with status %d, want 409", m.Name, name, got)
			}
		}
		c.await(m.Name+" to report the sender", func(context.Context) bool {
			return c.countInLog(m, "in the name of member abcdef012 came from") > 0
		})
	}

	for _, m := range c.Members() {
		c.check(errorOf(c.connected(m).Put(c.ctx, "k", "v")))
	}
}
