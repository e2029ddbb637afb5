package stream

import (
	"math"
	"testing"
)

func TestLossMeter(t *testing.T) {
	const start = math.MaxUint32 - 5 // The kernel's counters are about to wrap around.
	now := tcpCounters{sent: start, lost: start}
	m := lossMeter{last: now, read: func() (tcpCounters, bool) { return now, true }}

	var total packetCounts
	for _, step := range []struct {
		name       string
		sent, lost int32
		want       packetCounts
	}{
		{"loss", 100, 10, packetCounts{100, 10}},
		{"proved spurious", 100, -4, packetCounts{200, 10}},
		{"offset by the spurious ones", 100, 5, packetCounts{300, 11}},
		{"more lost than sent", 1, 3, packetCounts{301, 12}},
		{"the remainder", 9, 0, packetCounts{310, 14}},
	} {
		now.sent += uint32(step.sent)
		now.lost += uint32(step.lost)
		m.sample(&total)
		if total != step.want {
			t.Fatalf("%s: got %+v, want %+v", step.name, total, step.want)
		}
	}
}
