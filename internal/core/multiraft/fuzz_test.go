package multiraft

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A frame may stop a replica, but must neither panic its host nor damage the structure of a log.
func FuzzFrame(f *testing.F) {
	c := newCluster(f, 1)
	leader, follower := c.roles(1)
	for typ := range raftpb.MsgForgetLeader + 1 {
		m := c.messageTo(follower, leader, typ)
		m.Entries = []*raftpb.Entry{{Term: m.Term, Index: new(m.GetIndex() + 1)}, {Term: m.Term}}
		f.Add(false, frameOf(m))
		f.Add(true, frameOf(c.messageTo(leader, follower, typ)))
	}
	c.drop = func(_ fabric.MemberID, frame Frame) bool {
		f.Add(frame.To == leader, frame.Body)
		return false
	}
	c.must(c.change(follower, raftpb.ConfChangeRemoveNode, uint64(leader)))
	c.run(DefaultHeartbeat)

	f.Fuzz(func(t *testing.T, toLeader bool, body []byte) {
		c := newCluster(t, 1)
		h := c.hosts[follower]
		from := leader
		if toLeader {
			h = c.hosts[leader]
			from = follower
		}
		_ = h.Receive(c.now, from, body)

		for now := c.now; now < c.now+time.Second; now += DefaultHeartbeat {
			h.Tick(now)
			for _, rd := range h.Ready(now) {
				for i, e := range rd.Entries {
					if e.GetIndex() != rd.Entries[0].GetIndex()+uint64(i) {
						t.Fatalf("the entries to store are not consecutive: %v", rd.Entries)
					}
				}
				c.must(h.stores[1].Append(rd.Entries))
			}
			h.Advance(now)
			h.Frames(now)
		}
	})
}
