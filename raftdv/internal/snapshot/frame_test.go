package snapshot

import (
	"testing"
)

func TestFrameHeaderRoundTripsAndDetectsCorruption(t *testing.T) {
	body := []byte("some bytes of a database")
	want := header{kind: kindData, transfer: 7, offset: 1 << 40, total: noDatabase}
	patch := appendPatch(nil, want, body)
	got, err := parsePatch(patch, body)
	if err != nil || got != want {
		t.Fatalf("got %+v, %v; want %+v", got, err, want)
	}
	for i := range body {
		body[i] ^= 1
		if _, err := parsePatch(patch, body); err == nil {
			t.Errorf("corruption of body byte %d was not detected", i)
		}
		body[i] ^= 1
	}
	for name, bad := range map[string][]byte{
		"empty": nil, "short": patch[:patchLen-1], "long": append(patch[:patchLen:patchLen], 0),
		"kind 0": flip(patch, 1, byte(kindData)), "kind 200": flip(patch, 1, 200), "reserved": flip(patch, 2, 1), "raft": flip(patch, 0, marker^1),
	} {
		if _, err := parsePatch(bad, body); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func flip(b []byte, at int, bits byte) []byte {
	c := append([]byte(nil), b...)
	c[at] ^= bits
	return c
}
