package onesided

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
)

// A ring is a circular array of slots with one writer and one reader. Each slot ends with a "valid
// word" that holds a generation number, and each pass over the ring uses a new generation. The
// reader can therefore tell from that word whether the slot holds new content.
//
// The two sides share no position. Each counts slots from the start of the session, and the reader
// sends its count back as credit. With a correct peer, no count decreases, and
//
//	writer.consumed <= reader.tail <= writer.head <= writer.consumed + slots
//
// holds between writes. The last inequality keeps the writer from overwriting an unread slot. It also
// means that the slot at tail holds either the expected generation or the one before, so 16 bits of
// generation are enough however long the reader stalls. See "One-sided rings" in docs/protocol/fabrics.md.

// refAt returns the slot index and generation of the nth write to a ring, counting from 0.
func refAt(n uint64, slots int) slotRef {
	// Generation 0 is skipped, so that a valid word never looks like the zeros of fresh memory.
	const generations = 1<<16 - 1
	return newSlotRef(uint16(n%uint64(slots)), uint16(n/uint64(slots)%generations)+1)
}

// ringWriter is the sender's side of a ring.
type ringWriter struct {
	mem      []byte
	slot     int    // slot size in bytes
	slots    int    // len(mem) / slot
	head     uint64 // number of slots written
	consumed uint64 // the receiver's last valid credit; head-slots <= consumed <= head
	lane     fabric.Lane
	net      Network      // nil if mem is the receiver's actual memory
	cipher   *cipherState // nil for shared memory
}

func newRingWriter(mem []byte, slot int) ringWriter {
	return ringWriter{mem: mem, slot: slot, slots: len(mem) / slot}
}

// capacity returns the number of plaintext bytes that fit in a slot.
func (w *ringWriter) capacity() int {
	return slotCapacity(w.slot) - w.cipher.overhead()
}

func (w *ringWriter) free() int {
	return w.slots - int(w.head-w.consumed)
}

// credit validates and records the number of slots that the receiver reports as consumed.
func (w *ringWriter) credit(taken uint64) error {
	// Credit beyond head would acknowledge frames that were never written, and make free report more
	// slots than the ring has. Credit that decreases would take back slots that may be in use again.
	if taken < w.consumed || taken > w.head {
		return fmt.Errorf("%w: peer reports %d slots consumed, want between %d and %d",
			errForgedCredit, taken, w.consumed, w.head)
	}
	w.consumed = taken
	return nil
}

// begin returns the part of the next slot that a write of n content bytes occupies, including the
// slot's header and trailer. The slot must be free.
func (w *ringWriter) begin(n int) []byte {
	end := (int(w.head%uint64(w.slots)) + 1) * w.slot
	return w.mem[end-slotLen(n) : end]
}

// commit publishes the slot that begin returned. The content becomes visible atomically when the
// slot's last word (the valid word) is stored, so a crash before that store exposes nothing. If
// wait is true, the receiver wakes the sender after consuming the slot.
func (w *ringWriter) commit(b []byte, n int, wait bool) {
	length := uint64(n)
	ref := uint64(refAt(w.head, w.slots))
	if wait {
		length |= ackRequested
	}

	// The padding still holds bytes of an earlier pass, and the reader insists on zeros.
	binary.LittleEndian.PutUint64(b, length|ref<<32)
	last := len(b) - validLen
	clear(b[validLen+n : last])

	// This store must come last. A reader that saw it sooner could copy a mixture of this frame and
	// the slot's previous one (TestMarkingSlotValidTooEarlyExposesPartialContent).
	word64(b, last).Store(ref | length<<32)

	w.head++
	if w.net != nil {
		w.net.WriteSlot(w.lane, b)
	}
}

// ringReader is the receiver's side of a ring.
type ringReader struct {
	mem   []byte
	slot  int    // slot size in bytes
	slots int    // len(mem) / slot
	tail  uint64 // number of slots consumed; advances only past a slot that was copied and is valid
	wait  bool   // a slot consumed since the last credit asked for the sender to be woken
	// arrived counts the slots that have completely arrived over a Network. It is nil for shared
	// memory, where the last word of a slot shows whether the slot is ready.
	arrived *atomic.Uint64
	cipher  *cipherState // nil for shared memory
}

func newRingReader(mem []byte, slot int) ringReader {
	return ringReader{mem: mem, slot: slot, slots: len(mem) / slot}
}

// validWord loads the last word of the slot for the nth write. The writer stores that word last, to
// mark the slot as complete.
func (r *ringReader) validWord(n uint64) uint64 {
	return word64(r.mem, (int(n%uint64(r.slots))+1)*r.slot-validLen).Load()
}

// pending reports whether the sender has not yet completed the slot write that want identifies.
// word is the last word of the slot, which until then is zero or holds the previous generation.
//
// If every word other than want counted as pending, a corrupt word would look like an empty ring,
// and the lane would hang. As it is, take sees the word and reports errBadSlot.
func pending(word uint64, want slotRef) bool {
	ref := slotRef(word)
	return word == 0 || (ref.generation() != 0 && ref.next() == want)
}

// ready reports whether take would return content or a protocol error. If the ring is empty, ready
// uses the idle time to prefetch the last word of the following slot. That word has probably left
// the CPU cache, and it must be read before the next frame can be delivered.
func (r *ringReader) ready() bool {
	_, ok := r.next(refAt(r.tail, r.slots))
	if !ok && r.arrived == nil {
		r.validWord(r.tail + 1)
	}
	return ok
}

// next returns the last word of the next slot, and whether that slot has been written.
func (r *ringReader) next(want slotRef) (word uint64, ok bool) {
	// Over a Network, the valid word may land before the content, so only the arrival count shows that
	// a slot is complete. The count must be loaded first. In the other order, the reader could load
	// the old word, the slot could arrive, and the new count would then vouch for the old word. take
	// would end the session of a correct peer (TestRingReadSucceedsWhileSlotsArriveConcurrently).
	if r.arrived != nil && r.tail >= r.arrived.Load() {
		return 0, false
	}
	word = r.validWord(r.tail)
	return word, r.arrived != nil || !pending(word, want)
}

// take consumes the next slot. It appends a copy of the slot to buf and returns the content within
// that copy, so that the sender cannot modify the content after validation. It returns
// fabric.ErrShort if the slot has not been written yet.
func (r *ringReader) take(buf []byte) (_, content []byte, err error) {
	want := refAt(r.tail, r.slots)
	word, ok := r.next(want)
	if !ok {
		return buf, nil, fabric.ErrShort
	}

	// The length comes from the peer, so check it before it selects memory.
	length := uint32(word >> 32)
	n := int(length &^ ackRequested)
	if ref := slotRef(word); ref != want || n > r.slot-slotOverhead {
		return buf, nil, fmt.Errorf(
			"%w: found %v with %d bytes of content, expected %v with content that fits a %d-byte slot",
			errBadSlot, ref, n, want, r.slot)
	}

	// The data is aligned to the end of the slot. The valid word is not read a second time, because
	// the peer could have replaced the length that was just checked.
	end := (int(r.tail%uint64(r.slots)) + 1) * r.slot
	size := slotLen(n)
	start := len(buf)
	buf = append(buf, r.mem[end-size:end-validLen]...)
	content, err = slotContent(buf[start:], want, length)
	if err != nil {
		return buf[:start], nil, err
	}

	if r.cipher != nil {
		// The nonce comes from the reader's own count, so a ciphertext that is replayed in another
		// slot or a later pass fails authentication.
		content, err = r.cipher.decrypt(content, nil, r.tail)
		if err != nil {
			return buf[:start], nil, fmt.Errorf("%w: %v: %w", errBadSlot, want, err)
		}
	}

	r.tail++
	r.wait = r.wait || length&ackRequested != 0
	return buf, content, nil
}
