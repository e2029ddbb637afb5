package wire

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// fromFirst returns a message from member 1 in term 3.
func fromFirst(typ raftpb.MessageType, to uint64) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: new(uint64(1)), To: new(to), Term: new(uint64(3))}
}

// appendTo returns an append from member 1 whose commit index differs for each addressee.
func appendTo(to uint64, entries []*raftpb.Entry) *raftpb.Message {
	m := fromFirst(raftpb.MsgApp, to)
	m.Commit = new(10 * to)
	m.Entries = entries
	return m
}

// inProtoForm gives m a context that does not fit into a frame prefix.
func inProtoForm(m *raftpb.Message) *raftpb.Message {
	m.Context = bytes.Repeat([]byte("c"), maxPrefixContext+1)
	return m
}

// scatter encodes the messages as one scattering.
func scatter(bypassed uint64, msgs ...*raftpb.Message) []byte {
	b, _ := AppendScattering(nil, bypassed, msgs, math.MaxInt)
	return b
}

// appendSharing appends m to a scattering, with a reference to an earlier body in place of its own.
func appendSharing(b []byte, m *raftpb.Message, distance uint64) []byte {
	prefix := AppendPrefix(nil, m)
	b = binary.AppendUvarint(slices.Clip(b), uint64(len(prefix)))
	b = append(b, prefix...)
	return binary.AppendUvarint(b, distance)
}

// checkScattering checks that b decodes to the given messages, which all have the same sender.
func checkScattering(t rapid.TB, b []byte, bypassed uint64, want ...*raftpb.Message) {
	t.Helper()
	var s Scattering
	if err := s.Parse(fabric.MemberID(want[0].GetFrom()), b); err != nil {
		t.Fatal(err)
	}
	if s.Bypassed != bypassed || len(s.Messages) != len(want) {
		t.Fatalf("got %d messages after %d bypassed, want %d after %d", len(s.Messages), s.Bypassed, len(want), bypassed)
	}

	for i, o := range s.Messages {
		m, err := o.Message(new(Decoder))
		if err != nil || !proto.Equal(m, want[i]) {
			t.Fatalf("message %d = %v, %v, want %v", i, m, err, want[i])
		}
		checkHeaderDescribes(t, &o, m)
	}
}

// checkHeaderDescribes checks that the fields of o that appear in the trace are those of m.
func checkHeaderDescribes(t rapid.TB, o *OrderedMessage, m *raftpb.Message) {
	t.Helper()
	h := &o.Header
	got := []uint64{uint64(h.Type), uint64(h.To), h.Term, h.Index, h.Commit, uint64(o.Entries)}
	want := []uint64{uint64(m.GetType()), m.GetTo(), m.GetTerm(), m.GetIndex(), m.GetCommit(), uint64(len(m.Entries))}
	if !slices.Equal(got, want) {
		t.Fatalf("type, addressee, term, index, commit and entries are %v in the header, but %v in %v", got, want, m)
	}
}

// checkRefused checks what Scattering.Parse guarantees after an error.
func checkRefused(t *testing.T, s *Scattering, err error) {
	t.Helper()
	if err == nil || RefuseReasonOf(err) != RefusedOrder {
		t.Fatalf("Parse() = %v, want an error with the reason RefusedOrder", err)
	}
	if s.Bypassed != 0 || len(s.Messages) > 0 {
		t.Fatalf("the scattering is %+v after the error %q, want it empty", s, err)
	}
}

func TestOnlyAppendsVoteRequestsAndTransfersAreOrdered(t *testing.T) {
	ordered := []raftpb.MessageType{raftpb.MsgApp, raftpb.MsgVote, raftpb.MsgTimeoutNow}
	for number := range raftpb.MessageType_name {
		typ := raftpb.MessageType(number)
		want := slices.Contains(ordered, typ)
		if got := IsOrdered(typ); got != want {
			t.Errorf("IsOrdered(%v) = %v", typ, got)
		}

		var s Scattering
		if err := s.Parse(1, scatter(0, fromFirst(typ, 2))); (err == nil) != want {
			t.Errorf("Parse() = %v for a %v", err, typ)
		}
	}
}

func TestScatteringRoundTrip(t *testing.T) {
	var all []*raftpb.Message
	for _, m := range codecSamples() {
		if IsOrdered(m.GetType()) {
			checkScattering(t, scatter(0, m), 0, m)
			all = append(all, m)
		}
	}
	checkScattering(t, scatter(math.MaxUint64, all...), math.MaxUint64, all...)
}

// A leader opens its turn with an empty scattering.
func TestEmptyScatteringReplacesPreviousOne(t *testing.T) {
	var s Scattering
	if err := s.Parse(1, scatter(5, appendTo(2, nil))); err != nil {
		t.Fatal(err)
	}
	if err := s.Parse(1, scatter(7)); err != nil || s.Bypassed != 7 || len(s.Messages) > 0 {
		t.Errorf("Parse() = %v with the result %+v, want no messages after 7 bypassed", err, s)
	}
}

func TestScatteringHoldsEntriesOnceForDifferentMembers(t *testing.T) {
	const data = "the data of an entry"
	entries := entriesOf(3, 1, data, "")
	other := entriesOf(3, 3, "other")

	for _, tc := range []struct {
		name   string
		msgs   []*raftpb.Message
		copies int
	}{
		{
			name:   "three members",
			msgs:   []*raftpb.Message{appendTo(2, entries), appendTo(3, entries), appendTo(4, slices.Clone(entries))},
			copies: 1,
		},
		{
			name:   "other messages in between",
			msgs:   []*raftpb.Message{appendTo(2, entries), appendTo(2, other), appendTo(3, nil), appendTo(3, entries)},
			copies: 1,
		},
		{
			name:   "one member gets fewer entries",
			msgs:   []*raftpb.Message{appendTo(2, entries), appendTo(3, entries[:1])},
			copies: 2,
		},
		{
			name:   "one member gets them twice",
			msgs:   []*raftpb.Message{appendTo(2, entries), appendTo(3, entries), appendTo(2, entries)},
			copies: 2,
		},
		{
			name:   "the first is in protobuf form",
			msgs:   []*raftpb.Message{inProtoForm(appendTo(2, entries)), appendTo(3, entries)},
			copies: 2,
		},
		{
			name:   "the second is in protobuf form",
			msgs:   []*raftpb.Message{appendTo(2, entries), inProtoForm(appendTo(3, entries))},
			copies: 2,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := scatter(0, tc.msgs...)
			checkScattering(t, b, 0, tc.msgs...)
			if got := bytes.Count(b, []byte(data)); got != tc.copies {
				t.Errorf("the scattering holds the entry %d times, want %d", got, tc.copies)
			}
		})
	}
}

func TestScatteringEndsAtLimitUnlessBodyIsShared(t *testing.T) {
	first := entriesOf(3, 1, strings.Repeat("1", 1000))
	second := entriesOf(3, 2, strings.Repeat("2", 1000))
	third := entriesOf(3, 3, strings.Repeat("3", 1000))
	msgs := []*raftpb.Message{appendTo(2, first), appendTo(3, first), appendTo(2, second), appendTo(2, third)}

	// What dst already holds does not count.
	dst := make([]byte, 5000)
	for limit, want := range map[int]int{0: 2, 1000: 2, 1500: 3, 3000: 4} {
		b, n := AppendScattering(dst, 0, msgs, limit)
		if n != want {
			t.Errorf("a limit of %d bytes admits %d messages, want %d", limit, n, want)
		}
		checkScattering(t, b[len(dst):], 0, msgs[:n]...)
	}
}

func TestScatteringHoldsBoundedNumberOfMessages(t *testing.T) {
	msgs := slices.Repeat([]*raftpb.Message{appendTo(2, nil)}, maxScattered+1)
	b, n := AppendScattering(nil, 0, msgs, math.MaxInt)
	if n != maxScattered {
		t.Fatalf("the scattering took %d messages, want %d", n, maxScattered)
	}
	checkScattering(t, b, 0, msgs[:n]...)

	var s Scattering
	checkRefused(t, &s, s.Parse(1, appendSharing(b, appendTo(3, nil), 1)))
}

// The decoder's limits must never refuse what the encoder produces.
func TestAnyMessagesSurviveSplittingIntoScatterings(t *testing.T) {
	log := entriesOf(3, 1, "a", strings.Repeat("b", 300), "", strings.Repeat("d", 3000))
	anyMessage := rapid.Custom(func(t *rapid.T) *raftpb.Message {
		first := rapid.IntRange(0, len(log)).Draw(t, "first")
		end := rapid.IntRange(first, len(log)).Draw(t, "end")
		m := appendTo(rapid.Uint64Range(2, 5).Draw(t, "to"), log[first:end])
		if rapid.IntRange(0, 9).Draw(t, "form") == 9 {
			return inProtoForm(m)
		}
		return m
	})

	rapid.Check(t, func(t *rapid.T) {
		msgs := rapid.SliceOfN(anyMessage, 20, 2*maxScattered).Draw(t, "messages")
		limit := rapid.IntRange(0, 1<<16).Draw(t, "limit")
		for len(msgs) > 0 {
			b, n := AppendScattering(nil, 1, msgs, limit)
			if n == 0 {
				t.Fatal("the scattering took no message")
			}
			checkScattering(t, b, 1, msgs[:n]...)
			msgs = msgs[n:]
		}
	})
}

func TestTruncatedScatteringIsRefused(t *testing.T) {
	entries := entriesOf(3, 1, "data")
	msgs := []*raftpb.Message{appendTo(2, entries), appendTo(3, entries), fromFirst(raftpb.MsgTimeoutNow, 2)}
	whole := scatter(300, msgs...)

	// A cut between two messages leaves a valid scattering.
	var boundaries []int
	for n := range msgs {
		boundaries = append(boundaries, len(scatter(300, msgs[:n]...)))
	}

	var s Scattering
	for end := range whole {
		if !slices.Contains(boundaries, end) {
			checkRefused(t, &s, s.Parse(1, whole[:end]))
		}
	}
}

func TestMalformedScatteringIsRefused(t *testing.T) {
	large := appendTo(2, entriesOf(3, 1, strings.Repeat("x", 1000)))
	good := scatter(9, large)
	overflow := bytes.Repeat([]byte{0xff}, binary.MaxVarintLen64+1)

	forged := appendTo(3, nil)
	forged.From = new(uint64(4))
	withoutTerm := appendTo(3, nil)
	withoutTerm.Term = nil

	for _, tc := range []struct {
		name string
		b    []byte
		want string
	}{
		{name: "a count that overflows", b: overflow, want: "truncated"},
		{name: "a huge prefix", b: binary.AppendUvarint([]byte{0}, math.MaxUint64), want: "truncated"},
		{name: "an empty prefix", b: []byte{0, 0, 0, 0, 0, 0, 0}, want: "header is empty"},
		{name: "a huge body", b: append(appendSharing(good, large, 0), 0xff, 0xff, 0xff, 0xff), want: "truncated"},
		{name: "a reference too far back", b: appendSharing(good, appendTo(3, nil), 2), want: "before the first"},
		{name: "a huge reference", b: appendSharing(good, appendTo(3, nil), math.MaxUint64), want: "before the first"},
		{name: "one body twice for a member", b: appendSharing(good, large, 1), want: "repeatedly"},
		{name: "another sender", b: scatter(9, large, forged), want: "claims to be from"},
		{name: "no term", b: scatter(9, large, withoutTerm), want: "without a term"},
		{name: "a heartbeat", b: scatter(9, large, fromFirst(raftpb.MsgHeartbeat, 3)), want: "not an ordered"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var s Scattering
			err := s.Parse(1, tc.b)
			checkRefused(t, &s, err)
			if !strings.Contains(err.Error(), tc.want) {
				t.Errorf("Parse() = %v, want an error that contains %q", err, tc.want)
			}
		})
	}
}

// Only the addressee decodes a body, so the other messages of the frame are not affected.
func TestMalformedBodyFailsOnlyItsOwnMessage(t *testing.T) {
	b := appendSharing(scatter(0, appendTo(2, entriesOf(3, 1, "data"))), appendTo(3, nil), 0)
	b = append(b, 1, 0, 0, 0, 0xff)

	var s Scattering
	if err := s.Parse(1, b); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Messages[0].Message(new(Decoder)); err != nil {
		t.Error(err)
	}
	if m, err := s.Messages[1].Message(new(Decoder)); err == nil {
		t.Errorf("a body of one byte was decoded as %v", m)
	}
}
