package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// rows returns how many times the i-th member publishes its row during d, while the leader sends
// raft heartbeats.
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

// An idle leader sends heartbeats as rarely as a follower does, and the followers wait
// correspondingly longer before they suspect it.
func TestIdleLeaderSendsHeartbeatsLessOften(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	cfg := b.arbiters[0].cfg
	if n := b.rows(0, time.Second); n < int(time.Second/cfg.Beat)*9/10 {
		t.Errorf("the leader published %d rows in the first second, want one per Beat", n)
	}
	b.rows(0, cfg.IdleAfter+2*cfg.Backoff)
	if n := b.rows(0, time.Second); n > int(time.Second/cfg.IdleBeat)*11/10 {
		t.Errorf("the idle leader published %d rows in a second, want one per IdleBeat", n)
	}
	for _, a := range b.arbiters[1:] {
		if p := a.roster.peer(1); p.suspected() || p.SuspectAfter != 3*cfg.IdleBeat {
			t.Errorf("member %v: leader suspected = %v with threshold %v, want false with three idle beats", a.cfg.Self, p.suspected(), p.SuspectAfter)
		}
	}
}

// Any work ends the idle state, and the leader publishes its row while handling the same input.
func TestIdleLeaderResumesFastHeartbeatsOnNewWork(t *testing.T) {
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
		if a.output.Publish || !a.publisher.last.is(flagIdle) {
			t.Errorf("%s: a heartbeat and a commit update ended the idle state", what)
		}
		a.Sent(b.now, []*raftpb.Message{m})
		if !a.output.Publish || a.publisher.last.is(flagIdle) {
			t.Errorf("%s: the row was not published immediately", what)
		}
		b.exchange()
		if p := b.arbiters[1].roster.peer(1); p.SuspectAfter != cfg.SuspectAfter {
			t.Errorf("%s: the follower's threshold is %v, want SuspectAfter", what, p.SuspectAfter)
		}
		if n := b.rows(0, time.Second); n < int(time.Second/cfg.Beat)*9/10 {
			t.Errorf("%s: %d rows in the following second, want one per Beat", what, n)
		}
	}
}

// An idle leader is replaced after a silence of three times Config.IdleBeat, or immediately if its
// connection closes.
func TestIdleLeaderThatFailsIsReplaced(t *testing.T) {
	b, cfg := idleCluster(t)
	b.down[0] = true
	began := b.now
	for b.out[1].Inject == nil && b.now < began+time.Second {
		b.advance(ms)
	}
	if took := b.now - began; took < 2*cfg.IdleBeat || took > 3*cfg.IdleBeat+10*ms {
		t.Errorf("the successor was told to campaign after %v of silence, want two to three idle beats", took)
	}
	b, _ = idleCluster(t)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject == nil {
		t.Error("no member campaigned after the leader's connection closed")
	}
}

// A newly elected leader is not idle, even if its predecessor was.
func TestNewLeaderDoesNotInheritIdleHeartbeatRate(t *testing.T) {
	b, cfg := idleCluster(t)
	b.kill(0)
	b.advance(2 * ms)
	b.lead(2, 6)
	b.advance(cfg.Backoff)
	if b.arbiters[1].publisher.last.is(flagIdle) {
		t.Error("the leader is idle one second after its election")
	}
}
