package passwords

import (
	"cmp"
	"container/list"
	"context"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"
)

// extraProcessorTime is how long an additional processor is kept. Each change briefly stops all goroutines,
// and the runtime does not follow a new CPU limit until the processor is removed.
const extraProcessorTime = 3 * time.Second

// A waiter is likely to meet its deadline if serviceMargin times limiter.serviceTime is left.
const serviceMargin = 2

// process is shared by all servers of the process, as Go's processors are.
var process = limiter{goroutinesWait: goroutinesWait}

// AllowExtraProcessor lets the package raise GOMAXPROCS by one while hashes wait for a slot. Only a
// program that never sets GOMAXPROCS itself may call it.
func AllowExtraProcessor() {
	process.mu.Lock()
	defer process.mu.Unlock()
	process.mayExtend = true
}

// A limiter has one slot for each of Go's processors. It refuses nobody, so its queue is bounded only by
// the number of calls that the server admits.
type limiter struct {
	goroutinesWait func() bool

	mu       sync.Mutex
	running  int
	waiting  list.List // of *waiter, oldest first
	watching bool      // a goroutine runs watch
	// serviceTime is how long the last call took from getting its slot to its end.
	serviceTime time.Duration
	// overloaded is set when a call has missed its deadline in spite of a slot, until the queue is empty.
	overloaded bool

	mayExtend bool
	// extendedFrom is the regular number of processors while there is an additional one, and otherwise 0.
	extendedFrom int
}

type waiter struct {
	deadline time.Time     // zero if the call has none
	urgentAt time.Time     // zero unless the call is a login with a deadline
	admitted chan struct{} // closed under limiter.mu when the waiter gets a slot
}

// acquire waits for a slot, and returns the function that frees it.
func (l *limiter) acquire(ctx context.Context, isLogin bool) (release func(), err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	w := &waiter{admitted: make(chan struct{})}
	if deadline, ok := ctx.Deadline(); ok {
		now := time.Now()
		w.deadline = deadline
		if isLogin {
			w.urgentAt = now.Add(deadline.Sub(now) / urgentShare)
		}
	}

	l.mu.Lock()
	place := l.waiting.PushBack(w)
	l.admit()
	l.mu.Unlock()

	select {
	case <-w.admitted:
		return l.release, nil
	case <-ctx.Done():
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-w.admitted:
		l.running--
		l.admit()
	default:
		l.waiting.Remove(place)
	}
	return nil, ctx.Err()
}

func (l *limiter) release() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.running--
	l.admit()
}

// admit gives the free slots to waiters. The caller must hold mu.
func (l *limiter) admit() {
	slots := l.slots()
	for l.running < slots && l.waiting.Len() > 0 {
		l.start(l.next())
	}
	if l.waiting.Len() == 0 {
		l.overloaded = false
		return
	}

	if l.mayExtend && l.extendedFrom == 0 {
		l.extendedFrom = slots
		go l.extend(slots)
	}
	if !l.watching {
		l.watching = true
		go l.watch()
	}
}

func (l *limiter) slots() int {
	return cmp.Or(l.extendedFrom, runtime.GOMAXPROCS(0))
}

func (l *limiter) start(place *list.Element) {
	w := l.waiting.Remove(place).(*waiter)
	l.running++
	close(w.admitted)
}

// next returns the oldest waiter. Under overload, it prefers those that are likely to meet their deadline.
//
// In order of arrival, each hash ends no later than if all shared the processors, as they do in stock etcd.
// But if logins arrive faster than they are served, the oldest is always about to expire, and none would succeed.
func (l *limiter) next() *list.Element {
	if !l.overloaded {
		return l.waiting.Front()
	}

	end := time.Now().Add(serviceMargin * l.serviceTime)
	for place := l.waiting.Front(); place != nil; place = place.Next() {
		w := place.Value.(*waiter)
		if w.deadline.IsZero() || w.deadline.After(end) {
			return place
		}
	}
	return l.waiting.Front()
}

// served records the end of a call that got its slot at the given time.
func (l *limiter) served(admitted time.Time, tooLate bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.serviceTime = time.Since(admitted)
	if tooLate {
		l.overloaded = true
	}
}

// extend adds a processor for extraProcessorTime. It does not hold mu meanwhile, because changing
// GOMAXPROCS waits for the garbage collector.
func (l *limiter) extend(regular int) {
	runtime.GOMAXPROCS(regular + 1)
	time.Sleep(extraProcessorTime)

	if fixed, _ := strconv.Atoi(os.Getenv("GOMAXPROCS")); fixed > 0 {
		runtime.GOMAXPROCS(regular)
	} else {
		runtime.SetDefaultGOMAXPROCS()
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.extendedFrom = 0
	l.admit()
}
