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

func FuzzOrderedMessage(f *testing.F) {
	for _, m := range codecSamples() {
		f.Add(AppendOrdered(nil, m, ProposalHeader{}), m.GetFrom())
		f.Add(AppendOrdered(nil, m, ProposalHeader{Number: 1}), m.GetFrom())
	}
	f.Fuzz(func(t *testing.T, b []byte, from uint64) {
		ordered, err := ParseOrdered(fabric.MemberID(from), b)
		if err != nil {
			return
		}
		if m, err := ordered.Message(new(Decoder)); err == nil && m.GetType() != ordered.Header.Type {
			t.Errorf("the header of a %v was checked, but the message is %v", ordered.Header.Type, m)
		}
	})
}
