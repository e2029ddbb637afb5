package udp

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

const (
	// preludeLen is the size of the fixed part of a frame header, which determines the frame's
	// length. kindOffset and linkSeqOffset locate the kind and the link sequence number in it. All
	// three are fixed for a version of the frame format.
	preludeLen    = 32
	kindOffset    = 6
	linkSeqOffset = 16

	// maxHoles limits the out-of-order byte ranges that a lane buffers. maxSkips limits the skips
	// that a lane queues while the handler is busy. A packet that would exceed either limit is
	// dropped without being acknowledged.
	maxHoles = 1024
	maxSkips = 16
)

// A skipMark records that the sender abandoned the stream bytes in [at, to). The stream resumes at
// offset to, with the frame whose sequence number is link.
type skipMark struct {
	at   uint64
	to   uint64
	link uint64
}

// recvLane is the receiving half of a lane. It reassembles the byte stream and splits it into
// frames. Where possible, frames are delivered directly from the datagram. Data that is incomplete,
// out of order, or received while the handler is busy is copied to buf.
//
// The check method in the tests verifies these invariants:
//   - done ≤ taken ≤ contig ≤ limit ≤ done + window, so buffered data never exceeds the window
//     (invariant F3).
//   - buf holds the bytes in [taken, contig) that the sender did not abandon, and the out-of-order
//     ranges in holes.
//   - link is the sequence number of the frame at offset taken, so frames are delivered in order
//     (invariant F1).
type recvLane struct {
	lane     fabric.Lane
	window   uint64
	maxFrame int // maximum size of a frame's prefix plus body

	limit  uint64 // flow control limit advertised to the sender
	contig uint64 // all earlier bytes were received or skipped
	taken  uint64 // all earlier bytes were passed to the handler
	done   uint64 // the handler has finished with all earlier bytes
	link   uint64

	buf    []byte // stream bytes starting at offset at; may have gaps
	at     uint64
	pinned bool // the handler is reading buf, so its bytes must not move
	holes  spans
	skips  port.Queue[skipMark]

	delivered uint64
	gaps      uint64
}

func (l *recvLane) init(lane fabric.Lane, window, body int) {
	l.lane = lane
	l.window = uint64(window)
	l.maxFrame = body
	l.limit = l.window
	l.link = firstLinkSeq
}

// fits reports whether the lane can store n bytes at offset. It returns protocolViolation if they
// exceed the flow control limit, and bufferFull if they are out of order and the lane already
// buffers maxHoles such ranges.
func (l *recvLane) fits(offset uint64, n int) verdict {
	// The peer chooses offset, so offset+n might overflow.
	if offset > l.limit || uint64(n) > l.limit-offset {
		return protocolViolation
	}
	if offset > l.contig && len(l.holes) >= maxHoles {
		return bufferFull
	}
	return accepted
}

// add stores stream data that fits has accepted. If direct is true, it also appends complete frames
// to ev, which may then refer to data.
func (l *recvLane) add(offset uint64, data []byte, direct bool, ev *events) error {
	hi := offset + uint64(len(data))
	if hi <= l.contig {
		return nil // duplicate
	}
	if offset > l.contig {
		l.store(offset, data)
		l.holes.add(offset, hi)
		return nil
	}

	// A retransmission may overlap bytes that have already arrived.
	data = data[l.contig-offset:]
	var err error
	if direct && l.skips.Len() == 0 {
		err = l.addDirect(data, ev)
	} else {
		l.store(l.contig, data)
		l.contig = hi
	}

	// The data may have closed the gap before a range that arrived out of order.
	l.contig = l.holes.join(l.contig)
	return err
}

// addDirect processes data that arrived in order (at offset contig) while no abandoned range waits
// to be reported. If buf ends with a partial frame, addDirect completes that frame in buf. It emits
// the complete frames that follow without copying them, and buffers the remainder.
func (l *recvLane) addDirect(data []byte, ev *events) error {
	// A partial frame can take two steps, because its length is known only once its prelude is
	// complete.
	for {
		if err := l.take(ev, noLimit); err != nil {
			return err
		}
		if l.taken == l.contig || len(data) == 0 {
			break
		}

		n, err := l.missing()
		if err != nil {
			return err
		}
		n = min(n, len(data))
		l.store(l.contig, data[:n])
		l.contig += uint64(n)
		data = data[n:]
	}

	// What is left of data starts at a frame boundary.
	n, count, err := l.scan(data, noLimit)
	if err != nil {
		return err
	}
	if count > 0 {
		l.contig += uint64(n)
		l.emit(data[:n], count, ev)
	}
	if n < len(data) {
		l.store(l.contig, data[n:])
		l.contig += uint64(len(data) - n)
	}
	return nil
}

// missing returns the number of bytes needed to complete the frame at offset taken. If the frame's
// length is not yet known, it returns the number needed to complete the fixed part of the frame's
// header.
func (l *recvLane) missing() (int, error) {
	part := l.buf[l.taken-l.at : l.contig-l.at]
	if len(part) < preludeLen {
		return preludeLen - len(part), nil
	}
	n, err := fabric.FrameLen(part, l.maxFrame)
	return n - len(part), err
}

// noLimit is a frame limit that is never reached.
const noLimit = math.MaxInt

// scan returns the total size and the number of the complete frames at the start of b, up to limit
// frames.
func (l *recvLane) scan(b []byte, limit int) (n, count int, err error) {
	for count < limit && len(b)-n >= preludeLen {
		size, err := fabric.FrameLen(b[n:], l.maxFrame)
		if err != nil {
			return n, count, err
		}
		if size > len(b)-n {
			break
		}

		if link := binary.LittleEndian.Uint64(b[n+linkSeqOffset:]); link != l.link+uint64(count) {
			return n, count, fmt.Errorf("%v lane: got frame %d, want frame %d", l.lane, link, l.link+uint64(count))
		}

		// A void frame counts as a gap. The decrement offsets emit, which counts every frame.
		if b[n+kindOffset] == byte(fabric.KindVoid) {
			l.delivered--
			l.gaps++
		}

		n += size
		count++
	}
	return n, count, nil
}

func (l *recvLane) emit(b []byte, count int, ev *events) {
	ev.frames(l.lane, b, l.link, count)
	l.taken += uint64(len(b))
	l.link += uint64(count)
	l.delivered += uint64(count)
}

// skipTo processes a skip chunk. The missing bytes before offset will never arrive, and the stream
// resumes there with the frame whose sequence number is link.
func (l *recvLane) skipTo(offset, link uint64) {
	if offset <= l.contig {
		return // No bytes before offset are missing.
	}

	// Extend the last skip if no data lies between it and this one.
	if n := l.skips.Len(); n > 0 && l.skips.At(n-1).to == l.contig {
		s := l.skips.At(n - 1)
		s.to = offset
		s.link = link
	} else {
		l.skips.Push(skipMark{at: l.contig, to: offset, link: link})
	}
	l.contig = l.holes.join(offset)
}

// take appends to ev at most limit complete frames from buf, along with the gaps between them.
func (l *recvLane) take(ev *events, limit int) error {
	for limit > 0 {
		// Complete frames before the next skip are still delivered.
		end := l.contig
		if l.skips.Len() > 0 {
			end = l.skips.Front().at
		}
		if l.taken < end {
			b := l.buf[l.taken-l.at : end-l.at]
			n, count, err := l.scan(b, limit)
			if err != nil {
				return err
			}
			if count > 0 {
				l.pinned = true
				l.emit(b[:n], count, ev)
			}
			limit -= count
			if limit == 0 {
				return nil
			}
		}

		if l.skips.Len() == 0 {
			return nil
		}
		s := *l.skips.Front()
		l.skips.Pop()
		if s.link < l.link {
			return fmt.Errorf("%v lane: the peer asked to skip from frame %d to the earlier frame %d",
				l.lane, l.link, s.link)
		}

		// Jump over the abandoned bytes, and over a partial frame before them.
		l.taken = s.to
		if s.link > l.link {
			l.gaps += s.link - l.link
			ev.gap(fabric.Gap{Lane: l.lane, First: l.link, Count: s.link - l.link})
			l.link = s.link
		}
	}
	return nil
}

// release records that the handler has returned, which frees the delivered bytes for flow control.
func (l *recvLane) release() {
	l.done = l.taken
	l.pinned = false
}

// ungranted returns the flow control credit that has not yet been advertised to the sender.
func (l *recvLane) ungranted() uint64 {
	return l.done + l.window - l.limit
}

// grant raises the flow control limit as far as the window allows and returns the new limit.
func (l *recvLane) grant() uint64 {
	l.limit = l.done + l.window
	return l.limit
}

// store copies data into buf at the given stream offset, which must not be less than taken.
func (l *recvLane) store(offset uint64, data []byte) {
	if l.taken == l.contig && len(l.holes) == 0 && !l.pinned {
		// The buffer holds no live data, so start over.
		l.buf = l.buf[:0]
		l.at = l.contig
	}

	need := int(offset-l.at) + len(data)
	if need > cap(l.buf) {
		l.compact(&need)
	}
	if need > len(l.buf) {
		l.buf = l.buf[:need]
	}
	copy(l.buf[offset-l.at:], data)
}

// compact drops the delivered bytes from buf, reduces *need accordingly, and grows buf to hold
// *need bytes. The buffer grows to at most twice the flow control window. At that size, bytes need
// to be moved only once for each window's worth of received data.
func (l *recvLane) compact(need *int) {
	live := l.buf[min(l.taken-l.at, uint64(len(l.buf))):]
	*need -= int(l.taken - l.at)

	// Reuse the buffer unless the handler is reading it, or it would soon be full again.
	to := l.buf[:0]
	maxCap := int(2 * l.window)
	crowded := *need > cap(l.buf)/2 && cap(l.buf) < maxCap
	if l.pinned || crowded || *need > cap(l.buf) {
		doubled := 1 << bits.Len(uint(2*(*need)-1)) // rounded up to a power of two
		to = make([]byte, 0, max(*need, min(doubled, maxCap)))
	}

	n := copy(to[:cap(to)], live)
	l.buf = to[:n]
	l.at = l.taken
}
