package udp

import (
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// numbers generates packet numbers with loss, reordering and duplicates.
func numbers(t *rapid.T) []uint64 {
	var list []uint64
	at := rapid.Uint64Range(0, 3*replayWindow).Draw(t, "start")
	for range rapid.IntRange(1, 200).Draw(t, "packets") {
		switch rapid.IntRange(0, 9).Draw(t, "jump") {
		case 0:
			at += rapid.Uint64Range(0, 70).Draw(t, "far")
		case 1:
			at += rapid.Uint64Range(0, 2*replayWindow).Draw(t, "very far")
		case 2, 3:
			at -= min(at, rapid.Uint64Range(0, 200).Draw(t, "back"))
		default:
			at++
		}
		list = append(list, at)
	}
	return list
}

// TestReplayWindowAcceptsEachPacketOnce checks that no packet number is accepted twice, and that
// every new number within the replay window is accepted (RFC 9000 §12.3).
func TestReplayWindowAcceptsEachPacketOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var r receivedPackets
		seen := make(map[uint64]bool)
		largest := uint64(0)
		for _, n := range numbers(t) {
			fresh := r.isNew(n)
			inWindow := len(seen) == 0 || n+replayWindow > largest
			if fresh && seen[n] {
				t.Fatalf("packet %d was accepted twice", n)
			}
			if !fresh && !seen[n] && inWindow {
				t.Fatalf("new packet %d was rejected although it is within the replay window of %d", n, largest)
			}
			if fresh {
				r.add(n, 0)
				seen[n] = true
				largest = max(largest, n)
			}
		}
	})
}

// TestPacketNumbersAboveMaximumAreRejected checks that packet numbers above 2^62-1 are rejected
// (RFC 9000 §12.3). Without the limit, the next expected number could overflow to 0.
func TestPacketNumbersAboveMaximumAreRejected(t *testing.T) {
	var r receivedPackets
	for _, n := range []uint64{maxPacketNumber - 1, maxPacketNumber} {
		if !r.isNew(n) {
			t.Errorf("valid packet number %d was rejected", n)
		}
		r.add(n, 0)
	}
	for _, n := range []uint64{maxPacketNumber, maxPacketNumber + 1, math.MaxUint64 - 1, math.MaxUint64} {
		if r.isNew(n) {
			t.Errorf("packet number %d was accepted, want it rejected", n)
		}
	}
}

func TestAckRangesMatchReceivedPackets(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var r receivedPackets
		seen := make(map[uint64]bool)
		largest := uint64(0)
		for _, n := range numbers(t) {
			if !r.isNew(n) {
				continue
			}
			r.add(n, 1000)
			seen[n] = true
			largest = max(largest, n)
			b := r.appendAck(nil, 5000)
			if len(b) > maxAckLen {
				t.Fatalf("ack has %d bytes, want at most maxAckLen", len(b))
			}
			var c chunk
			rest, err := nextChunk(b, &c)
			if err != nil || len(rest) > 0 || c.typ != chunkAck {
				t.Fatalf("nextChunk(%x) = %v with remainder %x, want exactly one ack chunk", b, err, rest)
			}
			checkAck(t, c.data, seen, largest)
		}
	})
}

func checkAck(t *rapid.T, b []byte, seen map[uint64]bool, largest uint64) {
	var a ackReader
	a.open(b)
	if a.largest != largest || a.delay > 4 {
		t.Fatalf("largest %d, delay %d; want %d, at most 4", a.largest, a.delay, largest)
	}
	ranges, next := a.left, largest
	for first := true; a.left > 0; first = false {
		lo, hi, ok := a.next()
		if !ok || !first && hi+1 >= next {
			t.Fatalf("ack range %d..%d is invalid or not separated from the range starting at %d (ok=%v)", lo, hi, next, ok)
		}
		for n := hi + 1; n < next; n++ {
			if seen[n] {
				t.Fatalf("packet %d was received but not acknowledged", n)
			}
		}
		for n := lo; n <= hi; n++ {
			if !seen[n] {
				t.Fatalf("packet %d was acknowledged but not received", n)
			}
		}
		next = lo
	}
	if ranges < maxAckRanges {
		for n := range seen {
			if n < next && n+replayWindow > largest {
				t.Fatalf("packet %d was received but not acknowledged, although the ack has only %d ranges", n, ranges)
			}
		}
	}
}

// TestOutOfOrderPacketsAreAckedImmediately checks that a packet is acknowledged without delay if it
// arrives out of order or after a gap, as RFC 9000 §13.2.1 recommends.
func TestOutOfOrderPacketsAreAckedImmediately(t *testing.T) {
	var r receivedPackets
	recv := func(n uint64, asked bool) bool {
		r.add(n, 0)
		r.scheduleAck(n, 0, asked, time.Millisecond)
		due := r.ackDue(0)
		if due {
			r.appendAck(nil, 0)
		}
		return due
	}
	for _, step := range []struct {
		n     uint64
		asked bool
		want  bool
		why   string
	}{
		{0, false, false, "in order"},
		{1, true, true, "asked"},
		{2, false, false, "in order"},
		{4, false, true, "3 is missing"},
		{5, false, true, "second packet after the gap"},
		{6, false, true, "third packet after the gap"},
		{7, false, false, "the sender's loss threshold has been reached"},
		{3, false, true, "late"},
		{8, false, false, "in order"},
	} {
		if got := recv(step.n, step.asked); got != step.want {
			t.Errorf("packet %d (%s): immediate ack = %v, want %v", step.n, step.why, got, step.want)
		}
	}
	if !r.ackDue(int64(time.Millisecond)) {
		t.Error("no ack is due after the ack delay")
	}
	for n := uint64(9); n < 9+ackEvery-2; n++ {
		if recv(n, false) {
			t.Fatalf("packet %d triggered an immediate ack, want one only every %d packets", n-8, ackEvery)
		}
	}
	if !recv(9+ackEvery-2, false) {
		t.Errorf("no immediate ack after %d packets", ackEvery)
	}
}
