package netns

import (
	"math/rand/v2"
	"time"
)

const (
	// defaultQueue is the default maximum queueing delay of a rate-limited link.
	defaultQueue = 200 * time.Millisecond
	// burstTime is the capacity of the UDP rate limiter's token bucket, as time at the full rate.
	burstTime = 100 * time.Millisecond
)

// A Shape describes the impairments of one direction of a link. The zero value delivers every
// packet immediately.
type Shape struct {
	// Delay is the one-way delay, which varies randomly by up to ±Jitter. Jitter does not reorder
	// packets.
	Delay, Jitter time.Duration
	// Loss, Duplicates and Overtakes are the percentages of packets that are dropped, duplicated,
	// or reordered by skipping the Delay.
	Loss, Duplicates, Overtakes float64
	// Rate is the bandwidth in bits per second, or zero for no limit. Packets that would be queued
	// for longer than Queue (default 200ms) are dropped.
	Rate  float64
	Queue time.Duration
	// HeldUntil makes the link hold back all packets until that time.
	HeldUntil time.Time
	// MTU is the maximum packet size in bytes, or zero for no limit. The sender of a larger packet
	// receives an ICMP error.
	MTU int
	// UDPMax is the maximum UDP payload in bytes, or zero for no limit. Larger datagrams are
	// dropped silently, as in a tunnel that only clamps TCP's segment size.
	UDPMax int
	// UDPRate limits the UDP datagrams per second, as a firewall might. Zero means no limit.
	UDPRate float64
	// UDPCut drops all UDP datagrams.
	UDPCut bool
}

// A line holds the state that is needed to apply a Shape's impairments to the successive packets of
// one link.
type line struct {
	Shape
	rng    *rand.Rand
	free   time.Time // when all queued packets will have been transmitted
	last   time.Time // arrival time of the latest packet that was not reordered
	tokens float64   // token bucket for UDPRate
	filled time.Time
}

func (l *line) set(s Shape, now time.Time) {
	if s != l.Shape {
		*l = line{Shape: s, rng: l.rng, last: l.last, filled: now}
	}
}

func (l *line) happens(percent float64) bool { return percent > 0 && l.rng.Float64()*100 < percent }

// pass returns the arrival time of a packet that is sent at now, and the number of copies to
// deliver, which is 0 if the packet is dropped.
func (l *line) pass(p packet, now time.Time) (at time.Time, copies int) {
	if l.happens(l.Loss) || p.udp() && !l.passesUDP(p, now) {
		return now, 0
	}
	at = latest(latest(now, l.free), l.HeldUntil)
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

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
