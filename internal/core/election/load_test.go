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
			if took := b.timeToSuspicion(follower); (took - tc.want).Abs() > follower.cfg.Beat {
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

func TestLeaderThatReceivesBurstGetsOneElectionTimeout(t *testing.T) {
	const usual = 60 * ms

	for _, tc := range []struct {
		name      string
		receiver  int // index of the member at which the bytes arrive
		bytes     int
		forwarded bool
		rest      time.Duration // between the bytes and the failure
		exits     bool
		want      time.Duration
	}{
		{name: "a few large requests", bytes: 3 << 20, want: usual},
		{name: "burst", bytes: 5 << 20, want: time.Second},
		{name: "endless burst", bytes: 1 << 30, want: time.Second},
		{name: "forwarded burst", bytes: 5 << 20, forwarded: true, rest: 100 * ms, want: time.Second},
		{name: "earlier burst", bytes: 1 << 30, rest: maxBacklog, want: usual},
		{name: "burst at another follower", receiver: 2, bytes: 5 << 20, want: usual},
		{name: "exit during a burst", bytes: 5 << 20, exits: true, want: 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
			follower := b.arbiters[1]

			if tc.forwarded {
				proposal := msg(raftpb.MsgProp, 3, 1, 0)
				proposal.Entries = []*raftpb.Entry{{Data: make([]byte, tc.bytes)}}
				b.arbiters[tc.receiver].Receive(b.now, proposal)
			} else {
				b.arbiters[tc.receiver].ClientLoad(b.now, tc.bytes)
			}
			b.exchange()
			for range tc.rest / (100 * ms) {
				b.advance(100 * ms)
				b.lead(1, 5)
			}

			b.down[0] = true
			if tc.exits {
				follower.Down(b.now, 1)
			}
			if took := b.timeToSuspicion(follower); (took - tc.want).Abs() > follower.cfg.Beat {
				t.Errorf("the leader was suspected after %v, want %v", took, tc.want)
			}
		})
	}
}

func TestIdleLeaderAnnouncesBurstAtOnce(t *testing.T) {
	c := newIdleCluster(t)
	c.leader.ClientLoad(c.now, 5<<20)
	c.exchange()

	c.down[0] = true
	c.request(c.follower, raftpb.MsgProp)
	if took := c.timeToSuspicion(c.follower); (took - c.cfg.StallAfter).Abs() > c.cfg.Beat {
		t.Errorf("the leader was suspected after %v, want %v", took, c.cfg.StallAfter)
	}
}

func TestLoadDoesNotExcuseLeaderWhoseRaftIsStalled(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.lead(1, 5)
	follower := b.arbiters[1]

	for end := b.now + follower.cfg.StallAfter + 2*follower.cfg.Beat; b.now < end; {
		b.arbiters[0].ClientLoad(b.now, 5<<20)
		b.advance(ms)
	}
	if got := b.event(1, EventSuspected).Reason; got != "stalled" {
		t.Errorf("the reason for suspicion after an election timeout is %q, want stalled", got)
	}
}

// timeToSuspicion advances time until a suspects the leader, for at most two seconds, and returns how long
// that took.
func (b *testCluster) timeToSuspicion(a *Arbiter) time.Duration {
	began := b.now
	for !a.State().Suspects && b.now < began+2*time.Second {
		b.advance(ms)
	}
	return b.now - began
}
