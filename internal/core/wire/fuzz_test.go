package wire

import (
	"bytes"
	"errors"
	"runtime"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// FuzzCodec checks that every message that protobuf can express survives a round trip.
func FuzzCodec(f *testing.F) {
	for _, m := range codecSamples() {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	var d Decoder
	f.Fuzz(func(t *testing.T, b []byte) {
		var m raftpb.Message
		if proto.Unmarshal(b, &m) != nil {
			return
		}
		err := roundTrip(&d, &m)
		if nested(&m) > MaxNested {
			if !errors.Is(err, ErrBadMessage) {
				t.Fatalf("round trip with %d nested messages returned %v, want ErrBadMessage", nested(&m), err)
			}
		} else if err != nil {
			t.Fatal(err)
		}
	})
}

func nested(m *raftpb.Message) int {
	n := len(m.Responses)
	for _, r := range m.Responses {
		n += len(r.Entries) + nested(r)
	}
	return n
}

// FuzzDecode checks that no input makes the decoder panic or allocate disproportionately, and that
// accepted input is canonical.
func FuzzDecode(f *testing.F) {
	for _, m := range codecSamples() {
		fr := encodeFrame(m)
		f.Add(fr.Prefix, fr.Body)
	}
	f.Fuzz(func(t *testing.T, prefix, body []byte) {
		var d Decoder
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		m, err := d.Decode(&fabric.Frame{Prefix: prefix, Body: body})
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > uint64(512<<10+16*(len(prefix)+len(body))) {
			t.Fatalf("decoding %d bytes allocated %d bytes", len(prefix)+len(body), took)
		}
		if err != nil {
			if !errors.Is(err, ErrBadMessage) && !errors.Is(err, ErrMessageVersion) {
				t.Fatalf("Decode returned %v, want ErrBadMessage or ErrMessageVersion", err)
			}
			return
		}
		checkReencoding(t, m, prefix, body)
	})
}

// checkReencoding checks that m re-encodes to the given frame prefix and body. Protobuf has no
// canonical encoding, so parts in protobuf form only have to decode to an equal message.
func checkReencoding(t *testing.T, m *raftpb.Message, prefix, body []byte) {
	var h MessageHeader
	if err := parsePrefix(prefix, &h); err != nil {
		t.Fatal(err)
	}
	again := encodeFrame(m)
	if !h.isProto() && !bytes.Equal(again.Prefix, prefix) {
		t.Fatalf("prefix %x was re-encoded as %x", prefix, again.Prefix)
	}
	if !h.isProto() && !hasProtoEntries(body) && !bytes.Equal(again.Body, body) {
		t.Fatalf("body %x was re-encoded as %x", body, again.Body)
	}
	var d Decoder
	m2, err := d.Decode(again)
	if err != nil || !proto.Equal(m, m2) {
		t.Fatalf("round trip of %v returned %v, %v", m, m2, err)
	}
}

func hasProtoEntries(body []byte) bool {
	var l entryLayout
	if l.parse(body) != nil {
		return false
	}
	for i := range l.n {
		if l.headers[i*entryHeader] == entryProto {
			return true
		}
	}
	return false
}

func FuzzReceive(f *testing.F) {
	for _, m := range codecSamples() {
		frame := encodeFrame(m)
		f.Add(frame.Prefix, frame.Body, m.GetFrom(), m.GetTo())
		f.Add(append(ProposalHeader{Number: 1}.Append(nil), frame.Prefix...), frame.Body, m.GetFrom(), m.GetTo())
	}
	f.Fuzz(func(t *testing.T, prefix, body []byte, peer, self uint64) {
		frame := &fabric.Frame{Prefix: prefix, Body: body}
		m, _, err := new(Decoder).Receive(frame, fabric.MemberID(peer), fabric.MemberID(self))
		if err == nil && m == nil {
			t.Error("Receive returned neither a message nor an error")
		}
	})
}

// FuzzScattering checks that the header that is validated and traced describes the message that raft
// gets, and that no member decodes more bytes than the frame has.
func FuzzScattering(f *testing.F) {
	for _, m := range codecSamples() {
		f.Add(scatter(0, m), m.GetFrom())
	}
	shared := entriesOf(3, 1, "a", "b")
	f.Add(scatter(300, appendTo(2, shared), appendTo(3, nil), appendTo(4, shared)), uint64(1))

	f.Fuzz(func(t *testing.T, b []byte, from uint64) {
		var s Scattering
		if err := s.Parse(fabric.MemberID(from), b); err != nil {
			checkRefused(t, &s, err)
			return
		}

		decoded := map[fabric.MemberID]int{}
		for _, o := range s.Messages {
			decoded[o.Header.To] += len(o.body)
			if n := decoded[o.Header.To]; n > len(b) {
				t.Fatalf("member %s decodes %d bytes of a frame that has %d", o.Header.To, n, len(b))
			}

			m, err := o.Message(new(Decoder))
			if err != nil {
				continue
			}
			if !IsOrdered(m.GetType()) || m.GetFrom() != from {
				t.Fatalf("member %d got %v accepted", from, m)
			}
			checkHeaderDescribes(t, &o, m)
		}
	})
}
