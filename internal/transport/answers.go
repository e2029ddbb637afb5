package transport

import (
	"slices"
	"sync"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// maxHeldAnswers limits the answers that wait for the leader. It is several times the number of entries that a
// leader offers at once. If it is exceeded, the oldest answer is dropped, and its request times out.
const maxHeldAnswers = 4096

// heldAnswers holds the answers to writes that were committed early, until the leader has committed them too.
type heldAnswers struct {
	mu          sync.Mutex // guards the fields below
	unannounced engine.Unannounced
	held        []heldAnswer // in the order of their indexes
}

type heldAnswer struct {
	index  uint64
	answer func()
}

// Answer calls answer once a leader is known to have committed the entry with the given index, which the program
// has just applied. That is at once, unless the entry was committed early. The program must call Answer in the order
// of the log. answer may be called with a lock held, so it must neither block nor use the transport.
func (t *Transport) Answer(index uint64, answer func()) { t.answers.add(index, answer) }

// Committed records that raft, as the leader, has committed the entries up to index. A program that knows this
// while it stores a Ready can call Committed, so that followers need not wait for the next Ready in Answer.
func (t *Transport) Committed(index uint64) {
	t.driver.request(func(e *engine.Engine, now endpoint.Instant) { e.Committed(now, index) })
}

func (h *heldAnswers) add(index uint64, answer func()) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !h.unannounced.Contains(index) {
		answer()
		return
	}

	if len(h.held) == maxHeldAnswers {
		h.held = slices.Delete(h.held, 0, 1)
	}
	h.held = append(h.held, heldAnswer{index: index, answer: answer})
}

// update gives the answers that no longer have to wait. It ignores the zero range, which means no change.
func (h *heldAnswers) update(u engine.Unannounced) {
	if u == (engine.Unannounced{}) {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.unannounced = u

	n := 0
	for n < len(h.held) && !u.Contains(h.held[n].index) {
		h.held[n].answer()
		n++
	}
	h.held = slices.Delete(h.held, 0, n)
}
