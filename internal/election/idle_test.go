package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// rows counts what member i publishes while d passes; the leader sends
// heartbeats, as raft does.
func (b *testCluster) rows(i int, d time.Duration) (n int) {
	for end := b.now + d; b.now < end; {
		for range 100 {
			b.now += ms
			for j, a := range b.arbiters {
				if b.down[j] {
					continue
				}
				a.Advance(b.now)
				if j == i && a.output.Publish {
					n++
				}
			}
			b.exchange()
		}
		b.lead(1, 5)
	}
	return n
}

func idleCluster(t *testing.T) (b *testCluster, cfg Config) {
	b = steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	cfg = b.arbiters[0].cfg
	b.rows(0, cfg.IdleAfter+2*cfg.Backoff)
	return b, cfg
}

// An idle leader publishes its row as rarely as the others, and they know.
func TestIdleLeaderPublishesLessOften(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	cfg := b.arbiters[0].cfg
	if n := b.rows(0, time.Second); n < int(time.Second/cfg.Beat)*9/10 {
		t.Errorf("%d rows in the first second", n)
	}
	b.rows(0, cfg.IdleAfter+2*cfg.Backoff)
	if n := b.rows(0, time.Second); n > int(time.Second/cfg.IdleBeat)*11/10 {
		t.Errorf("%d rows in a second of idleness", n)
	}
	for _, a := range b.arbiters[1:] {
		if p := a.peer(1); p.suspected() || p.SuspectAfter != 3*cfg.IdleBeat {
			t.Errorf("%v: the leader is suspected %v, after %v", a.cfg.Self, p.suspected(), p.SuspectAfter)
		}
	}
}

// Any work ends that at once: its row goes out in the same input.
func TestIdleLeaderPublishesImmediatelyOnNewWork(t *testing.T) {
	read := msg(raftpb.MsgHeartbeat, 1, 2, 5)
	read.Context = []byte("12345678")
	for what, m := range map[string]*raftpb.Message{
		"an entry":   appendMsg(1, 2, 5, 5, 10, 5),
		"a read":     read,
		"a snapshot": msg(raftpb.MsgSnap, 1, 2, 5),
	} {
		b, cfg := idleCluster(t)
		a := b.arbiters[0]
		a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgHeartbeat, 1, 2, 5), appendMsg(1, 2, 5, 5, 10)})
		if a.output.Publish || !a.lastSection.is(flagIdle) {
			t.Errorf("%s: a heartbeat and a commit are work", what)
		}
		a.Sent(b.now, []*raftpb.Message{m})
		if !a.output.Publish || a.lastSection.is(flagIdle) {
			t.Errorf("%s: the row does not go out at once", what)
		}
		b.exchange()
		if p := b.arbiters[1].peer(1); p.SuspectAfter != cfg.SuspectAfter {
			t.Errorf("%s: suspect-after %v", what, p.SuspectAfter)
		}
		if n := b.rows(0, time.Second); n < int(time.Second/cfg.Beat)*9/10 {
			t.Errorf("%s: %d rows in the second after it", what, n)
		}
	}
}

// An idle leader is still suspected: later for silence, at once for a closed connection.
func TestIdleLeaderIsReplaced(t *testing.T) {
	b, cfg := idleCluster(t)
	b.down[0] = true
	began := b.now
	for b.out[1].Inject == nil && b.now < began+time.Second {
		b.advance(ms)
	}
	if took := b.now - began; took < 2*cfg.IdleBeat || took > 3*cfg.IdleBeat+10*ms {
		t.Errorf("after %v of silence its successor is told to campaign", took)
	}
	b, _ = idleCluster(t)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject == nil {
		t.Error("its connection was closed and nobody campaigns")
	}
}

// A leader that was just elected is not idle, whatever was before.
func TestNewLeaderIsNotIdle(t *testing.T) {
	b, cfg := idleCluster(t)
	b.kill(0)
	b.advance(2 * ms)
	b.lead(2, 6)
	b.advance(cfg.Backoff)
	if b.arbiters[1].lastSection.is(flagIdle) {
		t.Error("a leader is idle a second after its election")
	}
}
