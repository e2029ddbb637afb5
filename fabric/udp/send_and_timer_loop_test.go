package udp

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/timing"
)

// stoppedPump returns a port with n peers whose pump goroutine is not running.
func stoppedPump(t *testing.T, n int) (*Port, []*peer) {
	t.Helper()
	port := &Port{start: time.Now()}
	set := &peerSet{byID: make(map[fabric.MemberID]*peer)}
	for i := range n {
		pe := &peer{port: port, id: fabric.MemberID(i + 1)}
		pe.deadline.Store(farFuture)
		set.byID[pe.id], set.list = pe, append(set.list, pe)
	}
	port.peers.Store(set)
	port.pump.init(port)
	port.reader.Store(new(reader))
	port.reader.Load().checkAt.Store(farFuture)
	t.Cleanup(func() { port.pump.timer.Stop() })
	return port, set.list
}

func TestTimerIsPostponedToEarliestDeadline(t *testing.T) {
	const ms = int64(time.Millisecond)
	port, peers := stoppedPump(t, 2)
	p, a, b := &port.pump, peers[0], peers[1]
	now := port.now() + 3600*1000*ms // Start an hour ahead, so that the timer does not fire during the test.
	check := func(what string, want int64) {
		t.Helper()
		if got := p.at.Load(); got != want {
			t.Errorf("%s: the timer is set for %d ms, want %d ms", what, (got-now)/ms, (want-now)/ms)
		}
	}
	p.setDeadline(a, now+20*ms, now)
	check("first deadline", now+20*ms)
	p.setDeadline(a, now+500*ms, now+ms)
	check("deadline postponed", now+500*ms)
	for range timing.Postponements.Burst - 1 {
		p.setDeadline(a, now+30*ms, now+2*ms)
		p.setDeadline(a, now+500*ms, now+3*ms)
		check("deadline postponed again soon after", now+500*ms)
	}
	p.setDeadline(a, now+30*ms, now+3*ms)
	p.setDeadline(a, now+500*ms, now+3*ms)
	check("deadline postponed too often", now+30*ms)
	p.setDeadline(b, now+60*ms, now+10*ms)
	check("deadline of a second peer", now+60*ms) // The timer also moves past the cancelled 30ms deadline.
	p.setDeadline(b, now+80*ms, now+20*ms)
	check("both deadlines postponed", now+80*ms)
	p.arm(now + 40*ms)
	p.setDeadline(b, now+600*ms, now+30*ms)
	check("another event is due", now+40*ms)
	p.setDeadline(a, now+700*ms, now+41*ms)
	check("the timer is already overdue", now+40*ms)
}

func TestCheckOfHandlerCallIsCanceledOnlyByItsEnd(t *testing.T) {
	const ms = int64(time.Millisecond)
	port, peers := stoppedPump(t, 1)
	port.cfg.stuckAfter = defaultStuckAfter
	p, r := &port.pump, port.reader.Load()
	now := port.now() + 3600*1000*ms
	check := func(what string, want int64) {
		t.Helper()
		if got := p.at.Load(); got != want {
			t.Errorf("%s: the timer is set for %d ms, want %d ms", what, (got-now)/ms, (want-now)/ms)
		}
	}

	for row, patience := range map[bool]int64{false: 20 * ms, true: 100 * ms} {
		p.watch(r, now, row)
		p.setDeadline(peers[0], now+500*ms, now)
		check("during a call", now+patience)
		p.unwatch(new(reader), now)
		check("a retired reader has returned", now+patience)
		p.unwatch(r, now)
		check("after the call", now+500*ms)
	}
}

func TestDeadlineSetWhileTimerIsBeingMovedIsNotMissed(t *testing.T) {
	const ms = int64(time.Millisecond)
	port, peers := stoppedPump(t, 2)
	p, a, b := &port.pump, peers[0], peers[1]
	now := port.now() + 3600*1000*ms
	p.setDeadline(a, now+20*ms, now)
	// Simulate a concurrent setDeadline that has stored its deadline but has not yet adjusted the
	// timer.
	p.testHookPostpone = func() { b.deadline.Store(now + 50*ms) }
	p.setDeadline(a, now+500*ms, now+ms)
	if got := p.at.Load(); got != now+50*ms {
		t.Errorf("the timer is set for %d ms, want 50 ms", (got-now)/ms)
	}
}

func TestConcurrentDeadlinesAreNeverMissed(t *testing.T) {
	port, peers := stoppedPump(t, 4)
	p := &port.pump
	base := port.now() + int64(time.Hour)
	for round := range int64(2000) {
		now := base + round*int64(timing.Postponements.Interval)
		var wg sync.WaitGroup
		for i, pe := range peers {
			wg.Go(func() {
				p.setDeadline(pe, now+int64(i+1)*int64(time.Second), now)
				p.setDeadline(pe, now+int64(i+1)*int64(time.Millisecond), now)
				p.setDeadline(pe, now+int64(10-i)*int64(time.Second), now)
			})
		}
		wg.Wait()
		p.armMu.Lock()
		at, first := p.at.Load(), p.earliest()
		p.armMu.Unlock()
		if at > first {
			t.Fatalf("round %d: the timer is set for %v after the first deadline", round, time.Duration(at-first))
		}
	}
}

// Removing a peer changes the other peers' shares of the socket buffer. The timer must be set so
// that the new shares are advertised to those peers.
func TestRemovingPeerSchedulesFlowControlUpdateForOthers(t *testing.T) {
	port, peers := stoppedPump(t, 2)
	port.info.receiveBuffer = 1 << 20
	for i, pe := range peers {
		key, err := firstKey(bytes.Repeat([]byte{byte(i + 1)}, 32), uint64(i+1))
		if err != nil {
			t.Fatal(err)
		}
		pe.link, err = newLink(&linkConfig{
			peer: pe.id, ticketTimeout: int64(time.Hour), idleTimeout: int64(time.Hour), keepAlive: int64(time.Hour),
			sendIndex: uint64(i + 1), recvIndex: uint64(i + 1), sendKey: key, recvKey: key,
		}, port.now())
		if err != nil {
			t.Fatal(err)
		}
		pe.link.phase, pe.link.credit.dueAt = phaseUp, farFuture
	}
	for _, gone := range peers {
		port.publishPeers(func(set *peerSet) { delete(set.byID, gone.id) })
		for _, pe := range port.peers.Load().list {
			if at := port.pump.at.Load(); pe.link.credit.dueAt == farFuture || at != pe.link.credit.dueAt {
				t.Errorf("after removing member %d: window update for member %d is due at %d, but the timer is set for %d",
					gone.id, pe.id, pe.link.credit.dueAt, at)
			}
		}
	}
}
