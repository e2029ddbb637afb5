package orderlog

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// maxRecent is the number of the latest entries that are kept. A busy cluster fills them in about
	// two seconds.
	maxRecent = 1 << 15
	// maxNotable is the number of older entries that are kept because they concern an election or a view.
	maxNotable = 1 << 10
	// notableAppends is the number of appends after such an entry that are kept with it. They show who
	// has won.
	notableAppends = 8
)

// Kind classifies an Entry.
type Kind uint8

const (
	// Message is a raft message.
	Message Kind = iota
	// View is the beginning of a view that contains this member. Its position is 0.
	View
	// Bypass says that Count messages of the member From have bypassed the order since its previous frame.
	Bypass
	// Left says that this member has left a view, and does not know the rest of it. It has no position.
	Left
	// Missed stands for Count entries that are no longer kept. It has no position.
	Missed
)

// An Entry is an element of the trace. All fields other than Number, Time and Withheld are the same at
// every member that has an entry for the position (invariant O6).
type Entry struct {
	// Number counts the entries of this process, from 1. For Missed, it is that of the last missed entry.
	Number uint64
	// Time is when this member delivered the entry, on its monotonic clock.
	Time time.Duration
	Kind Kind
	// Withheld is true for a message that a third member has forwarded, and that was therefore not
	// passed to raft.
	Withheld bool

	// View must not be modified. It is nil for Missed.
	View     *viewchange.View
	Position uint64

	From fabric.MemberID
	To   fabric.MemberID
	Type raftpb.MessageType
	Term uint64
	// Index and Commit are those of the message.
	Index  uint64
	Commit uint64
	// Count is the number of log entries in a Message. See Kind for the others.
	Count uint64
}

// A trace holds the entries of a Log.
type trace struct {
	view     *viewchange.View
	position uint64

	recent    ring[Entry] // by Entry.Number
	confirmed uint64      // number of the last entry that may be read

	notable      ring[Entry] // copies of confirmed entries
	appendsSince int         // appends since the last entry that was notable for itself
}

func newTrace() trace {
	return trace{
		recent:  ring[Entry]{limit: maxRecent},
		notable: ring[Entry]{limit: maxNotable},
	}
}

func (t *trace) add(e Entry) {
	e.Number = t.recent.last + 1
	e.View = t.view
	t.recent.add(e)
}

// addPositioned adds an entry at the next position of the view.
func (t *trace) addPositioned(e Entry) {
	t.position++
	e.Position = t.position
	t.add(e)
}

func (t *trace) install(now time.Duration, v *viewchange.View) {
	t.view = v
	t.position = 0

	// A view is decided, so it needs no confirmation.
	t.add(Entry{Time: now, Kind: View})
	t.confirm(t.recent.last)
}

// leave discards the entries that were not confirmed before this member left the view.
func (t *trace) leave(now time.Duration) {
	t.recent.truncate(t.confirmed)
	t.add(Entry{Time: now, Kind: Left})
	t.confirm(t.recent.last)
}

func (t *trace) deliver(now time.Duration, e *endpoint.Event, s *wire.Scattering) {
	if s.Bypassed > 0 {
		t.addPositioned(Entry{Time: now, Kind: Bypass, From: e.From.Member, Count: s.Bypassed})
	}

	for i := range s.Messages {
		m := &s.Messages[i]
		t.addPositioned(Entry{
			Time:     now,
			Kind:     Message,
			Withheld: e.Relayed,
			From:     e.From.Member,
			To:       m.Header.To,
			Type:     m.Header.Type,
			Term:     m.Header.Term,
			Index:    m.Header.Index,
			Commit:   m.Header.Commit,
			Count:    uint64(m.Entries),
		})
	}
}

// confirm makes the entries up to the given number readable.
func (t *trace) confirm(number uint64) {
	for n := max(t.confirmed, t.recent.first) + 1; n <= number; n++ {
		e := t.recent.at(n)
		if e.Kind == Message && e.Type == raftpb.MsgApp {
			t.appendsSince++
		} else {
			t.appendsSince = 0
		}

		if t.appendsSince <= notableAppends {
			t.notable.add(*e)
		}
	}
	t.confirmed = max(t.confirmed, number)
}

// Read returns up to limit confirmed entries that follow the one with the given number, oldest first.
// An entry of kind Missed takes the place of those that are no longer kept.
func (l *Log) Read(after uint64, limit int) (entries []Entry) {
	t := &l.trace
	for after < t.confirmed && len(entries) < limit {
		e := t.next(after)
		entries = append(entries, e)
		after = e.Number
	}
	return entries
}

// LastEntry returns the number of the last entry that can be read, or 0 if there is none.
func (l *Log) LastEntry() uint64 { return l.trace.confirmed }

// next returns the entry that follows the given number, which must be below t.confirmed.
func (t *trace) next(after uint64) Entry {
	if e := t.recent.at(after + 1); e != nil {
		return *e
	}

	missedUpTo := min(t.recent.first, t.confirmed)
	for n := t.notable.first + 1; n <= t.notable.last; n++ {
		e := t.notable.at(n)
		if e.Number == after+1 {
			return *e
		}
		if e.Number > after {
			missedUpTo = min(missedUpTo, e.Number-1)
			break
		}
	}
	return Entry{Number: missedUpTo, Kind: Missed, Count: missedUpTo - after}
}
