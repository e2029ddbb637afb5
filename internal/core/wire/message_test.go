package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func entriesOf(term, first uint64, data ...string) []*raftpb.Entry {
	var list []*raftpb.Entry
	for i, d := range data {
		list = append(list, &raftpb.Entry{Term: new(term), Index: new(first + uint64(i)), Type: raftpb.EntryNormal.Enum(), Data: []byte(d)})
	}
	return list
}

// codecSamples returns one message of every kind that raft sends, and edge cases that need the
// protobuf form or the presence flags.
func codecSamples() map[string]*raftpb.Message {
	head := func(t raftpb.MessageType) *raftpb.Message {
		return &raftpb.Message{
			Type: t.Enum(),
			From: new(uint64(0x8e9e05c52164694d)),
			To:   new(uint64(0x91bc3c398fb3c146)),
			Term: new(uint64(7)),
		}
	}
	with := func(t raftpb.MessageType, change func(*raftpb.Message)) *raftpb.Message {
		m := head(t)
		change(m)
		return m
	}
	unknown := []byte{0xf8, 0x06, 0x2a} // field 111, varint 42
	s := map[string]*raftpb.Message{
		"app": with(raftpb.MsgApp, func(m *raftpb.Message) {
			m.Index, m.LogTerm, m.Commit = new(uint64(41)), new(uint64(6)), new(uint64(40))
			m.Entries = entriesOf(7, 42, "first", "", "third")
			m.Entries[1].Type = raftpb.EntryConfChangeV2.Enum()
		}),
		"app-empty": with(raftpb.MsgApp, func(m *raftpb.Message) {
			m.Index, m.LogTerm, m.Commit = new(uint64(41)), new(uint64(6)), new(uint64(40))
		}),
		"appresp": with(raftpb.MsgAppResp, func(m *raftpb.Message) { m.Index = new(uint64(42)) }),
		"appresp-reject": with(raftpb.MsgAppResp, func(m *raftpb.Message) {
			m.Index, m.Reject, m.RejectHint, m.LogTerm = new(uint64(42)), new(true), new(uint64(12)), new(uint64(3))
		}),
		"vote": with(raftpb.MsgVote, func(m *raftpb.Message) {
			m.Index, m.LogTerm, m.Context = new(uint64(9)), new(uint64(3)), []byte("CampaignTransfer")
		}),
		"vote-resp":      with(raftpb.MsgVoteResp, func(m *raftpb.Message) { m.Reject = new(false) }),
		"heartbeat":      with(raftpb.MsgHeartbeat, func(m *raftpb.Message) { m.Commit = new(uint64(40)) }),
		"heartbeat-read": with(raftpb.MsgHeartbeat, func(m *raftpb.Message) { m.Context = []byte{3, 0, 0, 0, 0, 0, 0, 0} }),
		"prop": {Type: raftpb.MsgProp.Enum(), From: new(uint64(1)), To: new(uint64(2)),
			Entries: []*raftpb.Entry{{Data: []byte("put")}, {}, {Data: []byte{}}, {Type: raftpb.EntryConfChange.Enum()}}},
		"snap": with(raftpb.MsgSnap, func(m *raftpb.Message) {
			m.Snapshot = &raftpb.Snapshot{Data: []byte("image"), Metadata: &raftpb.SnapshotMetadata{
				ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}, Index: new(uint64(40)), Term: new(uint64(6))}}
		}),
		"long-context": with(raftpb.MsgReadIndex, func(m *raftpb.Message) {
			m.Context = bytes.Repeat([]byte("c"), maxPrefixContext+1)
			m.Entries = entriesOf(0, 0, "ctx")
		}),
		"responses": with(raftpb.MsgStorageAppend, func(m *raftpb.Message) {
			m.Vote = new(uint64(3))
			m.Responses = []*raftpb.Message{head(raftpb.MsgAppResp), {Entries: entriesOf(1, 1, "x")}}
		}),
		"no-type":       {From: new(uint64(1))},
		"large-type":    {Type: raftpb.MessageType(300).Enum()},
		"negative-type": {Type: raftpb.MessageType(-1).Enum()},
		"empty":         {Type: raftpb.MsgHup.Enum()},
		"empty-context": with(raftpb.MsgHeartbeat, func(m *raftpb.Message) { m.Context = []byte{} }),
		"full-context":  with(raftpb.MsgHeartbeat, func(m *raftpb.Message) { m.Context = bytes.Repeat([]byte("c"), maxPrefixContext) }),
		"all-zero": {
			Type:       raftpb.MsgHup.Enum(),
			From:       new(uint64(0)),
			To:         new(uint64(0)),
			Term:       new(uint64(0)),
			LogTerm:    new(uint64(0)),
			Index:      new(uint64(0)),
			Commit:     new(uint64(0)),
			Vote:       new(uint64(0)),
			Reject:     new(false),
			RejectHint: new(uint64(0)),
		},
		"largest": {
			Type:       raftpb.MessageType(254).Enum(),
			From:       new(uint64(math.MaxUint64)),
			Vote:       new(uint64(math.MaxUint64)),
			RejectHint: new(uint64(math.MaxUint64)),
		},
		"entry-type": with(raftpb.MsgApp, func(m *raftpb.Message) {
			m.Entries = []*raftpb.Entry{{Type: raftpb.EntryType(256).Enum(), Data: []byte("d")}}
		}),
		"entry-type-neg": with(raftpb.MsgApp, func(m *raftpb.Message) {
			m.Entries = []*raftpb.Entry{{Type: raftpb.EntryType(-7).Enum()}, {Index: new(uint64(1))}}
		}),
		"entry-all-zero": with(raftpb.MsgApp, func(m *raftpb.Message) {
			m.Entries = []*raftpb.Entry{{Term: new(uint64(0)), Index: new(uint64(0)), Type: raftpb.EntryNormal.Enum(), Data: []byte{}}}
		}),
		"unknown-message": head(raftpb.MsgApp),
		"unknown-entry":   with(raftpb.MsgApp, func(m *raftpb.Message) { m.Entries = entriesOf(7, 1, "a", "b") }),
	}
	s["unknown-message"].ProtoReflect().SetUnknown(unknown)
	s["unknown-message"].Entries = entriesOf(7, 1, "beside")
	s["unknown-entry"].Entries[1].ProtoReflect().SetUnknown(unknown)
	return s
}

func encodeFrame(m *raftpb.Message) *fabric.Frame {
	return &fabric.Frame{Prefix: AppendPrefix(nil, m), Body: AppendBody(nil, m)}
}

// roundTrip returns an error unless m is unchanged by encoding and decoding.
func roundTrip(d *Decoder, m *raftpb.Message) error {
	f := encodeFrame(m)
	if len(f.Prefix) > fabric.MaxPrefix {
		return fmt.Errorf("prefix of %d bytes exceeds fabric.MaxPrefix", len(f.Prefix))
	}
	got, err := d.Decode(f)
	if err != nil {
		return err
	}
	clear(f.Prefix) // The decoded message must not alias the frame.
	clear(f.Body)
	if !proto.Equal(m, got) {
		return fmt.Errorf("sent %v, got %v", m, got)
	}
	return nil
}

func TestCodecRoundTrip(t *testing.T) {
	var d Decoder
	for name, m := range codecSamples() {
		if err := roundTrip(&d, m); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Every combination of nonzero, zero and absent fields must survive a round trip.
func TestCodecPreservesFieldPresence(t *testing.T) {
	var d Decoder
	for bits := range 1 << 11 {
		m := &raftpb.Message{Type: raftpb.MsgApp.Enum()}
		set := func(i int, p **uint64, v uint64) {
			if bits&(1<<i) != 0 {
				*p = new(v * uint64(bits>>10&1))
			}
		}
		set(0, &m.From, 1)
		set(1, &m.To, 2)
		set(2, &m.Term, 3)
		set(3, &m.Index, 4)
		set(4, &m.LogTerm, 5)
		set(5, &m.Commit, 6)
		set(6, &m.Vote, 7)
		set(7, &m.RejectHint, 8)
		if bits&(1<<8) != 0 {
			m.Reject = new(bits&(1<<10) != 0)
		}
		if bits&(1<<9) != 0 {
			m.Context = make([]byte, bits>>10*9)
		}
		if err := roundTrip(&d, m); err != nil {
			t.Fatalf("%#x: %v", bits, err)
		}
	}
}

// This negative control checks that the round-trip comparison detects typical codec bugs.
func TestRoundTripCheckDetectsCorruption(t *testing.T) {
	for name, spoil := range map[string]func(f *fabric.Frame){
		"presence of Reject lost": func(f *fabric.Frame) { f.Prefix[3] &^= byte(prefixReject >> 8) },
		"data swapped": func(f *fabric.Frame) {
			f.Body[len(f.Body)-1], f.Body[len(f.Body)-2] = f.Body[len(f.Body)-2], f.Body[len(f.Body)-1]
		},
		"entry without its type": func(f *fabric.Frame) { f.Body[bodyHeader] &^= entryType },
		"wrong commit index":     func(f *fabric.Frame) { f.Prefix[48]++ },
	} {
		m := codecSamples()["app"]
		m.Reject = new(false)
		f := encodeFrame(m)
		spoil(f)
		var d Decoder
		if got, err := d.Decode(f); err == nil && proto.Equal(m, got) {
			t.Errorf("corruption %q was not detected", name)
		}
	}
}

func drawMessage(t *rapid.T) *raftpb.Message {
	u64 := func(name string) *uint64 {
		if !rapid.Bool().Draw(t, name+" set") {
			return nil
		}
		return new(rapid.Uint64().Draw(t, name))
	}
	blob := func(name string, limit int) []byte {
		if !rapid.Bool().Draw(t, name+" set") {
			return nil
		}
		return rapid.SliceOfN(rapid.Byte(), 0, limit).Draw(t, name)
	}
	m := &raftpb.Message{
		From: u64("from"), To: u64("to"), Term: u64("term"), Index: u64("index"), LogTerm: u64("logterm"),
		Commit: u64("commit"), Vote: u64("vote"), RejectHint: u64("hint"), Context: blob("context", 600),
	}
	if rapid.Bool().Draw(t, "typed") {
		m.Type = raftpb.MessageType(rapid.Int32Range(-2, 300).Draw(t, "type")).Enum()
	}
	if rapid.Bool().Draw(t, "reject set") {
		m.Reject = new(rapid.Bool().Draw(t, "reject"))
	}
	for range rapid.IntRange(0, 5).Draw(t, "entries") {
		e := &raftpb.Entry{Term: u64("entry term"), Index: u64("entry index"), Data: blob("data", 20)}
		if rapid.Bool().Draw(t, "entry typed") {
			e.Type = raftpb.EntryType(rapid.Int32Range(-1, 260).Draw(t, "entry type")).Enum()
		}
		m.Entries = append(m.Entries, e)
	}
	if rapid.IntRange(0, 9).Draw(t, "snapshot") == 0 {
		m.Snapshot = &raftpb.Snapshot{Data: blob("image", 100)}
	}
	return m
}

func TestRandomMessagesRoundTrip(t *testing.T) {
	var d Decoder
	rapid.Check(t, func(t *rapid.T) {
		m := drawMessage(t)
		if err := roundTrip(&d, m); err != nil {
			t.Fatal(err)
		}
	})
}

// The entry counts are chosen around the size of the decoder's allocation chunks, and the entry
// sizes lie both below and above minUnpooledData.
func TestLargeEntryBatchesRoundTrip(t *testing.T) {
	var d Decoder
	for _, n := range []int{1, entriesPerChunk - 1, entriesPerChunk, entriesPerChunk + 1, 1000} {
		m := codecSamples()["app-empty"]
		for i := range n {
			m.Entries = append(m.Entries, entriesOf(7, uint64(42+i), strings.Repeat("d", i*37%(2*minUnpooledData)))...)
		}
		if err := roundTrip(&d, m); err != nil {
			t.Fatalf("%d entries: %v", n, err)
		}
	}
}

// Modifying one decoded message must not affect another.
func TestDecodedMessagesDoNotShareMemory(t *testing.T) {
	var d Decoder
	var list, want []*raftpb.Message
	for i := range 3 * messagesPerChunk {
		m := codecSamples()["app"]
		*m.Term = uint64(i)
		f := encodeFrame(m)
		got, err := d.Decode(f)
		if err != nil {
			t.Fatal(err)
		}
		list, want = append(list, got), append(want, m)
	}
	for i, m := range list { // Overwrite every other message and append to its slices.
		if i%2 == 0 {
			continue
		}
		*m.Term, *m.From, *m.Entries[0].Index = 0, 0, 0
		clear(m.Entries[0].Data)
		_ = append(m.Entries[0].Data, "overflow"...)
		_ = append(m.Entries, nil)
	}
	for i := 0; i < len(list); i += 2 {
		if !proto.Equal(list[i], want[i]) {
			t.Fatalf("message %d changed when its neighbors were modified: %v", i, list[i])
		}
	}
}

func TestNilEntryDecodesAsEmptyEntry(t *testing.T) {
	var d Decoder
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{nil, {Index: new(uint64(1))}}}
	got, err := d.Decode(encodeFrame(m))
	if err != nil || len(got.Entries) != 2 || got.Entries[0] == nil || !proto.Equal(got.Entries[0], &raftpb.Entry{}) {
		t.Fatalf("Decode() = %v, %v; want the nil entry to become an empty entry, as in protobuf", got, err)
	}
}

// shareFrame reports whether a Batch encodes a and b as a single frame.
func shareFrame(a, b *raftpb.Message) bool {
	var batch Batch
	batch.Add(2, a, new(Label), 0)
	batch.Add(3, b, new(Label), 1)
	return len(batch.Out) == 1
}

func TestMessagesShareEncodedBodyOnlyIfEntriesAreIdentical(t *testing.T) {
	shared := entriesOf(7, 1, "a", "b")
	app := func(to uint64, entries []*raftpb.Entry) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgApp.Enum(), To: new(to), Commit: new(to), Context: []byte{byte(to)}, Entries: entries}
	}
	snap := codecSamples()["snap"]
	for _, c := range []struct {
		name string
		a, b *raftpb.Message
		want bool
	}{
		{"same slice", app(2, shared), app(3, shared), true},
		{"another slice of the same entries", app(2, shared), app(3, slices.Clone(shared)), true},
		{"no entries", app(2, nil), app(3, nil), false},
		{"a prefix", app(2, shared), app(3, shared[:1]), false},
		{"equal entries at different addresses", app(2, shared), app(3, entriesOf(7, 1, "a", "b")), false},
		{"one entry differs", app(2, shared), app(3, []*raftpb.Entry{shared[0], entriesOf(7, 2, "b")[0]}), false},
		{"snapshots", snap, snap, false},
		{
			"a long context",
			app(2, shared),
			&raftpb.Message{Type: raftpb.MsgApp.Enum(), Context: make([]byte, maxPrefixContext+1), Entries: shared},
			false,
		},
	} {
		if got := shareFrame(c.a, c.b); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
		if c.want && !bytes.Equal(AppendBody(nil, c.a), AppendBody(nil, c.b)) {
			t.Errorf("%s: bodies differ", c.name)
		}
	}
	// Entries in protobuf form do not force the whole message into protobuf form.
	exotic := codecSamples()["unknown-entry"]
	a, b := app(2, exotic.Entries), app(3, exotic.Entries)
	if !shareFrame(a, b) || !bytes.Equal(AppendBody(nil, a), AppendBody(nil, b)) {
		t.Error("messages with the same protobuf-form entries do not share a body")
	}
}

func TestEncodingPreservesExistingBufferContents(t *testing.T) {
	for name, m := range codecSamples() {
		f := encodeFrame(m)
		if got := AppendPrefix([]byte("xyz"), m); !bytes.Equal(got, append([]byte("xyz"), f.Prefix...)) {
			t.Errorf("%s: AppendPrefix output depends on the existing buffer contents", name)
		}
		if got := AppendBody([]byte("xyz"), m); !bytes.Equal(got, append([]byte("xyz"), f.Body...)) {
			t.Errorf("%s: AppendBody output depends on the existing buffer contents", name)
		}
	}
}

// The decoder must reject non-canonical encodings and validate every length before using it.
func TestDecodeRejectsMalformedFrames(t *testing.T) {
	for name, c := range map[string]struct {
		sample string
		spoil  func(f *fabric.Frame)
		want   error
	}{
		"no prefix":                          {"app", func(f *fabric.Frame) { f.Prefix = nil }, ErrBadMessage},
		"short prefix":                       {"app", func(f *fabric.Frame) { f.Prefix = f.Prefix[:prefixFixed-1] }, ErrBadMessage},
		"next version":                       {"app", func(f *fabric.Frame) { f.Prefix[0]++ }, ErrMessageVersion},
		"reserved flag":                      {"app", func(f *fabric.Frame) { f.Prefix[3] |= 0x80 }, ErrBadMessage},
		"reserved bytes":                     {"app", func(f *fabric.Frame) { f.Prefix[6] = 1 }, ErrBadMessage},
		"unset field with value":             {"app", func(f *fabric.Frame) { f.Prefix[2] &^= byte(prefixTerm) }, ErrBadMessage},
		"Reject value without presence flag": {"app", func(f *fabric.Frame) { f.Prefix[3] |= byte(prefixRejected >> 8) }, ErrBadMessage},
		"no type":                            {"app", func(f *fabric.Frame) { f.Prefix[1] = 255 }, ErrBadMessage},
		"bytes after the prefix":             {"app", func(f *fabric.Frame) { f.Prefix = append(f.Prefix, 0) }, ErrBadMessage},
		"truncated RejectHint": {
			"appresp-reject", func(f *fabric.Frame) { f.Prefix = f.Prefix[:prefixFixed+7] }, ErrBadMessage,
		},
		"truncated Vote":                {"all-zero", func(f *fabric.Frame) { f.Prefix = f.Prefix[:prefixFixed+15] }, ErrBadMessage},
		"truncated context":             {"vote", func(f *fabric.Frame) { f.Prefix = f.Prefix[:len(f.Prefix)-1] }, ErrBadMessage},
		"context without presence flag": {"vote", func(f *fabric.Frame) { f.Prefix[3] &^= byte(prefixContext >> 8) }, ErrBadMessage},
		"long context": {
			"full-context", func(f *fabric.Frame) { f.Prefix[4]++; f.Prefix = append(f.Prefix, 0) }, ErrBadMessage,
		},
		"short body":                {"app", func(f *fabric.Frame) { f.Body = f.Body[:7] }, ErrBadMessage},
		"truncated body":            {"app", func(f *fabric.Frame) { f.Body = f.Body[:len(f.Body)-1] }, ErrBadMessage},
		"bytes after the body":      {"app", func(f *fabric.Frame) { f.Body = append(f.Body, 0) }, ErrBadMessage},
		"no entries but a body":     {"app-empty", func(f *fabric.Frame) { f.Body = make([]byte, 8) }, ErrBadMessage},
		"too many entries":          {"app", func(f *fabric.Frame) { f.Body[3] = 0xff }, ErrBadMessage},
		"body with reserved bytes":  {"app", func(f *fabric.Frame) { f.Body[4] = 1 }, ErrBadMessage},
		"data too long":             {"app", func(f *fabric.Frame) { f.Body[bodyHeader+7] = 0xff }, ErrBadMessage},
		"entry with reserved flag":  {"app", func(f *fabric.Frame) { f.Body[bodyHeader] |= 0x20 }, ErrBadMessage},
		"entry with reserved bytes": {"app", func(f *fabric.Frame) { f.Body[bodyHeader+2] = 1 }, ErrBadMessage},
		"entry: unset term":         {"app", func(f *fabric.Frame) { f.Body[bodyHeader] &^= entryTerm }, ErrBadMessage},
		"entry: unset data":         {"app", func(f *fabric.Frame) { f.Body[bodyHeader] &^= entryData }, ErrBadMessage},
		"entry: invalid protobuf": {"app", func(f *fabric.Frame) {
			copy(f.Body[bodyHeader:], append([]byte{entryProto, 0, 0, 0, 5, 0, 0, 0}, make([]byte, 16)...))
		}, ErrBadMessage},
		"truncated protobuf":            {"snap", func(f *fabric.Frame) { f.Body = f.Body[:len(f.Body)-1] }, ErrBadMessage},
		"protobuf without length":       {"snap", func(f *fabric.Frame) { f.Body = f.Body[:7] }, ErrBadMessage},
		"protobuf with reserved bytes":  {"snap", func(f *fabric.Frame) { f.Body[5] = 1 }, ErrBadMessage},
		"invalid protobuf":              {"snap", func(f *fabric.Frame) { f.Body[8] = 0xff }, ErrBadMessage},
		"prefix has a different sender": {"snap", func(f *fabric.Frame) { f.Prefix[8]++ }, ErrBadMessage},
		"prefix has a lower term":       {"snap", func(f *fabric.Frame) { f.Prefix[24]-- }, ErrBadMessage},
		"prefix omits the type":         {"snap", func(f *fabric.Frame) { f.Prefix[1] = 255 }, ErrBadMessage},
		"entries in the protobuf": {
			"snap", func(f *fabric.Frame) { f.Body = append([]byte{2, 0, 0, 0, 0, 0, 0, 0}, 0x3a, 0) }, ErrBadMessage,
		},
	} {
		f := encodeFrame(codecSamples()[c.sample])
		c.spoil(f)
		var d Decoder
		if m, err := d.Decode(f); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, %v", name, m, err)
		}
	}
}

// Nesting must be limited because 2 bytes of protobuf can decode to a 200-byte message.
func TestDecodeLimitsNestedMessages(t *testing.T) {
	m := &raftpb.Message{Type: raftpb.MsgStorageAppend.Enum()}
	for range MaxNested {
		m.Responses = append(m.Responses, &raftpb.Message{})
	}
	var d Decoder
	if err := roundTrip(&d, m); err != nil {
		t.Fatalf("round trip at the limit failed: %v", err)
	}
	m.Responses = append(m.Responses, &raftpb.Message{})
	if _, err := d.Decode(encodeFrame(m)); !errors.Is(err, ErrBadMessage) {
		t.Fatalf("Decode above the limit returned %v, want ErrBadMessage", err)
	}
	deep := &raftpb.Message{}
	for range MaxNested {
		deep = &raftpb.Message{Responses: []*raftpb.Message{{}, deep}}
	}
	if _, err := d.Decode(encodeFrame(deep)); !errors.Is(err, ErrBadMessage) {
		t.Fatalf("Decode of deep nesting above the limit returned %v, want ErrBadMessage", err)
	}
}

// The codec hard-codes field numbers and the set of fields in raftpb.
func TestCodecMatchesRaftSchema(t *testing.T) {
	fields := (*raftpb.Message)(nil).ProtoReflect().Descriptor().Fields()
	if fields.ByName("entries").Number() != fieldEntries || fields.ByName("responses").Number() != fieldResponses {
		t.Error("the field numbers in raftpb no longer match fieldEntries and fieldResponses")
	}
	// The codec would silently drop a field that is added to raftpb.
	if n := fields.Len(); n != 14 {
		t.Errorf("raftpb.Message has %d fields, but the codec supports 14", n)
	}
	if n := (*raftpb.Entry)(nil).ProtoReflect().Descriptor().Fields().Len(); n != 4 {
		t.Errorf("raftpb.Entry has %d fields, but the codec supports 4", n)
	}
}

func TestEncodingDoesNotAllocateAndDecodingAllocatesOnce(t *testing.T) {
	m := benchmarkApp(1, 256)
	f := encodeFrame(m)
	var d Decoder
	decode := testing.AllocsPerRun(1000, func() {
		if _, err := d.Decode(f); err != nil {
			t.Fatal(err)
		}
	})
	if decode > 1 {
		t.Errorf("decoding made %v allocations, want at most 1", decode)
	}
	prefix, body := make([]byte, 0, 1024), make([]byte, 0, 1024)
	if n := testing.AllocsPerRun(1000, func() {
		AppendPrefix(prefix, m)
		AppendBody(body, m)
	}); n > 0 {
		t.Errorf("encoding made %v allocations, want 0", n)
	}
	if n := testing.AllocsPerRun(1000, func() {
		var h MessageHeader
		if parsePrefix(f.Prefix, &h) != nil || CheckHeader(&h, h.From, h.To) != nil {
			t.Fatal("refused")
		}
	}); n > 0 {
		t.Errorf("checking the header made %v allocations, want 0", n)
	}
}

func TestParsedHeaderMatchesEncodedMessage(t *testing.T) {
	for name, m := range codecSamples() {
		var h MessageHeader
		if err := parsePrefix(AppendPrefix(nil, m), &h); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		typ := m.GetType()
		if m.Type == nil || typ < 0 || typ >= prefixTypeInBody {
			typ = -1
		}
		want := MessageHeader{
			Type:       typ,
			From:       fabric.MemberID(m.GetFrom()),
			To:         fabric.MemberID(m.GetTo()),
			Term:       m.GetTerm(),
			Index:      m.GetIndex(),
			LogTerm:    m.GetLogTerm(),
			Commit:     m.GetCommit(),
			RejectHint: m.GetRejectHint(),
			Vote:       m.GetVote(),
			Reject:     m.GetReject(),
		}
		if diff := cmp.Diff(want, h, cmpopts.IgnoreFields(MessageHeader{}, "Context", "flags")); diff != "" {
			t.Errorf("%s: the header differs from the message (-want +got):\n%s", name, diff)
		}
		if !h.isProto() && !bytes.Equal(h.Context, m.Context) {
			t.Errorf("%s: header has the wrong context %x", name, h.Context)
		}
	}
}

// TestMessageEncodingMatchesGoldenFile detects changes to the wire format.
func TestMessageEncodingMatchesGoldenFile(t *testing.T) {
	var b strings.Builder
	samples := codecSamples()
	var names []string
	for name := range samples {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		f := encodeFrame(samples[name])
		fmt.Fprintf(&b, "%s\nprefix\n%sbody\n%s\n", name, hex.Dump(f.Prefix), hex.Dump(f.Body))
	}
	golden.Compare(t, "testdata/codec.golden", b.String())
}

func TestClassifyAssignsOrderingAndPriorityByMessageType(t *testing.T) {
	big := []*raftpb.Entry{{Data: make([]byte, maxControlBytes)}}
	for _, c := range []struct {
		m     *raftpb.Message
		class fabric.Class
		lane  fabric.Lane
	}{
		{&raftpb.Message{Type: raftpb.MsgApp.Enum()}, fabric.ClassFIFO, fabric.LaneAppend},
		{&raftpb.Message{Type: raftpb.MsgSnap.Enum()}, fabric.ClassFIFO, fabric.LaneBulk},
		{&raftpb.Message{Type: raftpb.MsgProp.Enum()}, fabric.ClassUnordered, fabric.LaneAppend},
		{&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Reject: new(true)}, fabric.ClassFIFO, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgAppResp.Enum()}, fabric.ClassUnordered, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}, fabric.ClassUnordered, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum()}, fabric.ClassUnordered, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgVote.Enum()}, fabric.ClassFIFO, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgVoteResp.Enum()}, fabric.ClassFIFO, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgPreVote.Enum()}, fabric.ClassFIFO, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum()}, fabric.ClassFIFO, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum()}, fabric.ClassFIFO, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgTransferLeader.Enum()}, fabric.ClassUnordered, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), Entries: entriesOf(0, 0, "ctx")}, fabric.ClassUnordered, fabric.LaneControl},
		{&raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), Entries: big}, fabric.ClassUnordered, fabric.LaneAppend},
		{&raftpb.Message{Type: raftpb.MsgReadIndexResp.Enum(), Entries: big}, fabric.ClassUnordered, fabric.LaneAppend},
		{&raftpb.Message{Type: raftpb.MessageType(99).Enum()}, fabric.ClassUnordered, fabric.LaneControl},
	} {
		if class, lane := Classify(c.m); class != c.class || lane != c.lane {
			t.Errorf("%v (%d entries): %v on %v, want %v on %v", c.m.GetType(), len(c.m.Entries), class, lane, c.class, c.lane)
		}
	}
}

func TestCheckHeaderRejectsSpoofedMisaddressedAndLocalMessages(t *testing.T) {
	const peer, self, third = 2, 1, 3
	h := func(typ raftpb.MessageType, from, to fabric.MemberID, term uint64) MessageHeader {
		return MessageHeader{Type: typ, From: from, To: to, Term: term}
	}
	for _, c := range []struct {
		name string
		h    MessageHeader
		want string
	}{
		{"an append", h(raftpb.MsgApp, peer, self, 5), ""},
		{"a forwarded proposal", h(raftpb.MsgProp, third, self, 0), ""},
		{"a forwarded read", h(raftpb.MsgReadIndex, third, self, 0), ""},
		{"own read forwarded back", h(raftpb.MsgReadIndex, self, self, 0), ""},
		{"an order to forget the leader", h(raftpb.MsgForgetLeader, peer, self, 5), "unsafe"},
		{"a forwarded transfer", h(raftpb.MsgTransferLeader, third, self, 5), ""},
		{"unknown future type", h(99, peer, self, 5), ""},
		{"append from a third member", h(raftpb.MsgApp, third, self, 5), "sender"},
		{"vote from a third member", h(raftpb.MsgVoteResp, third, self, 5), "sender"},
		{"append from self", h(raftpb.MsgApp, self, self, 5), "sender"},
		{"proposal without a sender", h(raftpb.MsgProp, 0, self, 0), "sender"},
		{"proposal from the append thread", h(raftpb.MsgProp, fabric.MemberID(raft.LocalAppendThread), self, 0), "sender"},
		{"append addressed to a third member", h(raftpb.MsgApp, peer, third, 5), "addressee"},
		{"a tick", h(raftpb.MsgBeat, peer, self, 5), "unsafe"},
		{"a campaign", h(raftpb.MsgHup, peer, self, 5), "unsafe"},
		{"a storage response", h(raftpb.MsgStorageAppendResp, peer, self, 5), "unsafe"},
		{"type missing from the prefix", h(-1, peer, self, 5), "unsafe"},
		{"an append without a term", h(raftpb.MsgApp, peer, self, 0), "unsafe"},
		{"a proposal with a term", h(raftpb.MsgProp, peer, self, 5), ""},
	} {
		err := CheckHeader(&c.h, peer, self)
		r, _ := errors.AsType[*RefusedError](err)
		switch {
		case c.want == "" && err != nil:
			t.Errorf("%s: %v", c.name, err)
		case c.want != "" && (r == nil || r.Reason.String() != c.want || r.From != peer):
			t.Errorf("%s: %v, want %s", c.name, err, c.want)
		}
	}
}

// quietLogger discards raft's log output but preserves its panics.
type quietLogger struct{ raft.Logger }

func (quietLogger) Debug(...any)            {}
func (quietLogger) Debugf(string, ...any)   {}
func (quietLogger) Info(...any)             {}
func (quietLogger) Infof(string, ...any)    {}
func (quietLogger) Warning(...any)          {}
func (quietLogger) Warningf(string, ...any) {}
func (quietLogger) Error(...any)            {}
func (quietLogger) Errorf(string, ...any)   {}
func (quietLogger) Panic(v ...any)          { panic(fmt.Sprint(v...)) }
func (quietLogger) Panicf(f string, v ...any) {
	panic(fmt.Sprintf(f, v...))
}

// TestMessagesRejectedByValidationWouldMakeRaftPanic justifies the content checks by showing that each rejected message
// makes a real raft node panic.
func TestMessagesRejectedByValidationWouldMakeRaftPanic(t *testing.T) {
	for name, c := range map[string]struct {
		leader bool
		m      *raftpb.Message
	}{
		"empty proposal": {true, &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(2)), To: new(uint64(1))}},
		"empty read":     {true, &raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), From: new(uint64(1)), To: new(uint64(1))}},
		"short read context": {
			true,
			&raftpb.Message{
				Type:    raftpb.MsgHeartbeatResp.Enum(),
				From:    new(uint64(2)),
				To:      new(uint64(1)),
				Term:    new(uint64(1)),
				Context: []byte{1, 2, 3},
			},
		},
		"malformed ConfChange":   {true, changeMsg(raftpb.EntryConfChange, []byte{0xff})},
		"malformed ConfChangeV2": {true, changeMsg(raftpb.EntryConfChangeV2, []byte{0xff})},
		"unknown change type":    {true, changeMsg(raftpb.EntryConfChange, []byte{2 << 3, 99, 3 << 3, 3})},
		"unknown transition":     {true, changeMsg(raftpb.EntryConfChangeV2, []byte{1 << 3, 99, 2<<3 | 2, 2, 2 << 3, 3})},
	} {
		var h MessageHeader
		if err := parsePrefix(AppendPrefix(nil, c.m), &h); err != nil {
			t.Fatal(err)
		}
		if CheckHeader(&h, fabric.MemberID(c.m.GetFrom()), 1) == nil && CheckMessage(c.m, 2) == nil {
			t.Errorf("%s: the checks accepted the message", name)
		}
		if !crashes(t, c.leader, c.m) {
			t.Errorf("%s: raft no longer panics, so the check can be removed", name)
		}
	}
	// Package engine, and not this package, checks proposals that carry a term, because only it
	// knows whether raft is the leader of that term.
	bound := &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Term:    new(uint64(1)),
		Entries: entriesOf(0, 0, "x"),
	}
	if !crashes(t, false, bound) {
		t.Error("a follower no longer panics on a proposal with its own term, so the engine's check can be removed")
	}
	for name, m := range codecSamples() {
		// These samples test the codec with entries that have no place in a log.
		if strings.HasPrefix(name, "entry-") {
			continue
		}
		if err := CheckMessage(m, 2); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Raft would store these entries, and the logs could then no longer be compared by index and term.
func TestAppendIsRefusedUnlessItsEntriesCanFollowItsIndex(t *testing.T) {
	type position struct{ term, index uint64 }
	for name, c := range map[string]struct {
		entries []position
		valid   bool
	}{
		"rising terms":            {entries: []position{{3, 11}, {4, 12}, {5, 13}}, valid: true},
		"gap after the index":     {entries: []position{{3, 12}}},
		"repeated index":          {entries: []position{{3, 11}, {3, 11}}},
		"term below the previous": {entries: []position{{2, 11}}},
		"falling term":            {entries: []position{{4, 11}, {3, 12}}},
		"term above the leader's": {entries: []position{{6, 11}}},
	} {
		m := &raftpb.Message{
			Type:    raftpb.MsgApp.Enum(),
			Term:    new(uint64(5)),
			LogTerm: new(uint64(3)),
			Index:   new(uint64(10)),
		}
		for _, p := range c.entries {
			m.Entries = append(m.Entries, &raftpb.Entry{Term: &p.term, Index: &p.index})
		}

		if err := CheckMessage(m, 2); (err == nil) != c.valid {
			t.Errorf("%s: CheckMessage() = %v, want valid = %v", name, err, c.valid)
		}
	}
}

func changeMsg(typ raftpb.EntryType, data []byte) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Entries: []*raftpb.Entry{{Type: typ.Enum(), Data: data}},
	}
}

// applyChange applies e to rn if it is a configuration change, as an application would.
func applyChange(t *testing.T, rn *raft.RawNode, e *raftpb.Entry) {
	var change raftpb.ConfChangeI
	var err error
	switch e.GetType() {
	case raftpb.EntryConfChange:
		c := new(raftpb.ConfChange)
		change, err = c, proto.Unmarshal(e.GetData(), c)
	case raftpb.EntryConfChangeV2:
		c := new(raftpb.ConfChangeV2)
		change, err = c, proto.Unmarshal(e.GetData(), c)
	default:
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	rn.ApplyConfChange(change)
}

func crashes(t *testing.T, leader bool, m *raftpb.Message) (crashed bool) {
	t.Helper()
	storage := raft.NewMemoryStorage()
	if err := storage.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}}}}); err != nil {
		t.Fatal(err)
	}
	if err := storage.SetHardState(&raftpb.HardState{Term: new(uint64(0)), Commit: new(uint64(1))}); err != nil {
		t.Fatal(err)
	}
	rn, err := raft.NewRawNode(&raft.Config{
		ID:              1,
		ElectionTick:    10,
		HeartbeatTick:   1,
		Storage:         storage,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 16,
		Logger:          quietLogger{},
	})
	if err != nil {
		t.Fatal(err)
	}
	step := func(m *raftpb.Message) {
		if err := rn.Step(m); err != nil {
			t.Logf("step %v: %v", m, err)
		}
		for rn.HasReady() {
			rd := rn.Ready()
			if err := storage.Append(rd.Entries); err != nil {
				t.Fatal(err)
			}
			for _, e := range rd.CommittedEntries {
				applyChange(t, rn, e)
			}
			rn.Advance(rd)
		}
	}
	if leader {
		if err := rn.Campaign(); err != nil {
			t.Fatal(err)
		}
		step(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(1))})
		step(&raftpb.Message{
			Type:  raftpb.MsgAppResp.Enum(),
			From:  new(uint64(2)),
			To:    new(uint64(1)),
			Term:  new(uint64(1)),
			Index: new(uint64(2)),
		})
		if rn.BasicStatus().RaftState != raft.StateLeader {
			t.Fatal("the node did not become leader")
		}
		if err := rn.Step(&raftpb.Message{
			Type:    raftpb.MsgReadIndex.Enum(),
			From:    new(uint64(1)),
			To:      new(uint64(1)),
			Entries: entriesOf(0, 0, "pending"),
		}); err != nil {
			t.Fatal(err)
		}
	} else {
		step(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(1))})
	}
	defer func() { crashed = recover() != nil }()
	step(m)
	step(&raftpb.Message{
		Type:  raftpb.MsgAppResp.Enum(),
		From:  new(uint64(2)),
		To:    new(uint64(1)),
		Term:  new(uint64(1)),
		Index: new(rn.BasicStatus().GetCommit() + 1),
	})
	// Confirm pending reads with a heartbeat response, because raft may panic only when it answers
	// them.
	step(&raftpb.Message{
		Type:    raftpb.MsgHeartbeatResp.Enum(),
		From:    new(uint64(2)),
		To:      new(uint64(1)),
		Term:    new(uint64(1)),
		Context: []byte{2, 0, 0, 0, 0, 0, 0, 0},
	})
	return crashed
}

// An entry that raft retains must not keep the rest of a multi-megabyte message alive.
func TestRetainedEntryDoesNotKeepWholeMessageInMemory(t *testing.T) {
	var kept []*raftpb.Entry
	const bound = entriesPerChunk*minUnpooledData + 3*dataPerChunk
	for _, size := range []int{16, 256, minUnpooledData - 1, minUnpooledData, 1 << 20} {
		f := encodeFrame(benchmarkApp(4<<20/size, size))
		before := heapInUse()
		var d Decoder
		m, err := d.Decode(f)
		if err != nil {
			t.Fatal(err)
		}
		kept = append(kept, m.Entries[len(m.Entries)/2])
		m = nil
		if pinned := int64(heapInUse()) - int64(before) - int64(size); pinned > bound {
			t.Errorf("one retained entry of %d bytes keeps %d other bytes alive", size, pinned)
		}
		runtime.KeepAlive(&d)
		runtime.KeepAlive(f)
	}
	runtime.KeepAlive(kept)
}

func heapInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}

// Peers negotiate this header format as the feature "proposals", so changing it requires a new
// feature bit.
func TestProposalHeaderMatchesGoldenBytes(t *testing.T) {
	h := ProposalHeader{Receiver: 1, Sender: 2, Number: 3, Until: 4}
	const want = "81010000000000000002000000000000000300000000000000" + "0400000000000000"
	if got := hex.EncodeToString(h.Append(nil)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// Both ways of finding unknown fields must agree, and the current raft version must support the
// fast path.
func TestFastCheckForUnknownProtobufFieldsMatchesSlowCheck(t *testing.T) {
	for m, field := range map[proto.Message]int{new(raftpb.Message): messageUnknown, new(raftpb.Entry): entryUnknown} {
		if field < 0 {
			t.Errorf("%T no longer has an unknownFields field, so every message takes the slow path", m)
		}
		for _, unknown := range [][]byte{nil, {0xf8, 6, 1}, {}} {
			m.ProtoReflect().SetUnknown(unknown)
			if fast, slow, want := hasUnknown(m, field), hasUnknown(m, -1), len(unknown) > 0; fast != want || slow != want {
				t.Errorf("%T with unknown fields %x: fast path returned %v, slow path %v", m, unknown, fast, slow)
			}
		}
	}
}

func TestBatchOfLargeAppendsAllocatesLittleMoreThanTheirSize(t *testing.T) {
	const count = 8
	const size = 1 << 20

	var msgs []*raftpb.Message
	for i := range count {
		entry := &raftpb.Entry{Index: new(uint64(i + 1)), Data: bytes.Repeat([]byte{byte(i)}, size)}
		msgs = append(msgs, &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{entry}})
	}

	var batch Batch
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i, m := range msgs {
		batch.Add(2, m, &Label{}, i)
	}
	runtime.ReadMemStats(&after)

	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > (count+1)*size {
		t.Errorf("encoding %d bytes allocated %d bytes", count*size, allocated)
	}
	for i, m := range msgs {
		frame := batch.Out[i]
		if !bytes.Equal(frame.Prefix[0], AppendPrefix(nil, m)) || !bytes.Equal(frame.Body, AppendBody(nil, m)) {
			t.Errorf("frame %d differs from the encoding of its message", i)
		}
	}
}
