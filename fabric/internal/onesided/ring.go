package onesided

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
)

// A ring is a row of slots that one sender writes in turn, and one receiver
// takes in turn. Slot i of the k-th round has generation k: a receiver that
// looks at the place of the valid word sees whether the content is the one it
// waits for.

// refAt names the n-th content of a ring, counted from 0.
func refAt(n uint64, slots int) slotRef {
	const generations = 1<<16 - 1
	return newSlotRef(uint16(n%uint64(slots)), uint16(n/uint64(slots)%generations)+1)
}

// ringWriter is the sender's end.
type ringWriter struct {
	mem      []byte
	slot     int
	slots    int
	head     uint64 // slots written
	consumed uint64 // of these the receiver has taken in
	lane     fabric.Lane
	net      Network      // nil: mem is the receiver's
	cipher   *cipherState // nil in shared memory
}

func newRingWriter(mem []byte, slot int) ringWriter {
	return ringWriter{mem: mem, slot: slot, slots: len(mem) / slot}
}

// capacity is what a slot holds.
func (w *ringWriter) capacity() int { return slotCapacity(w.slot) - w.cipher.overhead() }

func (w *ringWriter) free() int { return w.slots - int(w.head-w.consumed) }

// credit notes how many slots the receiver says it has taken in.
func (w *ringWriter) credit(taken uint64) error {
	if taken < w.consumed || taken > w.head {
		return fmt.Errorf("%w: %d slots taken in, after %d and of %d", ErrForgedCredit, taken, w.consumed, w.head)
	}
	w.consumed = taken
	return nil
}

// begin returns the memory for content of n bytes in the next slot, which is
// free: from the length to the valid word.
func (w *ringWriter) begin(n int) []byte {
	end := (int(w.head%uint64(w.slots)) + 1) * w.slot
	return w.mem[end-slotLen(n) : end]
}

// commit completes a slot. The content becomes visible with the store of the
// valid word, whole: whoever dies before it has written nothing. wait: its sender wants to hear that it was taken in.
func (w *ringWriter) commit(b []byte, n int, wait bool) {
	length, ref := uint64(n), uint64(refAt(w.head, w.slots))
	if wait {
		length |= ackRequested
	}
	binary.LittleEndian.PutUint64(b, length|ref<<32)
	last := len(b) - validLen
	clear(b[validLen+n : last])
	word64(b, last).Store(ref | length<<32)
	w.head++
	if w.net != nil {
		w.net.WriteSlot(w.lane, b)
	}
}

// ringReader is the receiver's end.
type ringReader struct {
	mem   []byte
	slot  int
	slots int
	tail  uint64 // slots taken in
	wait  bool   // the sender of one of them waits to hear of it
	// arrived counts the slots that may be looked at; nil: the valid word tells.
	arrived *atomic.Uint64
	cipher  *cipherState // nil in shared memory
}

func newRingReader(mem []byte, slot int) ringReader {
	return ringReader{mem: mem, slot: slot, slots: len(mem) / slot}
}

// validWord is that of the n-th content.
func (r *ringReader) validWord(n uint64) uint64 {
	return word64(r.mem, (int(n%uint64(r.slots))+1)*r.slot-validLen).Load()
}

// pending reports whether a valid word holds the content before want, or none.
func pending(word uint64, want slotRef) bool {
	ref := slotRef(word)
	return word == 0 || ref.generation() != 0 && ref.next() == want
}

// ready reports whether take has something to say. If not, there is time to have the processor fetch the valid word after the
// next one: it lies on a page that was last used a round ago, and is looked at before the next frame is delivered.
func (r *ringReader) ready() bool {
	_, ok := r.next(refAt(r.tail, r.slots))
	if !ok && r.arrived == nil {
		r.validWord(r.tail + 1)
	}
	return ok
}

// next returns the valid word of the next slot, if that is there. Where slots are counted it is read after the count,
// which may rise meanwhile.
func (r *ringReader) next(want slotRef) (word uint64, ok bool) {
	if r.arrived != nil && r.tail >= r.arrived.Load() {
		return 0, false
	}
	word = r.validWord(r.tail)
	return word, r.arrived != nil || !pending(word, want)
}

// take appends the next slot to buf, which has room for one, and returns its
// content in it: a copy, so that its sender cannot change what was checked.
// ErrShort: there is none yet.
func (r *ringReader) take(buf []byte) (_, content []byte, err error) {
	want := refAt(r.tail, r.slots)
	word, ok := r.next(want)
	if !ok {
		return buf, nil, fabric.ErrShort
	}
	length := uint32(word >> 32)
	n := int(length &^ ackRequested)
	if ref := slotRef(word); ref != want || n > r.slot-slotOverhead {
		return buf, nil, fmt.Errorf("%w: %v of %d bytes where %v is due, in a slot of %d", ErrBadSlot, ref, n, want, r.slot)
	}
	end, size, start := (int(r.tail%uint64(r.slots))+1)*r.slot, slotLen(n), len(buf)
	buf = append(buf, r.mem[end-size:end-validLen]...)
	if content, err = slotContent(buf[start:], want, length); err != nil {
		return buf[:start], nil, err
	}
	if r.cipher != nil {
		if content, err = r.cipher.decrypt(content, nil, r.tail); err != nil {
			return buf[:start], nil, fmt.Errorf("%w: %v: %w", ErrBadSlot, want, err)
		}
	}
	r.tail++
	r.wait = r.wait || length&ackRequested != 0
	return buf, content, nil
}
