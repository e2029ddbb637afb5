package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

func TestLeaderGetsMoreTimeOnlyAfterMegabytesOfEntries(t *testing.T) {
	const usual = 60 * ms

	for _, tc := range []struct {
		name      string
		bytes     int
		forwarded bool
		rest      time.Duration // between the entry and the failure
		exits     bool
		want      time.Duration
	}{
		{name: "ordinary entry", bytes: 100 << 10, want: usual},
		{name: "large entry", bytes: 2 << 20, want: 250 * ms},
		{name: "large proposal", bytes: 2 << 20, forwarded: true, want: 250 * ms},
		{name: "burst", bytes: 32 << 20, want: maxLoadDelay},
		{name: "earlier burst", bytes: 32 << 20, forwarded: true, rest: maxBacklog, want: usual},
		{name: "exit during a burst", bytes: 32 << 20, exits: true, want: 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
			follower := b.arbiters[1]

			m := appendMsg(1, 2, 5, 5, 10, 5)
			m.Entries[0].Data = make([]byte, tc.bytes)
			if tc.forwarded {
				proposal := msg(raftpb.MsgProp, 2, 1, 0)
				proposal.Entries = m.Entries
				follower.Sent(b.now, []*raftpb.Message{proposal})
			} else {
				follower.Receive(b.now, m)
			}
			for range tc.rest / (100 * ms) {
				b.advance(100 * ms)
				b.lead(1, 5)
			}

			b.down[0] = true
			if tc.exits {
				follower.Down(b.now, 1)
			}
			began := b.now
			for !follower.State().Suspects && b.now < began+time.Second {
				b.advance(ms)
			}

			if took := b.now - began; (took - tc.want).Abs() > follower.cfg.Beat {
				t.Errorf("the leader was suspected after %v, want %v", took, tc.want)
			}
		})
	}
}

func TestIdleLeaderGetsAllItsTimeForLargeProposalLongAfterHeartbeat(t *testing.T) {
	c := newIdleCluster(t)
	c.down[0] = true
	c.advance(90 * ms)

	proposal := msg(raftpb.MsgProp, 2, 1, 5)
	proposal.Entries = []*raftpb.Entry{{Data: make([]byte, 1<<20)}}
	c.follower.Proposed(c.now, proposal)
	for range 110 {
		c.advance(ms)
	}
	if c.follower.State().Suspects {
		t.Error("the leader was suspected within 110 ms, want 125 ms for a MiB")
	}
}
