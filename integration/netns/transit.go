package netns

import (
	"container/heap"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// timerStep is how late a timer may be: the runtime waits for whole milliseconds.
const timerStep = time.Millisecond

// maxInFlight bounds the packets that have been sent and have not arrived; more are lost, as
// in a full queue of a router.
const maxInFlight = 1 << 15

// transit holds packets until they arrive. It may be used by several goroutines.
type transit struct {
	deliver func(to int, p packet)
	nap     func(time.Duration) // for less than timerStep

	mu   sync.Mutex
	all  arrivals
	sent uint64        // so far
	wake chan struct{} // another packet is the next one
}

type arrival struct {
	at     time.Time
	number uint64 // keeps the order of those that arrive at the same time
	to     int
	packet packet
}

func newTransit(deliver func(int, packet)) *transit {
	return &transit{deliver: deliver, nap: nap, wake: make(chan struct{}, 1)}
}

// send takes a packet that arrives at a time.
func (t *transit) send(to int, p packet, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.all) == maxInFlight {
		return
	}
	t.sent++
	heap.Push(&t.all, arrival{at, t.sent, to, p})
	if t.all[0].number == t.sent {
		select {
		case t.wake <- struct{}{}:
		default:
		}
	}
}

// run delivers until done is closed.
func (t *transit) run(done <-chan struct{}) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-done:
			return
		case <-t.wake:
		case <-timer.C:
		}
		if next, ok := t.arrive(); ok {
			left := time.Until(next)
			if left <= timerStep {
				t.nap(left)
			}
			timer.Reset(left - timerStep)
		}
	}
}

// nap sleeps as exactly as the kernel can.
func nap(d time.Duration) {
	left := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&left, nil) // a signal may end it: the caller looks at the time
}

// arrive delivers what is due, and says when the next one is if there is one.
func (t *transit) arrive() (next time.Time, ok bool) {
	for {
		t.mu.Lock()
		if len(t.all) == 0 || t.all[0].at.After(time.Now()) {
			defer t.mu.Unlock()
			if len(t.all) == 0 {
				return next, false
			}
			return t.all[0].at, true
		}
		a := heap.Pop(&t.all).(arrival)
		t.mu.Unlock()
		t.deliver(a.to, a.packet)
	}
}

// arrivals is a heap with the next one first.
type arrivals []arrival

func (a arrivals) Len() int { return len(a) }
func (a arrivals) Less(i, j int) bool {
	if a[i].at.Equal(a[j].at) {
		return a[i].number < a[j].number
	}
	return a[i].at.Before(a[j].at)
}
func (a arrivals) Swap(i, j int) { a[i], a[j] = a[j], a[i] }
func (a *arrivals) Push(x any)   { *a = append(*a, x.(arrival)) }
func (a *arrivals) Pop() any {
	old := *a
	last := old[len(old)-1]
	old[len(old)-1] = arrival{} // its packet may go
	*a = old[:len(old)-1]
	return last
}
