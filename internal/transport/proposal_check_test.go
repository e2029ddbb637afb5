package transport

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/raftdv/status"
)

// audited returns the options of a member that keeps its findings, and refuses the proposals "junk"
// and "early".
func audited() nodeOptions {
	return nodeOptions{config: Config{
		Audit:   true,
		Members: func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}} },
		CheckProposal: func(e *raftpb.Entry) error {
			switch string(e.GetData()) {
			case "junk":
				return errors.New("no request")
			case "early":
				return BlamelessError{Err: errors.New("not yet")}
			}
			return nil
		},
	}}
}

func (n *node) findings(verdict audit.Verdict) []status.AuditReport {
	return slices.DeleteFunc(n.dv.State().Audit.Reports, func(r status.AuditReport) bool {
		return r.Verdict != status.Verdict(verdict)
	})
}

// awaitFinding returns the only finding with the given verdict.
func (n *node) awaitFinding(t *testing.T, verdict audit.Verdict) status.AuditReport {
	t.Helper()
	poll.Until(t, "the member reports "+string(verdict), func() bool { return len(n.findings(verdict)) > 0 })

	found := n.findings(verdict)
	if len(found) != 1 {
		t.Fatalf("got the findings %+v, want one", found)
	}
	return found[0]
}

func hasData(data string) func(*raftpb.Message) bool {
	return func(m *raftpb.Message) bool {
		return slices.ContainsFunc(m.Entries, func(e *raftpb.Entry) bool { return string(e.Data) == data })
	}
}

func TestBadProposalIsRefusedAndBlamedOnItsAuthenticatedSender(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, audited(), audited(), audited())
		receiver, forwarder, innocent := nodes[0], nodes[1], nodes[2]
		onRoute(t, mesh.FabricStream, receiver, forwarder)

		// Proposals arrive in order, so the valid one shows that the other has been handled.
		forward := func(refused string) {
			t.Helper()
			for _, data := range []string{refused, "after " + refused} {
				m := proposalOf(raftpb.EntryNormal, []byte(data))
				m.From = new(uint64(innocent.id))
				forwarder.tr.Send([]*raftpb.Message{m})
			}
			poll.Until(t, "the valid proposal arrives", func() bool {
				return receiver.raft.received(hasData("after " + refused))
			})
			if receiver.raft.received(hasData(refused)) {
				t.Errorf("the proposal %q reached raft", refused)
			}
		}

		forward("early")
		forward("junk")
		r := receiver.awaitFinding(t, audit.BadProposal)
		if r.Member != forwarder.member() || !strings.Contains(r.Text, "no request") {
			t.Errorf("got %+v, want a finding against member 2 for the junk", r)
		}
	})
}
