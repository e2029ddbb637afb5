package multiraft

import (
	"math"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func TestUnreachableTermInAMessageIsDropped(t *testing.T) {
	for _, typ := range []raftpb.MessageType{raftpb.MsgHeartbeat, raftpb.MsgVote, raftpb.MsgAppResp, raftpb.MsgTimeoutNow} {
		c := newCluster(t, 1)
		leader, follower := c.roles(1)
		m := c.messageTo(follower, leader, typ)
		term := m.GetTerm()
		m.Term = new(uint64(math.MaxUint64 - 1))

		if err := c.hosts[follower].Receive(c.now, leader, frameOf(m)); err == nil {
			t.Errorf("Receive accepted a %v with the term %d", typ, m.GetTerm())
		}
		c.run(time.Second)
		if got := c.hosts[follower].byID[1].term; got != term {
			t.Errorf("after a %v, the term is %d, want %d", typ, got, term)
		}
	}
}

func TestUnreachableTermInAStatusIsNotAdoptedByTheNextCandidate(t *testing.T) {
	c := newCluster(t, 1)
	leader, _ := c.roles(1)
	c.hosts[leader].down = true

	s := status{term: math.MaxUint64 - 1, lastTerm: 1, lastIndex: 1}
	body := make([]byte, headerLen)
	copy(body, []byte{frameVersion, byte(fabric.LaneAppend), 1})
	body = appendRecord(body, kindStatus, 1, s.append(nil))
	for _, id := range hostIDs {
		if id != leader && c.hosts[id].Receive(c.now, leader, body) == nil {
			t.Errorf("host %v accepted a status with the term %d", id, s.term)
		}
	}

	c.run(2 * time.Second)
	survivor := leader%3 + 1
	c.propose(survivor, 1, "a")
	c.run(time.Second)
	c.wantApplied(1, "a")
}

func TestGroupWhoseStoredTermIsAboveTheCeilingKeepsWorking(t *testing.T) {
	c := newCluster(t, 0)
	for _, id := range hostIDs {
		s := newStore()
		c.must(s.SetHardState(&raftpb.HardState{Term: new(uint64(1 << 62)), Commit: new(uint64(1))}))
		c.add(id, 1, s)
	}

	c.run(2 * time.Second)
	c.propose(1, 1, "a")
	c.run(time.Second)
	c.wantApplied(1, "a")
}
