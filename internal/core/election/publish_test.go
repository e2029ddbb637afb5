package election

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestIdleRowGoesWithRaftsHeartbeatAndPostponesItsOwnTimer(t *testing.T) {
	b := newIdleCluster(t)
	cfg := b.cfg
	follower := b.follower
	response := []*raftpb.Message{msg(raftpb.MsgHeartbeatResp, 2, 1, 5)}
	for follower.publisher.publishedAt != b.now {
		b.advance(ms)
	}

	follower.Sent(b.now+cfg.IdleBeat/4, response)
	if follower.Take().Publish {
		t.Error("the row was published again after a quarter of the interval")
	}

	early := b.now + cfg.IdleBeat/2
	follower.Sent(early, response)
	if !follower.Take().Publish {
		t.Error("the row was not published after half of the interval")
	}
	if got, want := follower.publisher.nextBeat(), early+cfg.IdleBeat; got != want {
		t.Errorf("the next heartbeat is due at %v, want %v", got, want)
	}
}

func TestHeartbeatsStayUrgentForOneIdleIntervalAfterProbe(t *testing.T) {
	c := newIdleCluster(t)
	c.request(c.follower, raftpb.MsgReadIndex)
	c.advance(c.cfg.Beat)

	for after := c.cfg.Beat; after < 2*c.cfg.IdleBeat; after += c.cfg.Beat {
		c.leader.Advance(c.now + after)
		if got, want := c.leader.Take().Urgent, after < c.cfg.IdleBeat; got != want {
			t.Errorf("after %v: urgent = %v, want %v", after, got, want)
		}
	}
}
