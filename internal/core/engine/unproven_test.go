package engine

import (
	"io"
	"log"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func TestPeerWithoutProofReceivesRows(t *testing.T) {
	p := newTestEngine(t, 1, arbitrated, 2)
	p.Handshake(p.now(), 2, 0, Features{}) // The peer has run stock etcd so far.
	p.Announced(p.now(), 2, 1)
	p.published()

	p.outbox.broadcast = true
	if _, to := p.published(); len(to[udp]) != 1 {
		t.Errorf("the row went to %v, want the peer", to)
	}
}

func TestLeaderSignsOnlyWhileThePeersModeIsUnknown(t *testing.T) {
	p := newTestEngine(t, 1, func(c *Config) {
		c.Audit = true
		c.SignEntries = newTestSigner(t, 1).SignEntries
	}, 2)
	signs := func() bool {
		parts := p.signer.prepare(p.peers.get(2), appendWithTerms(1, 2, claimedTerm))
		return len(parts[0].Context) > 0
	}

	p.Announced(p.now(), 2, 2)
	if !signs() {
		t.Error("the leader does not sign for a new process, which may be in strict mode")
	}

	// If two members dial each other at once, the dial without a proof can arrive after the answer.
	p.Handshake(p.now(), 2, 2, Features{})
	p.Announced(p.now(), 2, 2)
	if signs() {
		t.Error("the leader signs for a process that has answered without strict mode")
	}
}

func TestTransferReachesOnlyTheLeaderOfItsTerm(t *testing.T) {
	const stranger = 9

	disk := raft.NewMemoryStorage()
	start := &raftpb.SnapshotMetadata{Index: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
	if err := disk.ApplySnapshot(&raftpb.Snapshot{Metadata: start}); err != nil {
		t.Fatal(err)
	}
	node, err := raft.NewRawNode(&raft.Config{
		ID:              1,
		ElectionTick:    10,
		HeartbeatTick:   1,
		Storage:         disk,
		MaxInflightMsgs: 1,
		Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	if err != nil {
		t.Fatal(err)
	}

	p := newTestEngine(t, 1, nil, 2, 3)
	receive := func(from fabric.MemberID, m *raftpb.Message) {
		if p.Receive(p.now(), from, m) {
			if err := node.Step(m); err != nil {
				t.Fatal(err)
			}
		}

		rd := node.Ready()
		if err := disk.Append(rd.Entries); err != nil {
			t.Fatal(err)
		}
		p.Send(p.now(), rd.Messages, nil)
		node.Advance(rd)
	}

	// A follower's raft would panic on these transfers.
	receive(2, newMessage(raftpb.MsgHeartbeat, 2, 1, 5, nil))
	receive(stranger, newMessage(raftpb.MsgTransferLeader, 1, 1, 5, nil))
	receive(3, newMessage(raftpb.MsgTransferLeader, 3, 1, 5, nil))

	receive(2, newMessage(raftpb.MsgTimeoutNow, 2, 1, 5, nil))
	receive(2, newMessage(raftpb.MsgVoteResp, 2, 1, 6, nil))
	receive(2, newMessage(raftpb.MsgTransferLeader, 3, 1, 6, nil))
	if got := node.BasicStatus().LeadTransferee; got != 3 {
		t.Errorf("after a forwarded transfer the leader's transferee is %d, want 3", got)
	}
}
