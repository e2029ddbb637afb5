package onesided

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/raftdv/dv/fabric"
)

// appendSlot appends the encoding of a slot with the given content, including the trailing word
// that marks it as valid.
func appendSlot(dst []byte, ref slotRef, content []byte) []byte {
	le, n := binary.LittleEndian, len(content)
	dst = le.AppendUint32(dst, uint32(n))
	dst = le.AppendUint32(dst, uint32(ref))
	dst = append(dst, content...)
	dst = append(dst, make([]byte, slotLen(n)-slotOverhead-n)...)
	dst = le.AppendUint32(dst, uint32(ref))
	return le.AppendUint32(dst, uint32(n))
}

// parseSlot treats memory as a ring of one slot, and returns the slot's content if it has the
// generation in want.
func parseSlot(memory []byte, want slotRef) ([]byte, error) {
	r := ringReader{mem: memory, slot: len(memory), slots: 1, tail: uint64(want.generation()) - 1}
	_, content, err := r.take(nil)
	return content, err
}

func TestSlotEncodingIsStable(t *testing.T) {
	got := fmt.Sprintf("%x", appendSlot(nil, newSlotRef(0x0102, 0x0304), []byte("content")))
	if want := "0700000002010403" + "636f6e74656e74" + strings.Repeat("00", 64-16-7) + "0201040307000000"; got != want {
		t.Errorf("encoded slot = %s, want %s", got, want)
	}
}

func TestSlotGenerationSkipsZero(t *testing.T) {
	r := newSlotRef(0xfffe, 0xfffe)
	if uint32(r) != 0xfffefffe || r.index() != 0xfffe || r.generation() != 0xfffe {
		t.Errorf("newSlotRef(0xfffe, 0xfffe) = %#x", uint32(r))
	}
	for _, want := range []uint16{0xffff, 1, 2} {
		if r = r.next(); r.generation() != want || r.index() != 0xfffe {
			t.Errorf("next() = %v, want generation %d", r, want)
		}
	}
	if first := newSlotRef(3, 0).next(); first != newSlotRef(3, 1) {
		t.Errorf("first reference of an unused slot = %v, want generation 1", first)
	}
}

func TestSlotLenRoundsUpToCacheLine(t *testing.T) {
	for n, want := range map[int]int{0: 64, 1: 64, 48: 64, 49: 128, 112: 128, 113: 192} {
		if got := slotLen(n); got != want {
			t.Errorf("slotLen(%d) = %d, want %d", n, got, want)
		}
	}
}

// placed returns a copy of memory with write stored at its end.
func placed(memory, write []byte) []byte {
	memory = bytes.Clone(memory)
	copy(memory[len(memory)-len(write):], write)
	return memory
}

func TestSlotRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		memory := make([]byte, cacheLine*rapid.IntRange(1, 8).Draw(t, "lines"))
		ref := newSlotRef(0, rapid.Uint16Min(1).Draw(t, "generation"))
		for range rapid.IntRange(1, 5).Draw(t, "contents") {
			content := rapid.SliceOfN(rapid.Byte(), 0, len(memory)-slotOverhead).Draw(t, "content")
			if _, err := parseSlot(memory, ref); !errors.Is(err, fabric.ErrShort) {
				t.Fatalf("%v before it was written: parseSlot() = %v, want ErrShort", ref, err)
			}
			write := appendSlot([]byte("before"), ref, content)[6:]
			if len(write) != slotLen(len(content)) {
				t.Fatalf("slotLen() = %d, but %d bytes were written", slotLen(len(content)), len(write))
			}
			memory = placed(memory, write)
			got, err := parseSlot(memory, ref)
			if err != nil || !bytes.Equal(got, content) {
				t.Fatalf("parseSlot() = %v; wrote %x, read %x", err, content, got)
			}
			ref = ref.next()
		}
	})
}

// overwritten returns a copy of b with the given bytes written at the given offset.
func overwritten(b []byte, at int, to ...byte) []byte {
	b = bytes.Clone(b)
	copy(b[at:], to)
	return b
}

func TestParseSlotRejectsInvalidSlots(t *testing.T) {
	const lines = 3
	ref := newSlotRef(0, 9)
	write := appendSlot(nil, ref, make([]byte, 64))
	whole := placed(make([]byte, lines*cacheLine), write)
	start, end := len(whole)-len(write), len(whole)
	if _, err := parseSlot(whole, ref); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		slot []byte
		want slotRef
		err  error
	}{
		"never written":                         {make([]byte, 64), ref, fabric.ErrShort},
		"previous generation":                   {whole, ref.next(), fabric.ErrShort},
		"two generations behind":                {whole, ref.next().next(), errBadSlot},
		"overrun":                               {placed(whole, appendSlot(nil, ref.next(), nil)), ref, errBadSlot},
		"wrong slot index":                      {placed(whole, appendSlot(nil, newSlotRef(8, 9), nil)), ref, errBadSlot},
		"wrong slot index, previous generation": {placed(whole, appendSlot(nil, newSlotRef(8, 8), nil)), ref, errBadSlot},
		"generation 0":                          {overwritten(whole, end-6, 0, 0), ref, errBadSlot},
		"generation 0, expecting 1":             {overwritten(whole, end-6, 0, 0), newSlotRef(0, 1), errBadSlot},
		"length beyond the slot":                {overwritten(whole, end-4, lines*64-15), ref, errBadSlot},
		"largest length":                        {overwritten(whole, end-4, 0xff, 0xff, 0xff, 0xff), ref, errBadSlot},
		"lengths differ":                        {overwritten(whole, end-4, 65), ref, errBadSlot},
		"wrong length in header":                {overwritten(whole, start, 65), ref, errBadSlot},
		"wrong index in header":                 {overwritten(whole, start+4, 8), ref, errBadSlot},
		"wrong generation in header":            {overwritten(whole, start+6, 8), ref, errBadSlot},
		"padding":                               {overwritten(whole, start+8+64, 1), ref, errBadSlot},
		"last byte of the padding":              {overwritten(whole, end-9, 1), ref, errBadSlot},
		"slot smaller than the content":         {whole[64:][64:], ref, errBadSlot},
	} {
		if got, err := parseSlot(c.slot, c.want); !errors.Is(err, c.err) {
			t.Errorf("%s: parseSlot() = %x, %v, want %v", name, got, err, c.err)
		}
	}
}

// form is a slot layout under test. Its write function returns the bytes to store and their offset.
// The last word of those bytes marks the slot as valid.
type form struct {
	write func(memory []byte, ref slotRef, content []byte) (at int, words []byte)
	parse func(memory []byte, ref slotRef) ([]byte, error)
}

var oneSided = form{
	write: func(memory []byte, ref slotRef, content []byte) (int, []byte) {
		b := appendSlot(nil, ref, content)
		return len(memory) - len(b), b
	},
	parse: parseSlot,
}

// trailingWordForm is an unsafe alternative layout, in which the data starts at the beginning of
// the slot and the word that marks it as valid directly follows the content.
var trailingWordForm = form{
	write: func(_ []byte, ref slotRef, content []byte) (int, []byte) {
		return 0, appendSlot(nil, ref, content)
	},
	parse: func(memory []byte, ref slotRef) ([]byte, error) {
		n := uint64(binary.LittleEndian.Uint32(memory))
		if n > uint64(len(memory)-slotOverhead) {
			return nil, errBadSlot
		}
		return parseSlot(memory[:slotLen(int(n))], ref)
	},
}

// wordOrder returns the order in which the words of a write become visible.
type wordOrder func(rng *rand.Rand, words int) []int

func validLast(rng *rand.Rand, words int) []int { return append(rng.Perm(words-1), words-1) }

func validFirst(rng *rand.Rand, words int) []int {
	return append([]int{words - 1}, rng.Perm(words-1)...)
}

// checkTorn writes content one word at a time, and checks that the slot becomes readable after the
// last word and no earlier.
func checkTorn(f form, order []int, memory []byte, ref slotRef, content []byte) error {
	memory = bytes.Clone(memory)
	at, words := f.write(memory, ref, content)
	for i, w := range order {
		if got, err := f.parse(memory, ref); err == nil {
			return fmt.Errorf("after %d of %d words, %v was accepted: %q", i, len(order), ref, got)
		} else if !errors.Is(err, fabric.ErrShort) {
			return fmt.Errorf("after %d of %d words: %w", i, len(order), err)
		}
		copy(memory[at+8*w:], words[8*w:8*w+8])
	}
	if got, err := f.parse(memory, ref); err != nil || !bytes.Equal(got, content) {
		return fmt.Errorf("after all words: got %q, %w", got, err)
	}
	return nil
}

// adversarialContent returns n bytes of content that imitate the headers and trailers of the slot's
// next write, in order to fool the reader.
func adversarialContent(rng *rand.Rand, next slotRef, n int) []byte {
	var b []byte
	for len(b) < n {
		like := appendSlot(nil, next, make([]byte, rng.IntN(n+1)))
		if rng.IntN(2) == 0 {
			b = append(b, like[:8]...)
		} else {
			b = append(b, like[len(like)-8:]...)
		}
	}
	return b[:n]
}

// tear runs checkTorn on many random slots that are unused or hold adversarial content.
func tear(f form, order wordOrder, seed uint64, rounds int) error {
	rng := rand.New(rand.NewPCG(seed, 0))
	for range rounds {
		memory := make([]byte, cacheLine*(1+rng.IntN(6)))
		largest := len(memory) - slotOverhead
		ref := newSlotRef(0, uint16(0xfff0+rng.IntN(15)))
		for range rng.IntN(3) { // earlier writes to the same slot
			ref = ref.next()
			at, words := f.write(memory, ref, adversarialContent(rng, ref.next(), rng.IntN(largest+1)))
			copy(memory[at:], words)
		}
		ref = ref.next()
		content := adversarialContent(rng, ref, rng.IntN(largest+1))
		if err := checkTorn(f, order(rng, slotLen(len(content))/8), memory, ref, content); err != nil {
			return err
		}
	}
	return nil
}

func TestPartiallyWrittenSlotIsNotRead(t *testing.T) {
	if err := tear(oneSided, validLast, 1, 3000); err != nil {
		t.Error(err)
	}
}

// In a slot of two cache lines, no subset of a write's words makes the slot readable as long as the
// last word is missing.
func TestNoPartialWriteLooksValid(t *testing.T) {
	const size = 2 * cacheLine
	rng := rand.New(rand.NewPCG(2, 0))
	ref := newSlotRef(0, 0xffff)
	next := ref.next()
	for _, was := range []int{0, 48, 49, size - slotOverhead} {
		before := placed(make([]byte, size), appendSlot(nil, ref, adversarialContent(rng, next, was)))
		for _, is := range []int{0, 48, 49, size - slotOverhead} {
			write := appendSlot(nil, next, adversarialContent(rng, next, is))
			words := len(write)/8 - 1
			memory := bytes.Clone(before)
			for set := range 1 << words {
				copy(memory, before)
				for w := range words {
					if set>>w&1 == 1 {
						copy(memory[size-len(write)+8*w:], write[8*w:8*w+8])
					}
				}
				if got, err := parseSlot(memory, next); !errors.Is(err, fabric.ErrShort) {
					t.Fatalf("writing %d bytes over %d, visible words %b: parseSlot() = %q, %v, want ErrShort", is, was, set, got, err)
				}
			}
		}
	}
}

// checkTorn must be able to fail. It must detect a writer that marks a slot as valid too early, and
// a layout in which stale content can imitate that mark.
func TestTornWriteCheckDetectsInjectedBugs(t *testing.T) {
	if err := tear(oneSided, validFirst, 1, 3000); err == nil {
		t.Error("storing the valid word first was not detected")
	}
	if err := tear(trailingWordForm, validLast, 1, 3000); err == nil {
		t.Error("placing the valid word directly after the content was not detected")
	}
}

// If a slot is marked as valid before its content is stored, the reader accepts incomplete content.
func TestMarkingSlotValidTooEarlyExposesPartialContent(t *testing.T) {
	memory := make([]byte, cacheLine)
	ref := newSlotRef(0, 1)
	write := appendSlot(nil, ref, []byte("content of this slot"))
	copy(memory[56:], write[56:])
	copy(memory, write[:8])
	if got, err := parseSlot(memory, ref); err != nil || string(got) == "content of this slot" {
		t.Errorf("parseSlot() = %q, %v, want incomplete content and no error", got, err)
	}
}
