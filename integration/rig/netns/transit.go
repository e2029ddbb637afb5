package netns

import (
	"container/heap"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// timerStep is how late a Go timer may fire, because the runtime sleeps in whole milliseconds.
const timerStep = time.Millisecond

// maxInFlight bounds the packets in transit. Further packets are dropped, as by a router with a
// full queue.
const maxInFlight = 1 << 15

// transit holds packets until their arrival time. It is safe for concurrent use.
type transit struct {
	deliver func(to int, p packet)
	nap     func(time.Duration) // sleeps precisely for up to timerStep

	mu   sync.Mutex
	all  arrivals
	sent uint64        // number of packets queued so far
	wake chan struct{} // signaled when the earliest arrival changes
}

type arrival struct {
	at     time.Time
	number uint64 // sequence number, which orders packets with equal arrival times
	to     int
	packet packet
}

func newTransit(deliver func(int, packet)) *transit {
	return &transit{deliver: deliver, nap: nap, wake: make(chan struct{}, 1)}
}

// send schedules p for delivery at the given time.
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

// run delivers packets until done is closed.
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

// nap sleeps with the kernel's precision, bypassing the Go runtime's timers.
func nap(d time.Duration) {
	left := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&left, nil) // a signal may interrupt the sleep, but the caller rechecks the time
}

// arrive delivers all packets that are due, and returns the arrival time of the next packet, if
// any.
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

// arrivals is a min-heap ordered by arrival time.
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
	old[len(old)-1] = arrival{} // let the packet be garbage collected
	*a = old[:len(old)-1]
	return last
}
