package engine

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A sidecar sends MsgTimeoutNow under the receiver's own ID, and any member could do the same. If the
// arbiter did not learn of the message, the row would not explain the campaign (invariant E5).
func TestArbiterJudgesOrderToCampaignFromAnySender(t *testing.T) {
	const self, leader, follower = 1, 2, 3

	for _, from := range []fabric.MemberID{self, follower, stranger} {
		e := newTestEngine(t, self, arbitrated, leader, follower)
		e.elect(self, leader, follower)
		e.Receive(e.now(), leader, message(raftpb.MsgHeartbeat, leader, self, 0))
		before := string(e.arbiter.AppendSection(nil))

		passed := e.Receive(e.now(), from, message(raftpb.MsgTimeoutNow, uint64(from), self, 0))
		rowChanged := string(e.arbiter.AppendSection(nil)) != before
		if passed && !rowChanged {
			t.Errorf("sender %v: raft is told to campaign, and the row does not say so", from)
		}
	}
}
