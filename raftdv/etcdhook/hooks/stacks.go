package hooks

import (
	"context"
	"runtime"
)

// The ballast of 960 KiB is divided into frames, because Go moves larger variables to the heap.
const (
	ballastFrames     = 15
	ballastFrameBytes = 64 << 10
)

// HoldStackBallast occupies a large stack until ctx is done, unless gRPC tuning is off. The patched server
// runs it in a separate goroutine.
//
// Go starts a goroutine with a stack of the average size at the last garbage collection, and copies the
// stack whenever it must grow. Shallow goroutines lower that average. gRPC reuses its goroutines, but a renewal
// that a follower forwards gets new ones, which would spend a tenth of the members' CPU time on copying. The
// ballast raises the average to what a call needs. Its effect fades among thousands of goroutines, where larger
// stacks would cost memory.
func (m *Member) HoldStackBallast(ctx context.Context) {
	if m.tunesGRPC() {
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
