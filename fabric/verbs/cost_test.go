//go:build verbs && !race

package verbs

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/killtest"
	"github.com/raftdv/dv/fabric/shm"
)

func TestFrameDeliveryRarelyAllocates(t *testing.T) {
	h, batch := newAckWaiter(t, openMember, readerAddress), frames(8)
	if n := testing.AllocsPerRun(300, func() { h.send(t, batch) }); n > 1 {
		t.Errorf("got %v allocations for %d frames, want at most 1", n, len(batch))
	}
}

// BenchmarkFrame measures the CPU cost of sending, delivering and acking a frame, compared with
// shm. In a VM that counts instructions as time (run -counted), one instruction is 2ns. Most of
// system-ns/frame is soft-RoCE, which transmits inside the doorbell system call.
func BenchmarkFrame(b *testing.B) {
	for _, n := range []int{1, 8, 32} {
		b.Run(fmt.Sprintf("shm/batch=%d", n), func(b *testing.B) { frameCost(b, openShm, filepath.Join(b.TempDir(), "d"), n) })
		b.Run(fmt.Sprintf("verbs/batch=%d", n), func(b *testing.B) { frameCost(b, openMember, readerAddress, n) })
	}
}

func frameCost(b *testing.B, open killtest.Opener, place string, n int) {
	h, batch := newAckWaiter(b, open, place), frames(n)
	var before, after syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &before)
	b.ReportAllocs()
	b.ResetTimer()
	for i := 0; i < b.N; i += n {
		h.send(b, batch)
		if i%1024 == 0 { // randomize the phase of the kernel ticks that sample user and system time
			time.Sleep(rand.N(10 * time.Millisecond))
		}
	}
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	b.ReportMetric(float64(after.Utime.Nano()-before.Utime.Nano())/float64(b.N), "user-ns/frame")
	b.ReportMetric(float64(after.Stime.Nano()-before.Stime.Nano())/float64(b.N), "system-ns/frame")
}

func openShm(
	dir string,
	self fabric.MemberID,
	incarnation uint64,
	h fabric.Handler,
) (fabric.Port, func(fabric.MemberID, uint64) error, error) {
	p, err := shm.New(shm.Config{Dir: dir, Options: shm.Options{Self: self, Incarnation: incarnation}}, h)
	return p, func(peer fabric.MemberID, incarnation uint64) error {
		return p.Connect(peer, shm.Session{PeerIncarnation: incarnation, Key: []byte("a key for two processes")})
	}, err
}
