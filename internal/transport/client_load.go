package transport

import (
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// clientBytesPerInput is how many bytes from clients accumulate before the engine is told of them.
const clientBytesPerInput = 256 << 10

// ReceivedFromClient records that the program has read n bytes from a client. A leader uses this to warn its
// followers of a burst before the burst delays its heartbeats. After a large read, ReceivedFromClient may let the
// other runnable goroutines go first.
func (t *Transport) ReceivedFromClient(n int) {
	t.reportClientBytes(n)
	t.intake.pace(n)
}

func (t *Transport) reportClientBytes(n int) {
	if t.clientBytes.Add(int64(n)) < clientBytesPerInput {
		return
	}

	// The caller also reads the client's other requests, so it must not wait for a lock. The next call tries again.
	if !t.driver.mu.TryLock() {
		return
	}
	defer t.driver.mu.Unlock()

	bytes := int(t.clientBytes.Swap(0))
	t.driver.inputLocked(func(e *engine.Engine, now endpoint.Instant) { e.ClientLoad(now, bytes) })
}
