package bulkhash

import (
	"encoding/hex"
	"fmt"
	"slices"
	"testing"
)

// input returns the input of the official test vectors of BLAKE3 with the given length.
func input(length int) []byte {
	data := make([]byte, length)
	for i := range data {
		data[i] = byte(i % 251)
	}
	return data
}

// The library chooses its code by processor and by length, and all members must arrive at the same hash.
func TestHashMatchesOfficialTestVectors(t *testing.T) {
	for length, want := range map[int]string{
		0:      "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262",
		1023:   "10108970eeda3eb932baac1428c7a2163b0e924c9a9e25b35bba72b28f70bd11",
		2049:   "5f4d72f40d7a5f82b15ca2b2e44b1de3c2ef86c426c95c1af0b6879522563030",
		8193:   "bab6c09cb8ce8cf459261398d2e7aef35700bf488116ceb94a36d0f5f1b7bc3b",
		100000: "d93c23eedaf165a7e0be908ba86f1a7a520d568d2d13cde787c8580c5c72cc54",
	} {
		data := input(length)
		if sum := Sum(data); hex.EncodeToString(sum[:]) != want {
			t.Errorf("Sum of %d bytes = %x, want %s", length, sum, want)
		}

		h := New()
		for chunk := range slices.Chunk(data, 1000) {
			h.Write(chunk)
		}
		if sum := h.Sum(nil); hex.EncodeToString(sum) != want {
			t.Errorf("the hash of %d bytes in chunks is %x, want %s", length, sum, want)
		}
	}
}

func BenchmarkSum(b *testing.B) {
	for _, length := range []int{100, 1 << 10, 100 << 10, 1 << 20} {
		b.Run(fmt.Sprint(length), func(b *testing.B) {
			data := input(length)
			b.SetBytes(int64(length))
			b.ReportAllocs()
			for b.Loop() {
				Sum(data)
			}
		})
	}
}
