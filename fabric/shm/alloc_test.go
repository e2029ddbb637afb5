//go:build linux && !race

package shm

import "testing"

// Sending, delivering and acking a frame must not allocate on either side, apart from buffers that
// grow once.
func TestFrameDeliveryRarelyAllocates(t *testing.T) {
	for name, size := range map[string]int{"one slot": 256, "fragmented": 20000} {
		t.Run(name, func(t *testing.T) {
			h := newBenchHandler(false)
			star := benchPair(t, h, newBenchHandler(false), nil)
			batch := testBatch(8, size, 72)
			n := testing.AllocsPerRun(300, func() {
				if err := star.Send(batch); err != nil {
					t.Fatal(err)
				}
				h.await(len(batch))
			})
			if per := n / float64(len(batch)); per > 0.25 {
				t.Errorf("got %v allocations per frame, want at most 0.25", per)
			} else {
				t.Logf("%v allocations per frame", per)
			}
		})
	}
}
