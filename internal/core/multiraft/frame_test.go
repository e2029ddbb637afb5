package multiraft

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func TestTruncatedFramesAreRefused(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	var body []byte
	c.drop = func(from fabric.MemberID, f Frame) bool {
		if from == follower && f.Lane == fabric.LaneAppend {
			body = f.Body
		}
		return false
	}
	c.propose(follower, 1, "a")
	c.run(0)
	if body == nil {
		t.Fatal("the follower forwarded no proposal")
	}
	for n := range len(body) {
		if err := c.hosts[leader].Receive(c.now, follower, body[:n]); n != headerLen && !errors.Is(err, errMalformed) {
			t.Errorf("Receive of the first %d of %d bytes returned %v, want %v", n, len(body), err, errMalformed)
		}
	}
	c.run(time.Second)
	c.wantApplied(1, "a")
}

func TestMessageInAnotherHostsNameIsRefused(t *testing.T) {
	c := newCluster(t, 1)
	body := make([]byte, headerLen)
	body[0], body[1], body[2] = frameVersion, byte(fabric.LaneAppend), 1
	m := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(3)), To: new(uint64(1)), Term: new(uint64(9))}
	err := c.hosts[1].Receive(c.now, 2, record{message: m}.append(body, 1))
	if s, _ := c.hosts[1].Status(1); err == nil || s.GetTerm() == 9 {
		t.Errorf("Receive returned %v and the term is %d, want an error and no change", err, s.GetTerm())
	}
}

func TestLargeProbeWaitsOnlyOnceForBusyLink(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	h := c.hosts[leader]
	h.byID[1].node.ReportUnreachable(uint64(follower))
	h.peer(follower).unacked += peerWindow

	large := strings.Repeat("x", 2*frameTarget)
	copies := 0
	c.drop = func(_ fabric.MemberID, f Frame) bool {
		if f.To == follower && len(f.Body) > len(large) {
			copies++
		}
		return false
	}
	c.propose(leader, 1, large)
	c.run(time.Second)
	h.peer(follower).unacked -= peerWindow
	c.run(time.Second)

	c.wantApplied(1, large)
	if copies != 1 {
		t.Errorf("the entry was sent %d times, want once", copies)
	}
}
