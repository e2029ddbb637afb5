package groupcommit

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	us = time.Microsecond
	ms = time.Millisecond

	// yieldTime is the duration of a yield in the model.
	yieldTime = 200 * time.Nanosecond
)

// A model is a leader whose program writes, applies and advances, with followers whose disks are like its own.
type model struct {
	write     time.Duration
	perEntry  time.Duration // added to a write
	roundTrip time.Duration
	apply     time.Duration // for a Ready with committed entries
	size      uint64        // of a proposal

	clients  int           // each proposes again a few microseconds after its commit
	interval time.Duration // the mean time between independent arrivals, if there are no clients
}

// An outcome describes a run of a model.
type outcome struct {
	latency time.Duration // the mean from a proposal until it is applied
	yields  int
}

// run runs the model until its proposals have needed hundreds of writes. If p is nil, the leader appends proposals at once.
func (m model) run(p *Pacer) outcome {
	proposals := max(4000, 200*m.clients)
	random := rand.New(rand.NewPCG(1, 2))

	// These hold a time for each proposal, in the order of the log. The first has the index 1.
	var arrived, acknowledged []time.Duration
	var now, followerFree, total time.Duration
	for i := range m.clients {
		arrived = append(arrived, time.Duration(i)*2*us)
	}
	for at := time.Duration(0); m.clients == 0 && len(arrived) < proposals; {
		at += time.Duration(random.ExpFloat64() * float64(m.interval))
		arrived = append(arrived, at)
	}
	upToNow := func(times []time.Duration) int {
		n, _ := slices.BinarySearch(times, now+1)
		return n
	}

	var o outcome
	applied := 0
	for applied < proposals {
		waiting := upToNow(arrived) - len(acknowledged)
		committed := upToNow(acknowledged)
		action := Append
		if p != nil {
			action = p.Next(now, Backlog{Count: waiting, Bytes: uint64(waiting) * m.size}, committed > applied)
		}

		rd := Ready{MayHold: true, Committed: committed - applied, Commit: uint64(committed), Held: waiting}
		switch {
		case action == Yield:
			o.yields++
			now += yieldTime
			continue
		case action == Append && waiting > 0:
			rd.Took = m.write + time.Duration(waiting)*m.perEntry
			followerFree = max(followerFree, now+m.roundTrip/2) + rd.Took
			acknowledged = append(acknowledged, slices.Repeat([]time.Duration{followerFree + m.roundTrip/2}, waiting)...)
			rd.Entries, rd.Held = waiting, 0
			rd.LastIndex, rd.Bytes = uint64(len(acknowledged)), uint64(waiting)*m.size
		case rd.Committed == 0:
			// The leader sleeps until the next event.
			now = min(next(arrived, upToNow(arrived)), next(acknowledged, committed))
			if action == Hold && waiting > 0 {
				now = min(now, p.Deadline())
			}
			continue
		}

		if rd.Committed > 0 {
			rd.Took += m.apply
		}
		now += rd.Took
		for i := range rd.Committed {
			total += now - arrived[applied+i]
			if m.clients > 0 {
				arrived = append(arrived, max(now, arrived[len(arrived)-1])+2*us)
			}
		}
		applied = committed
		if p != nil {
			p.Advanced(now, rd)
		}
	}
	o.latency = total / time.Duration(applied)
	return o
}

// next returns the element of times at i, or the end of time.
func next(times []time.Duration, i int) time.Duration {
	if i == len(times) {
		return math.MaxInt64
	}
	return times[i]
}

func TestPacingPaysWithNearFollowers(t *testing.T) {
	for name, tt := range map[string]struct {
		model
		want time.Duration
	}{
		"one client":           {model{write: ms, roundTrip: 100 * us, clients: 1}, 1100 * us},
		"8 clients":            {model{write: ms, roundTrip: 100 * us, clients: 8}, 1130 * us},
		"64 clients":           {model{write: ms, roundTrip: 100 * us, clients: 64}, 1200 * us},
		"independent arrivals": {model{write: ms, roundTrip: 100 * us, interval: 200 * us}, 1670 * us},
		"slow disks":           {model{write: 10 * ms, roundTrip: 2 * ms, interval: 200 * us}, 18200 * us},
	} {
		if got := tt.run(new(Pacer)).latency; got > tt.want {
			t.Errorf("%s: a proposal takes %v, want at most %v", name, got, tt.want)
		}
	}
}

func TestPacingNeverCostsLatency(t *testing.T) {
	for _, write := range []time.Duration{20 * us, 300 * us, 30 * ms} {
		for _, roundTrip := range []time.Duration{50 * us, write / 2, write, 3 * write, 50 * ms} {
			// A program that syncs every Ready takes as long for a commit as for a write.
			for _, apply := range []time.Duration{0, write / 4, write} {
				for _, m := range []model{
					{clients: 1}, {clients: 16}, {clients: 16, size: 1 << 20}, {clients: 64, perEntry: write / 2},
					{interval: write / 8}, {interval: 3 * write},
				} {
					m.write, m.roundTrip, m.apply = write, roundTrip, apply
					paced, plain := m.run(new(Pacer)).latency, m.run(nil).latency
					if paced > plain*103/100 {
						t.Errorf("%+v: a proposal takes %v, but %v without pacing", m, paced, plain)
					}
				}
			}
		}
	}
}

func TestIndependentArrivalsCostFewYields(t *testing.T) {
	for _, interval := range []time.Duration{100 * us, ms, 10 * ms} {
		m := model{write: ms, roundTrip: 100 * us, interval: interval}
		if spent := time.Duration(m.run(new(Pacer)).yields) * yieldTime; spent > 4000*interval/200 {
			t.Errorf("with arrivals every %v, the leader yields for %v, want at most 0.5 %% of the time", interval, spent)
		}
	}
}

// However the leader is told to wait, a proposal enters raft within MaxAwait, one Ready and MaxGather.
func TestWaitsAreBounded(t *testing.T) {
	var p Pacer
	var now time.Duration
	for index := range uint64(50) {
		now += time.Second
		p.Advanced(now, Ready{MayHold: true, Took: time.Second, Entries: 1, LastIndex: index + 1})
		p.Advanced(now, Ready{MayHold: true, Committed: 1 << 20, Commit: index})

		// Raft always has a Ready, the write is never committed, and proposals keep arriving.
		began := now
		for count := 1; p.Next(now, Backlog{Count: count}, true) != Append; count++ {
			now += 10 * us
			if now-began > MaxAwait+MaxGather+20*us {
				t.Fatalf("after write %d, the proposals have waited for %v", index+1, now-began)
			}
		}
	}
}

func TestFormerLeaderHoldsNothing(t *testing.T) {
	var p Pacer
	for index := range uint64(2) {
		p.Advanced(0, Ready{MayHold: true, Took: ms, Entries: 1, LastIndex: index + 1})
	}
	if got := p.Next(0, Backlog{Count: 1}, false); got != Hold {
		t.Fatalf("a leader's action is %d, want Hold", got)
	}

	p.Advanced(0, Ready{})
	if got := p.Next(0, Backlog{Count: 1}, true); got != Append {
		t.Errorf("a follower's action is %d, want Append", got)
	}
}

// Awaiting the empty entry of its term would prolong a failover by a sync.
func TestNewLeaderHoldsNothingBehindItsFirstWrite(t *testing.T) {
	var p Pacer
	for term := range uint64(3) {
		p.Advanced(0, Ready{})
		p.Advanced(0, Ready{MayHold: true, Took: ms, Entries: 1, LastIndex: term + 1})
		if got := p.Next(0, Backlog{Count: 1}, true); got != Append {
			t.Errorf("in its term number %d, the leader's action is %d, want Append", term+1, got)
		}
	}
}

func TestSuspendedMeasureReturnsWhenItPaysAgain(t *testing.T) {
	var b backoff
	tries := func(occasions int, pays bool) (n int) {
		for range occasions {
			if b.allows() {
				n++
				b.record(pays)
			}
		}
		return n
	}

	if got := tries(10_000, false); got > 100 {
		t.Errorf("a measure that never pays is tried on %d of 10,000 occasions, want at most 100", got)
	}
	if got, want := tries(1000, true), 1000-1<<maxDoublings; got < want {
		t.Errorf("once it pays, it is tried on %d of 1,000 occasions, want at least %d", got, want)
	}
}
