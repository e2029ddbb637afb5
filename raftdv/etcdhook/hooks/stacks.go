package hooks

import (
	"context"
	"runtime"
)

// The ballast of 768 KiB is divided into frames, because Go moves larger variables to the heap.
const (
	ballastFrames     = 12
	ballastFrameBytes = 64 << 10
)

// HoldStackBallast occupies a large stack until ctx is done, unless gRPC tuning is off. The patched server
// runs it in a separate goroutine.
//
// Go starts a goroutine with a stack of the average size at the last garbage collection, and copies the
// stack whenever it must grow. The transport's shallow goroutines lower that average, so that the goroutines
// of client calls would spend 6 % of a member's CPU time on copying. The ballast raises the average to what
// a call needs. Its effect fades among thousands of goroutines, where larger stacks would cost memory.
func (m *Member) HoldStackBallast(ctx context.Context) {
	if !m.isZero() && m.settings.GRPCTuning {
		waitBelowFrames(ctx, ballastFrames)
	}
}

//go:noinline
func waitBelowFrames(ctx context.Context, frames int) {
	var frame [ballastFrameBytes]byte
	if frames > 1 {
		waitBelowFrames(ctx, frames-1)
	} else {
		<-ctx.Done()
	}
	runtime.KeepAlive(&frame)
}
