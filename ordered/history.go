package ordered

import (
	"cmp"
	"slices"

	"github.com/raftdv/dv/fabric"
)

const (
	// entryOverhead is the approximate memory that an entry needs besides its body, in bytes.
	entryOverhead = 256
	// entriesPerAllocation is the number of entries that are allocated together. One of them can keep the
	// bodies of the others in memory after they have been trimmed.
	entriesPerAllocation = 32
)

// A position identifies a point in the total order by a view's number and a count of messages in
// that view. The field that holds a position says which messages are counted.
type position struct {
	view  uint64
	index uint64
}

func (p position) isZero() bool { return p == position{} }

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.view, o.view), cmp.Compare(p.index, o.index))
}

func (p position) before(o position) bool { return p.compare(o) < 0 }

func earliest(a, b position) position {
	if b.before(a) {
		return b
	}
	return a
}

func latest(a, b position) position {
	if a.before(b) {
		return b
	}
	return a
}

// A version identifies an entry, and with it the whole history up to that entry. The zero version
// precedes all entries.
//
// The history before a view is the same on all members. Within the view, a member delivers a prefix
// either of all frames that were sent, or of the cut, which is a subset of them in the same order.
// Two such prefixes that have the same length and end in the same frame are equal.
type version struct {
	at        position         // counts the application's messages; the view itself has the index 0
	timestamp fabric.Timestamp // of the message, or the floor of the view
	from      fabric.MemberID  // the sender of the message
}

func (v version) isZero() bool { return v == version{} }

// next returns the version of the entry e if it follows v.
func (v version) next(e *event) version {
	if e.View != nil {
		return version{at: position{view: e.View.View.Number}, timestamp: e.View.View.Floor}
	}
	return version{
		at:        position{view: v.at.view, index: v.at.index + 1},
		timestamp: e.Timestamp,
		from:      e.From.Member,
	}
}

// An entry is an ordered message or a view of a group with state transfer. It is never modified, so
// other goroutines may read it.
type entry struct {
	event   event
	version version
	sum     footprint // of this entry and all earlier ones
}

// A footprint is the size of some entries, in bytes.
type footprint struct {
	memory int64
	total  int64 // includes the files of large messages
}

func (f footprint) plus(e *event) footprint {
	memory := int64(entryOverhead + len(e.Body))
	return footprint{memory: f.memory + memory, total: f.total + memory + e.file().size}
}

func (f footprint) minus(o footprint) footprint {
	return footprint{memory: f.memory - o.memory, total: f.total - o.total}
}

// A history holds the latest entries of a member, from which other members can catch up. It owns one
// reference to the file of each large message. The zero value is an empty history.
type history struct {
	base    entry // precedes entries; its event has only an Index
	entries []*entry
	unused  []entry // memory for the next entries
}

// last returns the last entry, or the base if there is none.
func (h *history) last() *entry {
	if len(h.entries) == 0 {
		return &h.base
	}
	return h.entries[len(h.entries)-1]
}

// count returns the number of entries at or before p.
func (h *history) count(p position) int {
	n, found := slices.BinarySearchFunc(h.entries, p, func(e *entry, p position) int {
		return e.version.at.compare(p)
	})
	if found {
		n++
	}
	return n
}

// at returns the last entry at or before p, or the base if there is none.
func (h *history) at(p position) *entry {
	n := h.count(p)
	if n == 0 {
		return &h.base
	}
	return h.entries[n-1]
}

// after returns the entries that follow p. The result is valid until the history changes.
func (h *history) after(p position) []*entry { return h.entries[h.count(p):] }

// has reports whether the history passes through v, and holds all entries that follow it.
func (h *history) has(v version) bool { return h.at(v.at).version == v }

// between returns the size of the entries after from, up to and including to.
func (h *history) between(from, to position) footprint {
	return h.at(to).sum.minus(h.at(from).sum)
}

// size returns the size of all entries.
func (h *history) size() footprint { return h.last().sum.minus(h.base.sum) }

// append adds a copy of e with the next index.
func (h *history) append(e *event) {
	if len(h.unused) == 0 {
		h.unused = make([]entry, entriesPerAllocation)
	}
	next := &h.unused[0]
	h.unused = h.unused[1:]

	last := h.last()
	next.event = *e
	next.event.Index = last.event.Index + 1
	next.version = last.version.next(e)
	next.sum = last.sum.plus(e)
	h.entries = append(h.entries, next)
}

// trim removes the oldest entries, but none after upTo, until the total size is at most limit. Like
// truncate and reset, it returns the names of the files whose references pass to the caller.
func (h *history) trim(limit int64, upTo position) (files []string) {
	for h.size().total > limit && !upTo.before(h.entries[0].version.at) {
		first := h.entries[0]
		files = appendFiles(files, first)

		h.base = entry{event: event{Index: first.event.Index}, version: first.version, sum: first.sum}
		h.entries[0] = nil
		h.entries = h.entries[1:]
	}
	return files
}

// truncate removes the entries that follow p.
func (h *history) truncate(p position) (files []string) {
	n := h.count(p)
	files = appendFiles(nil, h.entries[n:]...)
	h.entries = slices.Delete(h.entries, n, len(h.entries))
	return files
}

// reset removes all entries, and lets the history continue after the entry with the given version and index.
func (h *history) reset(v version, index uint64) (files []string) {
	files = appendFiles(nil, h.entries...)
	*h = history{base: entry{event: event{Index: index}, version: v}}
	return files
}

// appendFiles appends the names of the files of the large messages among entries.
func appendFiles(files []string, entries ...*entry) []string {
	for _, e := range entries {
		if e.event.Large != nil {
			files = append(files, e.event.Large.file.name)
		}
	}
	return files
}
