package udp

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"testing"

	"github.com/raftdv/dv/fabric"
)

var verdictNames = [numVerdicts]string{
	"accepted",
	"unsupported version",
	"malformed",
	"unknown session",
	"authentication failed",
	"replayed",
	"gate closed",
	"protocol violation",
	"buffer full",
}

func (v verdict) String() string { return verdictNames[v] }

// This test fixes the datagram format. Any change to the expected bytes requires a new WireVersion.
func TestDatagramEncodingMatchesExpectedBytes(t *testing.T) {
	b := make([]byte, headerLen)
	putHeader(b, &header{flags: flagAckNow, gen: 3, index: 0x0102030405060708, number: 0x1112131415161718})
	var r receivedPackets
	for _, n := range []uint64{0, 1, 2, 5, 6, 9} {
		r.add(n, 1_000_000)
	}
	b = append(b, chunkPing)
	b = r.appendAck(b, 1_300_000)
	b = appendWindow(b, &[fabric.Lanes]uint64{1, 2, 3}, 4)
	b = appendSkip(b, fabric.LaneBulk, 5, 6)
	b = appendRow(b, []byte("row"), 0, nil)
	b = append(appendStreamHead(b, fabric.LaneAppend, 7, 2), "ab"...)
	b = binary.LittleEndian.AppendUint64(append(b, chunkChallenge), 8)
	b = binary.LittleEndian.AppendUint64(append(b, chunkResponse), 9)
	b = append(b, chunkClose, chunkPadding)
	want := "640501030807060504030201" + "1817161514131211" + // header
		"01" + // ping
		// ack: delay 300µs, largest packet 9, two more ranges; acknowledges 9, 5-6 and 0-2
		"02ac020902" + "00" + "0101" + "0102" +
		"03010000000000000002000000000000000300000000000000" + "04000000" + // window
		"0402" + "0500000000000000" + "0600000000000000" + // skip
		"050400" + "00726f77" + // row, uncompressed because compression would make it longer
		"110200" + "0700000000000000" + "6162" + // stream
		"070800000000000000" + "080900000000000000" + // challenge, response
		"0600"
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	var types []byte
	for rest := b[headerLen:]; len(rest) > 0; {
		var c chunk
		var err error
		if rest, err = nextChunk(rest, &c); err != nil {
			t.Fatal(err)
		}
		types = append(types, c.typ)
	}
	if want := []byte{
		chunkPing, chunkAck, chunkWindow, chunkSkip, chunkRow, chunkStream, chunkChallenge, chunkResponse, chunkClose,
		chunkPadding,
	}; !bytes.Equal(types, want) {
		t.Errorf("chunks %v, want %v", types, want)
	}
}

func TestTruncatedChunksAreRejected(t *testing.T) {
	var r receivedPackets
	for _, n := range []uint64{0, 300, 302} {
		r.add(n, 0)
	}
	for name, b := range map[string][]byte{
		"ack":    r.appendAck(nil, 1<<40),
		"window": appendWindow(nil, &[fabric.Lanes]uint64{}, 0),
		"skip":   appendSkip(nil, 0, 1, 2),
		"row":    appendRow(nil, []byte("some row"), 0, nil),
		"stream": append(appendStreamHead(nil, 0, 9, 4), "abcd"...),
	} {
		var c chunk
		if rest, err := nextChunk(b, &c); err != nil || len(rest) != 0 {
			t.Errorf("%s: %v, rest %x", name, err, rest)
		}
		for n := 1; n < len(b); n++ {
			if rest, err := nextChunk(b[:n], &c); err == nil {
				t.Errorf("%s: a prefix of %d of %d bytes was accepted as chunk type %d, rest %x", name, n, len(b), c.typ, rest)
			}
		}
	}
	for _, bad := range [][]byte{
		{chunkResponse + 1},
		{chunkChallenge, 1, 2},
		{chunkStream + fabric.Lanes},
		{255},
		append(appendStreamHead(nil, 0, 0, 0), 0),
		appendSkip(nil, fabric.Lanes, 0, 0),
	} {
		var c chunk
		if _, err := nextChunk(bad, &c); err == nil {
			t.Errorf("invalid chunk %x was accepted as type %d", bad, c.typ)
		}
	}
}

func TestParseHeaderAcceptsOnlyValidHeaders(t *testing.T) {
	good := encryptedDatagram(testKey(t), 5, []byte("payload"))
	var h header
	if v := parseHeader(good, &h); v != accepted {
		t.Fatalf("parseHeader() = %v, want accepted", v)
	}
	if h.number != 5 {
		t.Fatalf("number = %d, want 5", h.number)
	}
	if h.index != 7 {
		t.Fatalf("index = %d, want 7", h.index)
	}
	if h.flags != 0 {
		t.Fatalf("flags = %#x, want none", h.flags)
	}
	for name, x := range map[string]struct {
		edit func(b []byte) []byte
		want verdict
	}{
		"empty":         {func(b []byte) []byte { return nil }, badFormat},
		"short":         {func(b []byte) []byte { return b[:overhead-1] }, badFormat},
		"magic":         {func(b []byte) []byte { b[0]++; return b }, badFormat},
		"version":       {func(b []byte) []byte { b[1]++; return b }, badVersion},
		"unknown flag":  {func(b []byte) []byte { b[2] |= 0x40; return b }, badVersion},
		"empty payload": {func(b []byte) []byte { return b[:overhead] }, accepted},
		"ack-now flag":  {func(b []byte) []byte { b[2] |= flagAckNow; return b }, accepted},
	} {
		if got := parseHeader(x.edit(bytes.Clone(good)), &h); got != x.want {
			t.Errorf("%s: %v, want %v", name, got, x.want)
		}
	}
}

// FuzzDatagram feeds arbitrary authenticated payloads to a link. The link must stay consistent and
// within its memory bounds, and a rejected packet must not change its state.
func FuzzDatagram(f *testing.F) {
	var r receivedPackets
	r.add(0, 0)
	frame := fabric.AppendFrame(nil, &fabric.Header{Kind: fabric.KindData, Link: 1, Lane: fabric.LaneAppend},
		[]byte("prefix"), []byte("body"))
	row := fabric.AppendRow(nil, &fabric.Row{Owner: 2, Incarnation: 1, Version: 1})
	f.Add(r.appendAck(nil, 5), uint64(1))
	f.Add(appendWindow(nil, &[fabric.Lanes]uint64{1 << 20, 1 << 63, 1<<64 - 1}, 0), uint64(1))
	f.Add(appendSkip(nil, fabric.LaneAppend, 100, 7), uint64(2))
	f.Add(appendSkip(appendSkip(nil, 0, 1<<64-1, 1), 0, 5, 1<<64-1), uint64(2))
	f.Add(appendRow(nil, row, 0, nil), uint64(3))
	f.Add(appendRow(nil, row, 3, &keptRow{1, row}), uint64(3))
	f.Add(append(appendStreamHead(nil, fabric.LaneAppend, 0, len(frame)), frame...), uint64(4))
	f.Add(append(appendStreamHead(nil, fabric.LaneAppend, 40, 20), frame[:20]...), uint64(9))
	f.Add([]byte{chunkPing, chunkClose}, uint64(5))
	f.Add([]byte{chunkChallenge, 1, 2, 3, 4, 5, 6, 7, 8}, uint64(6))
	f.Add([]byte{chunkResponse, 1, 2, 3, 4, 5, 6, 7, 8}, uint64(7))
	f.Fuzz(func(t *testing.T, payload []byte, number uint64) {
		s := newSim(1, t.Errorf)
		a, b := simPair(s, simFaults{}, nil)
		a.send(fabric.LaneAppend, 100, 0)
		s.run(50e6)
		for range 3 {
			a.send(fabric.LaneAppend, 100, 3)
		}
		l := b.l
		before := l.digest()
		var ev events
		h := header{number: l.rcvd.next + number%replayWindow, index: l.cfg.recvIndex}
		v := l.receiveFrom(s.now, l.path.dest, &inboundPacket{h: h, key: l.recvKeys.cur, payload: bytes.Clone(payload)}, number%2 == 0, &ev)
		if v != accepted && l.digest() != before {
			t.Fatalf("verdict %v, but the link state changed", v)
		}
		if err := l.check(); err != nil {
			t.Fatal(err)
		}
		frames := make([]fabric.Frame, 4)
		for i := range ev.list {
			e := &ev.list[i]
			for e.kind == eventFrames && e.count > 0 {
				if _, err := e.parse(frames, l.cfg.maxFrame); err != nil {
					break
				}
			}
		}
		l.release(s.now)
		for range 50 {
			l.tick(s.now, &ev)
			b.buf.fill(l, s.now, true)
			if err := l.check(); err != nil {
				t.Fatal(err)
			}
			s.now += 50e6
		}
	})
}
