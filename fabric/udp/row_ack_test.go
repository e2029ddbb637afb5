package udp

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

const testRowInterval = int64(17 * time.Millisecond)

// promptRow publishes a row and sends it immediately.
func promptRow(n *simNode) {
	n.publish()
	n.l.row.dueAt = n.s.now
	n.step()
}

// publishRows publishes n rows, testRowInterval apart.
func publishRows(s *sim, a *simNode, n int) {
	for range n {
		promptRow(a)
		s.run(s.now + testRowInterval)
	}
}

// A steady stream of rows must cause few acknowledgements, but the last update must be
// acknowledged.
func TestFrequentStateUpdatesRequestFewAcks(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
	const n = 20 * rowAckEvery
	rows, answers := a.l.stats.RowsSent, b.l.stats.DatagramsSent
	publishRows(s, a, n)
	rows, answers = a.l.stats.RowsSent-rows, b.l.stats.DatagramsSent-answers
	if rows < n || rows > n+n/rowAckEvery {
		t.Errorf("%d rows sent for %d published, want about one each", rows, n)
	}
	if answers < n/rowAckEvery || answers > 2*n/rowAckEvery+5 { // Keep-alives also count.
		t.Errorf("peer sent %d datagrams in response to %d rows, want about one per rowAckEvery rows", answers, rows)
	}
	if b.rowSeen != a.rows {
		t.Errorf("peer has row %d, want %d", b.rowSeen, a.rows)
	}
	s.run(s.now + 100*ms)
	if a.l.row.acked != a.l.row.seq {
		t.Error("P5: the last row is not acknowledged")
	}
	rows = a.l.stats.RowsSent
	s.run(s.now + 5000*ms)
	if n := a.l.stats.RowsSent - rows; n != 0 {
		t.Errorf("%d rows sent after the newest was acknowledged", n)
	}
}

// loseRow publishes a row, drops its first transmission, and returns the time until it arrives.
func loseRow(s *sim, a, b *simNode) int64 {
	a.out.dead = true
	promptRow(a)
	lost := s.now
	s.run(lost + 5*ms)
	a.out.dead = false
	for b.rowSeen != a.rows && s.now < lost+1000*ms {
		s.run(s.now + ms)
	}
	return s.now - lost
}

// A member's newest row must arrive even if its first transmission was lost and had not requested
// an acknowledgement.
func TestLastStateUpdateIsRetransmittedIfLost(t *testing.T) {
	for n := range 2*rowAckEvery + 1 {
		s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
		publishRows(s, a, n)
		// Allow one probe timeout, the path delay and the polling interval.
		if took := loseRow(s, a, b); took > a.l.rtt.pto()+5*ms {
			t.Errorf("a row lost after %d others was recovered in %v, want about the probe timeout of %v",
				n, time.Duration(took), time.Duration(a.l.rtt.pto()))
		}
	}
}

// publishSlowRows publishes n rows at the rate of an idle member and returns how many requested an
// acknowledgement.
func publishSlowRows(s *sim, a *simNode, n int, tamper func(*rowAckPolicy)) (asked int) {
	for range n {
		tamper(&a.l.rowAcks)
		promptRow(a)
		if a.l.rowAcks.sinceRequest == 0 {
			asked++
		}
		s.run(s.now + int64(167*time.Millisecond))
	}
	return asked
}

// Rows sent at the low rate of an idle member must cause few acknowledgements, and the last update
// must arrive even if it is lost once.
func TestInfrequentStateUpdatesRequestFewAcks(t *testing.T) {
	honest := func(*rowAckPolicy) {}
	for lost := range 2 * rowAckEvery {
		s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
		publishSlowRows(s, a, 2*slowStreamRows+lost, honest)
		rows := a.l.stats.RowsSent
		const n = 10 * rowAckEvery
		datagrams := a.l.stats.DatagramsSent + b.l.stats.DatagramsSent
		asked := publishSlowRows(s, a, n, honest)

		// Every second row serves as a keep-alive. Those of the peer need a ping and an ack per three rows.
		const most = n + n/2 + 2*(n/3+1)
		if got := a.l.stats.DatagramsSent + b.l.stats.DatagramsSent - datagrams; got > most {
			t.Errorf("%d datagrams were sent for %d rows, want at most %d", got, n, most)
		}
		if rows = a.l.stats.RowsSent - rows; rows != n || asked != n/2 {
			t.Errorf("%d rows were sent for %d published, and %d requested an ack", rows, n, asked)
		}
		if took := loseRow(s, a, b); took > int64(slowRowAckTimeout)+a.l.rtt.pto()+5*ms {
			t.Errorf("the lost last row was recovered in %v, want about slowRowAckTimeout plus a probe timeout", time.Duration(took))
		}
	}
}

// An idle follower publishes rows at irregular intervals. Those rows must cause as few
// acknowledgements as updates sent at a low, regular rate.
func TestIrregularStateUpdatesRequestFewAcks(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
	idle := func(n int) (asked int) {
		for i := range n {
			promptRow(a)
			if a.l.rowAcks.sinceRequest == 0 {
				asked++
			}
			s.run(s.now + []int64{5 * ms, 95 * ms, 67 * ms, 33 * ms}[i%4])
		}
		return asked
	}
	idle(2 * slowStreamRows)
	rows := a.l.stats.RowsSent
	const n = 10 * rowAckEvery
	const rowsPerKeepAlive = 7
	asked := idle(n)
	if rows = a.l.stats.RowsSent - rows; rows != n || asked > n/rowsPerKeepAlive+1 {
		t.Errorf("%d rows were sent for %d published, and %d requested an ack", rows, n, asked)
	}
	if took := loseRow(s, a, b); took > int64(slowRowAckTimeout)+a.l.rtt.pto()+5*ms {
		t.Errorf("the lost last row was recovered in %v, want about slowRowAckTimeout plus a probe timeout", time.Duration(took))
	}
}

// This negative control keeps the link from recognizing that rows are sent regularly at a low rate.
// Every update must then request an acknowledgement.
func TestInfrequentStateUpdatesAllRequestAcksIfRateIsNotTracked(t *testing.T) {
	s, a, _ := upPair(t, simFaults{delay: time.Millisecond}, nil)
	if asked := publishSlowRows(s, a, 50, func(r *rowAckPolicy) { r.regular = 0 }); asked != 50 {
		t.Errorf("%d of 50 rows requested an ack, want all", asked)
	}
}

// This negative control disables the retransmission timer for rows. If the last update is lost, it
// must then never arrive.
func TestDroppedLastStateUpdateNeverArrivesIfRetransmitTimerIsDisabled(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
	publishRows(s, a, 3)
	a.out.dead = true
	promptRow(a)
	a.l.rowAcks.deadline = farFuture
	s.run(s.now + 5*ms)
	a.out.dead = false
	s.run(s.now + 500*ms)
	if b.rowSeen == a.rows {
		t.Error("negative control: the row arrived without a retransmission")
	}
}

// A row that is acknowledged along with frames must not be retransmitted. Sending rows must also
// not keep the link from measuring the RTT.
func TestStateUpdatesAreAckedTogetherWithFrames(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
	publishRows(s, a, 3)
	samples, rows := 0, a.l.stats.RowsSent
	for range 50 {
		a.l.rtt.latest = 0
		a.send(fabric.LaneControl, 100, 0)
		a.step()
		promptRow(a)
		s.run(s.now + 40*ms)
		if a.l.rtt.latest != 0 {
			samples++
		}
	}
	if n := a.l.stats.RowsSent - rows; n > 52 {
		t.Errorf("%d rows sent for 50 published, want at most 52", n)
	}
	if samples < 45 {
		t.Errorf("%d RTT samples from 50 frames, want at least 45", samples)
	}
	if b.rowSeen != a.rows || a.l.row.acked != a.l.row.seq {
		t.Errorf("peer has row %d, want %d; last acknowledged row is %d", b.rowSeen, a.rows, a.l.row.acked)
	}
}

func TestOverdueRowIsAcknowledgedAtOnce(t *testing.T) {
	s, a, _ := upPair(t, simFaults{delay: time.Millisecond}, nil)
	publishRows(s, a, 3)
	promptRow(a)
	if s.run(s.now + int64(rowAckTimeout) + 3*ms); a.l.row.acked != a.l.row.seq {
		t.Error("the row is not acknowledged one round trip after its retransmission")
	}
}

// While WithholdRow suspends sending rows to a peer, none may be retransmitted. The retransmission
// timer must not stay expired either, because that would cause a busy loop.
func TestStateUpdateIsNotRetransmittedWhileSendingIsSuspended(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond}, nil)
	publishRows(s, a, 3)
	promptRow(a)
	a.l.row.withheld = true
	seen := b.rowSeen
	promptRow(a)
	s.run(s.now + 500*ms) // The simulation fails if a deadline stays expired.
	if b.rowSeen > seen+1 {
		t.Errorf("peer received row %d although rows after %d were withheld", b.rowSeen, seen)
	}
	a.l.row.withheld = false
	a.l.row.dueAt = min(a.l.row.dueAt, s.now)
	a.step()
	s.run(s.now + 50*ms)
	if b.rowSeen != a.rows {
		t.Errorf("peer has row %d, want %d", b.rowSeen, a.rows)
	}
}

func TestPeerReceivesRecentStateUpdatesDespitePacketLoss(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond, jitter: 2 * time.Millisecond, loss: 0.2}, nil)
	const n, latest = 1000, 6
	for range n {
		publishRows(s, a, 1)
		// Seven consecutive losses have a probability of 0.2^7, or about 1 in 80,000.
		if behind := a.rows - b.rowSeen; behind > latest {
			t.Errorf("the peer is %d rows behind, which exceeds the bound", behind)
		}
	}
	s.run(s.now + 1000*ms)
	if b.rowSeen != a.rows {
		t.Errorf("peer has row %d, want %d", b.rowSeen, a.rows)
	}
}
