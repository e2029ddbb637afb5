package compat

import (
	"errors"
	"net/http"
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
	"github.com/raftdv/dv/raftdv/status"
)

// audited returns the options of a member that keeps its findings, and refuses the proposals "junk" and "early".
func audited() nodeOptions {
	return nodeOptions{config: transport.Config{
		Audit:   true,
		Members: func() transport.Members { return transport.Members{Voters: []fabric.MemberID{1, 2, 3}} },
		CheckProposal: func(e *raftpb.Entry) error {
			switch string(e.GetData()) {
			case "junk":
				return errors.New("no request")
			case "early":
				return transport.BlamelessError{Err: errors.New("not yet")}
			}
			return nil
		},
	}}
}

// expectFinding checks that the member reports exactly one finding, with the given verdict, against the
// given member, and containing text.
func (n *node) expectFinding(t *testing.T, verdict audit.Verdict, against types.ID, text string) {
	t.Helper()
	poll.Until(t, "the member reports a finding", func() bool { return len(n.dv.State().Audit.Reports) > 0 })

	found := n.dv.State().Audit.Reports
	if len(found) != 1 {
		t.Fatalf("got the findings %+v, want one", found)
	}
	if got := found[0].Verdict; got != status.Verdict(verdict) {
		t.Errorf("the verdict is %s, want %s", got, verdict)
	}
	if got := found[0].Member; got != fabric.MemberID(against) {
		t.Errorf("the finding accuses member %s, want %s", got, against)
	}
	if got := found[0].Text; !strings.Contains(got, text) {
		t.Errorf("the finding says %q, want it to contain %q", got, text)
	}
}

// awaitStream returns when the stock member from writes to its rafthttp stream to the member to. Until then, it
// posts its messages.
func awaitStream(t *testing.T, from, to *node) {
	t.Helper()
	poll.Until(t, "the stream is open", func() bool {
		from.tr.Send([]*raftpb.Message{message(raftpb.MsgAppResp, from.id, to.id)})
		time.Sleep(postMemory)

		arrived := len(to.raft.take()) > 0
		_, posted := to.dv.fb.posts.recent(fabric.MemberID(from.id))
		return arrived && !posted
	})
}

func TestRafthttpStreamCarriesNoMessageInAnotherMembersName(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, audited(), nodeOptions{stock: true}, nodeOptions{stock: true})
		victim, forger, leader := nodes[0], nodes[1], nodes[2]
		awaitStream(t, forger, victim)

		forger.tr.Send([]*raftpb.Message{
			appendMsg(leader.id, victim.id, 7, "forged"),
			appendMsg(forger.id, victim.id, 9, "own"),
		})
		poll.Until(t, "the append in the sender's own name arrives", func() bool { return victim.raft.count("own") > 0 })

		if victim.raft.count("forged") > 0 {
			t.Error("the append in the leader's name reached raft")
		}
		victim.expectFinding(t, audit.Impostor, forger.id, "in the name of member 3")
	})
}

func TestBadProposalOnAStreamIsRefusedAndBlamedOnTheOwnerOfTheStream(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, audited(), nodeOptions{stock: true}, audited())
		receiver, forwarder, innocent := nodes[0], nodes[1], nodes[2]
		awaitStream(t, forwarder, receiver)

		// Proposals arrive in order, so the valid one shows that the others have been handled.
		for _, data := range []string{"early", "junk", "valid"} {
			forwarder.tr.Send([]*raftpb.Message{proposalMsg(innocent.id, receiver.id, data)})
		}
		poll.Until(t, "the valid proposal arrives", func() bool { return receiver.raft.count("valid") > 0 })

		for _, refused := range []string{"early", "junk"} {
			if receiver.raft.count(refused) > 0 {
				t.Errorf("the proposal %q reached raft", refused)
			}
		}
		receiver.expectFinding(t, audit.BadProposal, forwarder.id, "no request")
	})
}

func TestBadProposalPostedWithoutProofBlamesNoMember(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, audited(), nodeOptions{stock: true})
		receiver, stock := nodes[0], nodes[1]

		junk := proposalMsg(stock.id, receiver.id, "junk")
		if got := post(t, receiver, stock.id, junk, ""); got != http.StatusConflict {
			t.Errorf("status = %d, want 409", got)
		}
		receiver.expectFinding(t, audit.BadProposal, 0, "no request")
		if receiver.raft.count("junk") > 0 {
			t.Error("the proposal reached raft")
		}
	})
}
