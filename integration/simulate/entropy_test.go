package simulate

import (
	"bytes"
	"crypto/rand"
	"math/big"
	"slices"
	"testing"
)

// rand.Reader must be deterministic during a run and be restored afterwards.
func TestSeedEntropyReplacesAndRestoresCryptoRandReader(t *testing.T) {
	was := rand.Reader
	draw := func(seed uint64) (ns []int64) {
		defer seedEntropy(stream(seed, streamRaft))()
		for range 20 {
			n, err := rand.Int(rand.Reader, big.NewInt(10))
			if err != nil {
				t.Fatal(err)
			}
			ns = append(ns, n.Int64())
		}
		return ns
	}

	a := draw(1)
	b := draw(1)
	c := draw(2)
	if !slices.Equal(a, b) || slices.Equal(a, c) {
		t.Errorf("seed 1 gave %v and %v, seed 2 gave %v; want equal values only for equal seeds", a, b, c)
	}
	if rand.Reader != was {
		t.Error("rand.Reader was not restored")
	}

	e := &entropy{rng: stream(1, 1)}
	long := make([]byte, 13)
	if n, err := e.Read(long); n != len(long) || err != nil || bytes.Equal(long[8:], make([]byte, 5)) {
		t.Errorf("Read() = %d, buffer %v, error %v; want a full buffer", n, long, err)
	}
}
