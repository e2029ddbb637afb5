package plug

import (
	"context"
	"math"
	"time"
)

// maxFloorWait is as long as etcd waits for its own entries to be applied.
const maxFloorWait = time.Second

// AwaitFloor is called by the patched server before answers that any entry may change, and that are no linearizable reads:
// how long a lease lasts and which keys it has, and a snapshot. It reports whether the server has applied what followers may
// know early (see raftdv.Transport.Floor) within a second, and before ctx ended.
func AwaitFloor(ctx context.Context, server any) bool { return await(ctx, server, math.MaxUint64) }

// await is AwaitFloor for the entries up to index only.
func await(ctx context.Context, server any, index uint64) bool {
	s, ok := server.(Server)
	if !ok || index == 0 {
		return true
	}
	t, ok := s.PeerTransport().(replacement)
	if !ok {
		return true
	}
	if index = min(index, t.Floor()); index <= s.AppliedIndex() {
		return true
	}
	select {
	case <-s.ApplyWait(index):
		return true
	case <-ctx.Done():
	case <-time.After(maxFloorWait):
	}
	return false
}
