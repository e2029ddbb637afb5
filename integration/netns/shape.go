package netns

import (
	"math/rand/v2"
	"time"
)

const (
	// defaultQueue is how long packets wait at most for a link with a rate.
	defaultQueue = 200 * time.Millisecond
	// burstTime is for how long a policer saves what was not used.
	burstTime = 100 * time.Millisecond
)

// A Shape says how a link treats packets, in one direction. The zero value passes all of
// them at once.
type Shape struct {
	// Delay is how long packets take, up to Jitter more or less. They keep their order.
	Delay, Jitter time.Duration
	// Loss, Duplicates and Overtakes are the percentages of packets that are lost, come
	// twice, or take no time, so that they overtake those that have a Delay.
	Loss, Duplicates, Overtakes float64
	// Rate in bits per second. What would wait longer than Queue is lost. Default: no
	// limit, and 200ms.
	Rate  float64
	Queue time.Duration
	// StallEvery and StallFor: in each StallEvery, packets wait for the last StallFor.
	StallEvery, StallFor time.Duration
	// MTU is the largest packet that passes, in bytes. Who sends a larger one is told so by
	// ICMP. Default: no limit.
	MTU int
	// UDPMax is how many bytes a datagram may carry. Larger ones vanish and nobody is told, as
	// in a tunnel that keeps TCP's segments small enough. Default: no limit.
	UDPMax int
	// UDPRate is how many datagrams pass in a second, as a firewall limits them. Default:
	// no limit.
	UDPRate float64
	// UDPCut: no datagram passes.
	UDPCut bool
}

// A line applies a Shape to one packet after the other.
type line struct {
	Shape
	rng    *rand.Rand
	since  time.Time // when the shape began to apply
	free   time.Time // when the line will have sent what waits
	last   time.Time // when the last packet arrives that keeps its order
	tokens float64   // datagrams that may pass at once
	filled time.Time
}

func (l *line) set(s Shape, now time.Time) {
	l.Shape, l.since, l.free, l.tokens, l.filled = s, now, now, 0, now
}

func (l *line) happens(percent float64) bool { return percent > 0 && l.rng.Float64()*100 < percent }

// pass says when a packet that is sent now arrives, and how many times: 0 if it is lost.
func (l *line) pass(p packet, now time.Time) (at time.Time, copies int) {
	if l.happens(l.Loss) || p.udp() && !l.passesUDP(p, now) {
		return now, 0
	}
	at = l.afterStall(latest(now, l.free))
	if l.Rate > 0 {
		queue := l.Queue
		if queue == 0 {
			queue = defaultQueue
		}
		if l.free.Sub(now) > queue {
			return now, 0
		}
		at = at.Add(time.Duration(float64(8*len(p)) / l.Rate * float64(time.Second)))
		l.free = at
	}
	copies = 1
	if l.happens(l.Duplicates) {
		copies = 2
	}
	if l.happens(l.Overtakes) {
		return at, copies
	}
	at = at.Add(l.Delay + time.Duration((2*l.rng.Float64()-1)*float64(l.Jitter)))
	l.last = latest(at, l.last)
	return l.last, copies
}

func (l *line) passesUDP(p packet, now time.Time) bool {
	if l.UDPCut || l.UDPMax > 0 && len(p.payload())-udpHeader > l.UDPMax {
		return false
	}
	if l.UDPRate == 0 {
		return true
	}
	l.tokens = min(l.UDPRate*burstTime.Seconds(), l.tokens+l.UDPRate*now.Sub(l.filled).Seconds())
	l.filled = now
	if l.tokens < 1 {
		return false
	}
	l.tokens--
	return true
}

// afterStall is at, or when the stall ends that it falls into.
func (l *line) afterStall(at time.Time) time.Time {
	if l.StallEvery == 0 {
		return at
	}
	if left := l.StallEvery - at.Sub(l.since)%l.StallEvery; left <= l.StallFor {
		return at.Add(left)
	}
	return at
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
