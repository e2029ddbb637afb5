package udp

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
)

type eventKind uint8

const (
	eventFrames eventKind = iota
	eventGap
	eventRow
	eventLink
)

// An event is a notification from a link to the handler.
type event struct {
	kind  eventKind
	lane  fabric.Lane
	data  []byte // complete encoded frames, or an encoded row
	link  uint64 // sequence number of the first frame
	count int    // number of frames in data
	gap   fabric.Gap
	state fabric.LinkState
}

// events collects the output of a link: the ordered notifications for the handler, and the outcomes
// (acknowledged or lost) of sent frames. The goroutine that owns an events value resets and reuses
// it.
type events struct {
	list     []event
	resolved []fabric.Resolution
	rows     []byte // backing store for copyRow
}

func (e *events) reset() {
	clear(e.list) // Drop references to the buffers so that they can be freed.
	clear(e.resolved)

	e.list = e.list[:0]
	e.resolved = e.resolved[:0]
	e.rows = e.rows[:0]
}

func (e *events) frames(lane fabric.Lane, data []byte, link uint64, count int) {
	e.list = append(e.list, event{kind: eventFrames, lane: lane, data: data, link: link, count: count})
}

func (e *events) gap(g fabric.Gap) {
	e.list = append(e.list, event{kind: eventGap, gap: g})
}

// rowOnly reports whether the only output is a single row received from the peer.
func (e *events) rowOnly() bool {
	return len(e.list) == 1 && e.list[0].kind == eventRow && len(e.resolved) == 0
}

func (e *events) row(b []byte) {
	e.list = append(e.list, event{kind: eventRow, data: b})
}

// copyRow adds an event that holds a copy of the row b, so that the caller can reuse b.
func (e *events) copyRow(b []byte) {
	start := len(e.rows)
	e.rows = append(e.rows, b...) // If append reallocates, earlier events keep referring to the old array.
	e.row(e.rows[start:len(e.rows):len(e.rows)])
}

func (e *events) state(s fabric.LinkState) {
	e.list = append(e.list, event{kind: eventLink, state: s})
}

// parse decodes up to len(out) frames from the event into out, and removes them from the event.
func (e *event) parse(out []fabric.Frame, maxBody int) (n int, err error) {
	for n < len(out) && e.count > 0 {
		f := &out[n]
		e.data, err = fabric.ParseFrame(e.data, maxBody, f)
		if err != nil {
			return n, err
		}
		if f.Link != e.link || f.Lane != e.lane || len(f.Prefix)+len(f.Body) > maxBody {
			return n, fmt.Errorf("got frame %d of the %v lane, want frame %d of the %v lane within the size limit",
				f.Link, f.Lane, e.link, e.lane)
		}

		e.link++
		e.count--
		n++
	}
	return n, nil
}
