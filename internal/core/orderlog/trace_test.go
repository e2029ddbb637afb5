package orderlog

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
)

// send delivers one frame with a message of each of the given types.
func (m *member) send(types ...raftpb.MessageType) {
	var s wire.Scattering
	for _, typ := range types {
		s.Messages = append(s.Messages, wire.OrderedMessage{Header: wire.MessageHeader{Type: typ}})
	}
	m.Deliver(m.now, m.nextFrame(""), Digest{}, &s)
}

// sendAppends delivers one frame with n appends.
func (m *member) sendAppends(n int) {
	m.send(slices.Repeat([]raftpb.MessageType{raftpb.MsgApp}, n)...)
}

func (m *member) confirmAll() { m.confirm(math.MaxInt64) }

// describe abbreviates an entry. A position is written as view.position.
func describe(e Entry) string {
	switch e.Kind {
	case Message:
		return fmt.Sprintf("%d.%d %v", e.View.Number, e.Position, e.Type)
	case View:
		return fmt.Sprintf("%d.%d view", e.View.Number, e.Position)
	case Left:
		return fmt.Sprintf("left %d", e.View.Number)
	case Missed:
		return fmt.Sprintf("missed %d", e.Count)
	}
	return fmt.Sprintf("%+v", e)
}

// readAll reads the entries after the given number in batches, and checks that their numbers account for
// every entry up to LastEntry exactly once.
func (m *member) readAll(t *testing.T, after uint64) (all []string) {
	t.Helper()
	const limit = 100
	for {
		batch := m.Read(after, limit)
		if len(batch) > limit {
			t.Fatalf("Read() returned %d entries, want at most %d", len(batch), limit)
		}
		if len(batch) == 0 {
			break
		}

		for _, e := range batch {
			covers := uint64(1)
			if e.Kind == Missed {
				covers = e.Count
			}
			if covers == 0 || e.Number != after+covers {
				t.Fatalf("%+v follows the number %d", e, after)
			}
			after = e.Number
			all = append(all, describe(e))
		}
	}

	if after != m.LastEntry() {
		t.Fatalf("reading ended at %d, but LastEntry() = %d", after, m.LastEntry())
	}
	return all
}

func wantEntries(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("the trace has the entries\n%q, want\n%q", got, want)
	}
}

// appends describes the appends at the positions first to last of a view.
func appends(view, first, last int) (all []string) {
	for position := first; position <= last; position++ {
		all = append(all, fmt.Sprintf("%d.%d MsgApp", view, position))
	}
	return all
}

func TestEntriesDescribeBypassAndMessagesOfFrame(t *testing.T) {
	m := newMember()
	view := m.Read(0, 1)[0].View

	frame := m.nextFrame("")
	frame.Relayed = true
	header := wire.MessageHeader{Type: raftpb.MsgApp, From: 1, To: 2, Term: 3, Index: 4, Commit: 5}
	messages := []wire.OrderedMessage{{Header: header, Entries: 6}}
	m.Deliver(77, frame, Digest{}, &wire.Scattering{Bypassed: 9, Messages: messages})
	m.confirmAll()

	want := []Entry{
		{Number: 1, Kind: View, View: view},
		{Number: 2, Time: 77, Kind: Bypass, View: view, Position: 1, From: 1, Count: 9},
		{
			Number:   3,
			Time:     77,
			Kind:     Message,
			Withheld: true,
			View:     view,
			Position: 2,
			From:     1,
			To:       2,
			Type:     raftpb.MsgApp,
			Term:     3,
			Index:    4,
			Commit:   5,
			Count:    6,
		},
	}
	if got := m.Read(0, 10); !slices.Equal(got, want) {
		t.Errorf("Read() =\n%+v, want\n%+v", got, want)
	}
}

func TestOnlyConfirmedEntriesCanBeRead(t *testing.T) {
	m := newMember()
	m.send(raftpb.MsgVote, raftpb.MsgVote)
	m.send()
	m.send(raftpb.MsgApp)
	wantEntries(t, m.readAll(t, 0), "1.0 view")

	m.confirm(2)
	wantEntries(t, m.readAll(t, 1), "1.1 MsgVote", "1.2 MsgVote")

	m.confirm(3)
	wantEntries(t, m.readAll(t, 3), "1.3 MsgApp")
	if got := m.Read(math.MaxUint64, 1); len(got) > 0 {
		t.Errorf("Read() = %+v after the last entry", got)
	}
}

func TestStayingConfirmsRestOfView(t *testing.T) {
	m := newMember()
	m.send(raftpb.MsgVote)
	m.stay(2)
	m.send(raftpb.MsgApp)
	m.confirmAll()
	wantEntries(t, m.readAll(t, 0), "1.0 view", "1.1 MsgVote", "2.0 view", "2.1 MsgApp")
}

// The members that stay may fill position 2 with another message (invariant O6).
func TestLeavingDiscardsUnconfirmedEntries(t *testing.T) {
	for name, tc := range map[string]struct{ missedViews []uint64 }{
		"it joins the next view": {},
		"it misses two views":    {missedViews: []uint64{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMember()
			m.send(raftpb.MsgApp)
			m.send(raftpb.MsgVote, raftpb.MsgVote, raftpb.MsgVote, raftpb.MsgVote)
			m.confirm(1)

			for _, view := range tc.missedViews {
				m.leave(view)
				m.confirmAll()
			}
			m.join(4)
			m.send(raftpb.MsgTimeoutNow)
			m.confirmAll()
			wantEntries(t, m.readAll(t, 0), "1.0 view", "1.1 MsgApp", "left 1", "4.0 view", "4.1 MsgTimeoutNow")
		})
	}
}

func TestReaderThatFallsBehindIsToldHowManyEntriesItMissed(t *testing.T) {
	m := newMember()
	m.sendAppends(100)
	m.confirmAll()
	readUpTo := m.LastEntry()

	m.sendAppends(maxRecent)
	m.confirmAll()
	wantEntries(t, m.readAll(t, readUpTo)[:1], "1.101 MsgApp")

	m.sendAppends(5)
	m.confirmAll()
	wantEntries(t, m.readAll(t, readUpTo)[:2], "missed 5", "1.106 MsgApp")
}

func TestLastElectionCanBeReadAfterManyAppends(t *testing.T) {
	m := newMember()
	m.sendAppends(100)
	m.stay(2)
	m.send(raftpb.MsgVote, raftpb.MsgVote)

	const batches = 3 * maxRecent / 128
	for range batches {
		m.sendAppends(128)
		m.confirmAll()
	}

	want := slices.Concat(
		[]string{"1.0 view"},
		appends(1, 1, notableAppends),
		[]string{fmt.Sprint("missed ", 100-notableAppends), "2.0 view", "2.1 MsgVote", "2.2 MsgVote"},
		appends(2, 3, 2+notableAppends),
		[]string{fmt.Sprint("missed ", 2*maxRecent-notableAppends)},
	)
	got := m.readAll(t, 0)
	if len(got) != len(want)+maxRecent {
		t.Fatalf("the trace has %d entries, want %d", len(got), len(want)+maxRecent)
	}
	wantEntries(t, got[:len(want)], want...)
}

func TestOldestElectionsAreForgotten(t *testing.T) {
	m := newMember()
	for range 2 * maxNotable {
		m.send(raftpb.MsgVote)
	}
	m.confirmAll()
	m.sendAppends(maxRecent)
	m.confirmAll()

	const lastMissed = maxNotable + notableAppends // a position, which does not count the view's entry
	got := m.readAll(t, 0)
	wantEntries(t, got[:2], fmt.Sprint("missed ", 1+lastMissed), fmt.Sprintf("1.%d MsgVote", lastMissed+1))
}

// Unconfirmed entries can push all confirmed ones out of the ring.
func TestGapNeverCoversUnconfirmedEntries(t *testing.T) {
	m := newMember()
	m.sendAppends(100)
	m.confirmAll()
	m.sendAppends(2 * maxRecent)
	wantEntries(t, m.readAll(t, 50), "missed 51")

	m.leave(2)
	m.join(3)
	m.send(raftpb.MsgVote)
	m.confirmAll()
	wantEntries(t, m.readAll(t, 50), "missed 51", "left 1", "3.0 view", "3.1 MsgVote")
}
