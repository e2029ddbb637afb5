//go:build !race

package udp

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// These single-threaded simulations send so many datagrams that the race detector would make them
// too slow.

func TestOneWayTrafficNeedsFewAcks(t *testing.T) {
	s, a, b := upPair(t, simFaults{delay: time.Millisecond, rate: 100e6, queue: 1 << 20}, func(c *linkConfig) { c.maxDatagram = 1472 })
	flood(a, 1<<60)
	s.run(1000 * ms)
	sent, acks := a.l.stats.DatagramsSent, b.l.stats.DatagramsSent
	s.run(3000 * ms)
	sent, acks = a.l.stats.DatagramsSent-sent, b.l.stats.DatagramsSent-acks
	if sent < 10_000 || sent/acks < 4 {
		t.Errorf("%d data datagrams caused %d acks, want at least 10000 and at most one ack per 4", sent, acks)
	}
}

// The link must recover when the path silently starts to drop large datagrams (RFC 8899 §4.3).
func TestMTUBlackHoleIsDetected(t *testing.T) {
	s := newSim(3, t.Errorf)
	a, b := simPair(s, simFaults{delay: time.Millisecond, mtu: 8952}, func(c *linkConfig) { c.maxDatagram = 8952 })
	s.run(300e6)
	if a.l.mtu.size != 8952 {
		t.Fatalf("size = %d, want the path MTU of 8952", a.l.mtu.size)
	}
	flood(a, 1<<60)
	s.run(1000e6)
	a.out.f.mtu = 1400
	s.run(3000e6)
	got := b.got
	s.run(4000e6)
	if a.l.mtu.size > 1400 || b.got-got < 1_000_000 {
		t.Errorf("one second after the path MTU shrank: size = %d and %d bytes/s, want at most 1400 and at least 1 MB/s",
			a.l.mtu.size, b.got-got)
	}
	for _, st := range a.links[1:] {
		t.Errorf("unexpected link event: %+v", st)
	}
	s.run(5000e6)
	if a.l.mtu.size != 1372 {
		t.Errorf("size = %d after a new search on a 1400-byte path, want 1372", a.l.mtu.size)
	}
	for _, r := range a.sent[fabric.LaneAppend] {
		if r.state == "lost" {
			t.Fatalf("frame %d was lost", r.link)
		}
	}
}

func TestFramesResumeSoonAfterMTUShrinks(t *testing.T) {
	for _, delay := range []time.Duration{100 * time.Microsecond, 5 * time.Millisecond, 25 * time.Millisecond} {
		for _, size := range []int{600, 4000, 30_000} {
			s := newSim(1, t.Errorf)
			a, b := simPair(s, simFaults{delay: delay, mtu: 1472}, func(c *linkConfig) { c.maxDatagram = 1472 })
			s.run(1000 * ms)
			raftTraffic(a, b, size)
			s.run(3000 * ms)
			a.out.f.mtu, b.out.f.mtu = 1250, 1250
			s.run(6000 * ms)
			if d := slowest(a, fabric.LaneAppend, 1000*ms); d > 300*time.Millisecond+10*delay || len(a.links) != 1 {
				t.Errorf("path delay %v, %d-byte frames: slowest took %v, link events %+v; want prompt delivery and one event",
					delay, size, d, a.links)
			}
		}
	}
}

func TestReorderingCausesFewRetransmissions(t *testing.T) {
	s := newSim(5, t.Errorf)
	a, b := simPair(s, simFaults{delay: 10 * time.Millisecond, jitter: time.Millisecond}, func(c *linkConfig) { c.maxDatagram = 1472 })
	s.run(200 * ms)
	flood(a, 1<<60)
	s.run(2000 * ms)
	got, again, sent := b.got, a.l.stats.Retransmissions, a.l.stats.DatagramsSent
	s.run(4000 * ms)
	again, sent = a.l.stats.Retransmissions-again, a.l.stats.DatagramsSent-sent
	if again*50 > sent {
		t.Errorf("%d of %d datagrams were retransmitted although none was lost", again, sent)
	}
	if rate := (b.got - got) / 2; rate < 4_000_000 {
		t.Errorf("throughput = %d bytes/s on a lossless path, want at least 4 MB/s", rate)
	}
}

func TestDeltaEncodedStateUpdatesRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var rows receivedRows
	var packet uint64
	for range 20_000 {
		row := testRow(r, r.IntN(fabric.MaxRowSections+1), r.IntN(101))
		var base *keptRow
		if r.IntN(3) > 0 {
			base = &rows.kept[r.IntN(rowsKept)]
		}
		if base != nil && base.row == nil {
			base = nil
		} else if base != nil && r.IntN(2) == 0 { // Make a small change, as is typical.
			row = bytes.Clone(base.row)
			row[r.IntN(rowHeaderLen-8)]++ // Leave the length field unchanged.
		}
		packet += 1 + r.Uint64N(300)
		b := packRow([]byte("before"), row, packet, base)[6:]
		if len(b) > len(row)+1 {
			t.Fatalf("a %d-byte row was packed into %d bytes, want at most one more", len(row), len(b))
		}
		got, err := unpackRow(nil, b, packet, &rows)
		if err != nil || !bytes.Equal(got, row) {
			t.Fatalf("row %x was unpacked as %x, error: %v", row, got, err)
		}
		if cut := b[:r.IntN(len(b))]; len(cut) > 0 && cut[0] != rowPlain {
			if got, err := unpackRow(nil, cut, packet, &rows); err == nil && bytes.Equal(got, row) {
				t.Fatalf("a row truncated to %d of %d bytes was unpacked successfully", len(cut), len(b))
			}
		}
		rows.add(packet, row)
	}
}

// Despite loss and reordering, the sender must encode a row as a delta only against an earlier
// update that the peer still has.
func TestDeltaEncodingUsesOnlyBaseVersionsThatPeerHas(t *testing.T) {
	for name, c := range map[string]struct {
		base func(*sentRows) *keptRow
		bug  bool
	}{
		"no bug":                    {(*sentRows).ackedBase, false},
		"base was not acknowledged": {func(s *sentRows) *keptRow { return &s.kept[(s.count+rowsKept-1)%rowsKept] }, true},
		"base never expires": {func(s *sentRows) *keptRow {
			if s.base == 0 {
				return nil
			}
			return &s.kept[(s.base-1)%rowsKept]
		}, true},
	} {
		diffs, wrong := 0, 0
		for seed := range uint64(200) {
			d, w := knownRows(seed, c.base)
			diffs, wrong = diffs+d, wrong+w
		}
		if diffs < 10_000 || (wrong > 0) != c.bug {
			t.Errorf("%s: %d of %d deltas refer to a row that the peer does not have", name, wrong, diffs)
		}
	}
}

// The receiver must grant credit often enough for frames that fill the whole window.
func TestFlowControlAllowsFramesAsLargeAsWindow(t *testing.T) {
	const frame = 40 << 10
	s, a, b := upPair(t, simFaults{delay: time.Millisecond}, func(c *linkConfig) {
		c.windows = [fabric.Lanes]int{minFlowWindow(frame), minFlowWindow(frame), minFlowWindow(frame)}
	})
	sent := 0
	var next func()
	next = func() {
		for a.send(fabric.LaneBulk, frame, 0) {
			sent++
			a.step()
		}
		s.after(500*time.Microsecond, next)
	}
	next()
	s.run(s.now + 3000*ms)
	if sent < 100 || b.got < int64(sent-2)*frame {
		t.Errorf("%d frames accepted and %d bytes delivered in 3s, want at least 100 frames and nearly all delivered", sent, b.got)
	}
}
