//go:build e2e

package netns

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// datagram returns a UDP packet with the given total size.
func datagram(size int) packet {
	p := make(packet, size)
	p[0], p[ipProtocol] = 4<<4|ipHeader/4, protocolUDP
	return p
}

func segment(size int) packet {
	p := datagram(size)
	p[ipProtocol] = 6
	return p
}

// sent passes n copies of p, at the given interval, through a link with the impairments s, and
// returns their arrival times.
func sent(s Shape, p packet, n int, every time.Duration) (arrived []time.Duration) {
	l, now := &line{rng: rand.New(rand.NewPCG(1, 2))}, epoch
	l.set(s, now)
	for i := range n {
		at, copies := l.pass(p, now.Add(time.Duration(i)*every))
		for range copies {
			arrived = append(arrived, at.Sub(now))
		}
	}
	return arrived
}

const ms = time.Millisecond

// epoch is the time at which sent begins.
var epoch = time.Now()

func TestImpairedLinkDeliversExpectedFractionOfPackets(t *testing.T) {
	const n = 10_000
	for name, c := range map[string]struct {
		shape Shape
		p     packet
		every time.Duration
		want  float64
	}{
		"good":                              {Shape{}, segment(1500), 0, n},
		"loss":                              {Shape{Loss: 10}, segment(100), 0, 0.9 * n},
		"duplicates":                        {Shape{Duplicates: 10}, segment(100), 0, 1.1 * n},
		"rate limit with a short queue":     {Shape{Rate: 8e6, Queue: 10 * ms}, segment(1000), 0, 11},
		"rate limit with the default queue": {Shape{Rate: 8e6}, segment(1000), 0, 201},
		"half of the rate":                  {Shape{Rate: 8e6}, segment(1000), 2 * ms, n},
		"twice the rate":                    {Shape{Rate: 8e6}, segment(1000), ms / 2, n/2 + 200},
		"udp cut":                           {Shape{UDPCut: true}, datagram(100), 0, 0},
		"tcp where udp is cut":              {Shape{UDPCut: true, UDPRate: 1, UDPMax: 1}, segment(1500), 0, n},
		"payload equals UDPMax":             {Shape{UDPMax: 1250}, datagram(1278), 0, n},
		"payload exceeds UDPMax":            {Shape{UDPMax: 1250}, datagram(1279), 0, 0},
		"policed":                           {Shape{UDPRate: 200}, datagram(100), ms, 200 * 10},
		"below the UDP rate limit":          {Shape{UDPRate: 200}, datagram(100), 6 * ms, n},
		"burst against the UDP rate limit":  {Shape{UDPRate: 200}, datagram(100), 0, 0},
	} {
		if got := float64(len(sent(c.shape, c.p, n, c.every))); math.Abs(got-c.want) > 0.02*c.want {
			t.Errorf("%s: %.0f of %d arrive, want %.0f", name, got, n, c.want)
		}
	}
}

// This test sends one 1000-byte packet per millisecond and checks the range of their delays.
func TestImpairedLinkDelaysPackets(t *testing.T) {
	for name, c := range map[string]struct {
		shape       Shape
		least, most time.Duration
		disorder    bool
	}{
		"good":     {Shape{}, 0, 0, false},
		"delay":    {Shape{Delay: 20 * ms}, 20 * ms, 20 * ms, false},
		"jitter":   {Shape{Delay: 20 * ms, Jitter: 10 * ms}, 10 * ms, 30 * ms, false},
		"overtake": {Shape{Delay: 20 * ms, Overtakes: 10}, 0, 20 * ms, true},
		"rate":     {Shape{Rate: 4e6, Queue: 100 * ms}, 2 * ms, 102 * ms, false},
		"stall":    {Shape{HeldUntil: epoch.Add(30 * ms)}, 0, 30 * ms, false},
	} {
		all := sent(c.shape, segment(1000), 100, ms)
		least, most, disorder := time.Hour, time.Duration(0), false
		for i, at := range all {
			took := at - time.Duration(i)*ms
			least, most = min(least, took), max(most, took)
			disorder = disorder || i > 0 && at < all[i-1]
		}
		if c.shape.Rate > 0 { // some packets are dropped, so only the delays of the first and the last are known
			least, most = all[0], all[len(all)-1]-99*ms
		}
		if least < c.least || most > c.most || most < (c.least+c.most)/2 || disorder != c.disorder {
			t.Errorf("%s: packets take %v to %v, out of order: %v", name, least, most, disorder)
		}
	}
}
