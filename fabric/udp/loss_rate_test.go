package udp

import (
	"math"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// sendRows publishes a row every 40 ms, as an idle member does.
func sendRows(s *sim, a *simNode, d time.Duration) {
	for end := s.now + int64(d); s.now < end; {
		promptRow(a)
		s.run(s.now + 40*ms)
	}
}

// sendSmallFrames sends a frame every 200 µs.
func sendSmallFrames(s *sim, a *simNode, d time.Duration) {
	for end := s.now + int64(d); s.now < end; {
		a.send(fabric.LaneAppend, 1000, 0)
		a.step()
		s.run(s.now + ms/5)
	}
}

func TestRandomLossIsMeasured(t *testing.T) {
	for _, tt := range []struct {
		name     string
		send     func(*sim, *simNode, time.Duration)
		duration time.Duration
		loss     float64
	}{
		{"rows", sendRows, time.Minute, 0.15},
		{"frames", sendSmallFrames, 15 * time.Second, 0.15},
		{"rows with heavy loss", sendRows, 30 * time.Minute, 0.6}, // Outages make shorter samples vary.
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, a, b := upPair(t, simFaults{delay: time.Millisecond, mtu: 1472}, nil)
			a.out.f.loss = tt.loss
			b.out.f.loss = tt.loss
			tt.send(s, a, tt.duration)

			got := a.l.stats
			sent := got.DatagramsSent - uint64(a.l.lossRate.probed)
			rate := float64(got.PacketsLost) / float64(got.PacketsResolved)
			t.Logf("%d of %d lost (%.3f), %d sent", got.PacketsLost, got.PacketsResolved, rate, sent)
			if math.Abs(rate-tt.loss) > 0.025 {
				t.Errorf("the rate of loss is %.3f, want %v", rate, tt.loss)
			}

			// The sample consists of the packets whose predecessor has arrived.
			if sample := float64(sent) * (1 - tt.loss); float64(got.PacketsResolved) < 0.9*sample {
				t.Errorf("%d packets are resolved, want nearly %.0f", got.PacketsResolved, sample)
			}
		})
	}
}

func TestWhatIsNotLoss(t *testing.T) {
	outage := func(d time.Duration) func(*sim, *simNode, *simNode) {
		return func(s *sim, a, b *simNode) {
			b.crashed = true
			sendSmallFrames(s, a, d)
			b.crashed = false
			b.step()
		}
	}

	for _, tt := range []struct {
		name    string
		fault   func(s *sim, a, b *simNode)
		maxLost uint64
	}{
		{"MTU probes", func(*sim, *simNode, *simNode) {}, 0},
		{"short outage", outage(time.Second), 1},
		{"link down", outage(3 * time.Second), 0},
		{"lost acks", func(s *sim, a, b *simNode) {
			b.out.dead = true
			sendSmallFrames(s, a, time.Second)
			b.out.dead = false
		}, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, a, b := upPair(t, simFaults{delay: time.Millisecond, mtu: 1472}, nil)
			sendRows(s, a, 2*time.Second)
			tt.fault(s, a, b)
			before := a.l.stats.PacketsResolved
			sendRows(s, a, 5*time.Second)

			if got := a.l.stats.PacketsLost; got > tt.maxLost {
				t.Errorf("%d packets lost, want at most %d", got, tt.maxLost)
			}
			if got := a.l.stats.PacketsResolved - before; got < 75 {
				t.Errorf("%d packets resolved afterwards, want most of 125", got)
			}
		})
	}
}

func TestReorderingIsNotLossOnceAdapted(t *testing.T) {
	s, a, _ := upPair(t, simFaults{delay: time.Millisecond, jitter: 2 * time.Millisecond}, nil)
	sendSmallFrames(s, a, time.Second)
	before := a.l.stats.PacketsLost
	sendSmallFrames(s, a, time.Second)
	if got := a.l.stats.PacketsLost - before; got != 0 {
		t.Errorf("%d packets lost at a threshold of %d, want 0", got, a.l.reorderThreshold)
	}
}

func TestLossMeterSkipsWhatAFullAckOmits(t *testing.T) {
	// Every other packet arrives, and the ack has room for only half of the ranges.
	var received receivedPackets
	for n := range uint64(2 * maxAckRanges) {
		received.add(2*n, 0)
	}
	var a ackReader
	a.open(received.appendAck(nil, 0)[1:])

	var stats fabric.LinkStats
	allocs := testing.AllocsPerRun(10, func() {
		var m lossMeter
		stats = fabric.LinkStats{}
		m.onAck(0, a, 1, &stats)
	})
	if stats.PacketsLost != maxAckRanges-1 || stats.PacketsResolved != maxAckRanges {
		t.Errorf("%d of %d packets lost, want only those within the ack", stats.PacketsLost, stats.PacketsResolved)
	}
	if allocs != 0 {
		t.Errorf("onAck made %v allocations, want 0", allocs)
	}
}
