package onesided

import (
	"bytes"
	"errors"
	"math"
	"testing"
)

func testSealers(t *testing.T, session string) (out, in *sealer) {
	t.Helper()
	var ends [2]*sealer
	for i := range ends {
		all, err := newSealers(testKey, []byte(session), mate)
		if err != nil {
			t.Fatal(err)
		}
		ends[i] = all[0]
	}
	return ends[0], ends[1]
}

// Both ends move on to the next key by count, and a lie about the number moves nobody.
func TestSealersChangeKeys(t *testing.T) {
	out, in := testSealers(t, "one")
	text := []byte("what members say")
	var first []byte
	for _, number := range []uint64{0, 1, perKey - 1, perKey, perKey + 1, 2 * perKey, 3*perKey - 1} {
		b := out.seal(nil, text, nil, number)
		if first == nil {
			first = b
		}
		for _, lie := range []uint64{number + 1, number + perKey, number + 2*perKey, math.MaxUint64} {
			if _, err := in.open(bytes.Clone(b), nil, lie); !errors.Is(err, errSeal) {
				t.Errorf("number %d opens as %d: %v", number, lie, err)
			}
		}
		if got, err := in.open(b, nil, number); err != nil || !bytes.Equal(got, text) {
			t.Errorf("number %d: %q, %v", number, got, err)
		}
	}
	if out.key.Generation != 2 || in.key.Generation != 2 {
		t.Errorf("generations %d and %d, want 2", out.key.Generation, in.key.Generation)
	}
	other, _ := testSealers(t, "two")
	if bytes.Equal(other.seal(nil, text, nil, 0), first) {
		t.Error("two sessions have a key in common")
	}
}

// A line of credit that is half there says nothing; the one before still holds.
func TestCreditLine(t *testing.T) {
	out, in := testSealers(t, "one")
	w, r, segment := creditWriter{seal: out}, creditReader{seal: in}, make([]byte, page)
	w.set(0, 0xff)
	copy(segment, w.line())
	if n := r.taken(segment, 0); n != 0xff {
		t.Errorf("taken in: %#x", n)
	}
	w.set(0, 0x100)
	next := bytes.Clone(w.line())
	for n := range next {
		copy(segment, next[:n])
		if got := r.taken(segment, 0); got != 0xff && !bytes.Equal(segment[:len(next)], next) {
			t.Fatalf("%d bytes of the next line are there: %#x", n, got)
		}
	}
	copy(segment, next)
	if n := r.taken(segment, 0); n != 0x100 {
		t.Errorf("taken in: %#x", n)
	}
}
