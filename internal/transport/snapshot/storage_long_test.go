//go:build long

package snapshot

import (
	"hash/crc32"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
)

func TestStreamMayExceedFourGiB(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1<<32 + 1
		sent, received := crc32.NewIEEE(), crc32.NewIEEE()
		from := &streamer{source: io.TeeReader(io.LimitReader(rand.NewChaCha8([32]byte{}), size), sent)}

		var n int64
		to := &streamer{save: func(r io.Reader) (err error) {
			n, err = io.Copy(received, r)
			return err
		}}

		_, err := transferBetween(t, from, to, 0)
		if err != nil || n != size || sent.Sum32() != received.Sum32() {
			t.Errorf("%d of %d bytes arrived with the checksum %x of %x: %v",
				n, size, received.Sum32(), sent.Sum32(), err)
		}
	})
}
