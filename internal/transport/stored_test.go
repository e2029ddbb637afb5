package transport

import (
	"encoding/binary"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// etcd sends only the last MsgAppResp of a Ready, which here rejects an append that follows a gap.
func TestArbiterLearnsOfResponsesThatAreNotSent(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		members := func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1} }
		tr := bareTransport(t, Config{Members: members, Elections: election.On}, newIdlePort(), 2, 3)
		tr.membership.refresh()

		m := appendMsg(2, 1, 7, "x")
		afterGap := appendMsg(2, 1, 20, "y")
		tr.driver.receive(m)
		tr.driver.receive(afterGap)

		rejection := acceptMsg(1, 2, m.GetTerm(), afterGap.GetIndex())
		rejection.Reject = new(true)
		responses := []*raftpb.Message{acceptMsg(1, 2, m.GetTerm(), 7), rejection}
		tr.Stored(&raft.Ready{Entries: m.Entries, Messages: responses})
		tr.Send(responses[1:])

		var sections []byte
		tr.driver.input(func(e *engine.Engine, _ endpoint.Instant) { sections = e.Arbiter().AppendSection(nil) })

		const lowerIndex = 72 // see internal/core/election/section.go
		s, _ := fabric.FindSection(sections, sectionid.Election)
		if got := binary.LittleEndian.Uint64(s.Value[lowerIndex:]); got != 7 {
			t.Errorf("the member's row says that its log reaches index %d, want 7", got)
		}
	})
}
