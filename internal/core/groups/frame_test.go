package groups

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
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

func TestSnapshotsAreLimitedInNumberAndRate(t *testing.T) {
	const groups, size = 30, 4 << 20
	c := newCluster(t, groups)
	c.hosts[3].down = true
	for g := ID(1); g <= groups; g++ {
		c.propose(1, g, "a")
	}
	c.run(time.Second)
	data := make([]byte, size)
	for _, h := range []*host{c.hosts[1], c.hosts[2]} {
		for _, s := range h.stores {
			last, _ := s.LastIndex()
			_, err := s.CreateSnapshot(last, nil, data)
			c.must(errors.Join(err, s.Compact(last)))
		}
	}
	c.hosts[3].down = false
	h, began := c.hosts[1], c.now
	var sending []Snapshot
	for sent := 0; sent < h.Stats().Leaders; {
		c.run(5 * time.Millisecond)
		fresh := h.Snapshots()
		sending, sent = append(sending, fresh...), sent+len(fresh)
		if allowed := size + int((c.now-began).Seconds()*float64(h.cfg.SnapshotRate)); sent*size > allowed || len(sending) > h.cfg.MaxSnapshots {
			t.Fatalf("after %v, %d snapshots were sent and %d are in flight, which exceeds a limit", c.now-began, sent, len(sending))
		}
		if c.now-began > 20*time.Second {
			t.Fatalf("only %d snapshots were sent", sent)
		}
		// Transfers take long at first, so that the number limits them, and no time later.
		for ; c.now-began > time.Second && len(sending) > 0; sending = sending[1:] {
			s := sending[0]
			c.must(c.hosts[3].ReceiveSnapshot(c.now, 1, s.Group, s.Message))
			if err := c.hosts[3].stores[s.Group].ApplySnapshot(s.Message.Snapshot); !errors.Is(err, raft.ErrSnapOutOfDate) {
				c.must(err)
			}
			h.SnapshotSent(c.now, s.Group, 3, true)
		}
	}
}
