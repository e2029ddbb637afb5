package fault

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A SyncGate emulates a slow or stalled disk by delaying the fsync and fdatasync calls of the
// processes that were started after Intercept. It relies on seccomp_unotify(2), which needs Linux
// 5.8. The zero value delays nothing. A SyncGate is safe for concurrent use.
type SyncGate struct {
	// Latency, if not nil, returns the duration of a sync on the healthy disk. It is called for every
	// sync, and must be set before the gate is used.
	Latency func() time.Duration

	mu              sync.Mutex
	stalled         bool
	databaseStalled bool
	defragStalled   bool
	held            []func()      // Each function releases one blocked sync.
	delay           time.Duration // added to every sync of the WAL
	delayed         int           // number of syncs since delay was set
}

// SlowDown delays every sync of the write-ahead log until Resume is called. Other syncs stay fast,
// because tests take frequent snapshots, and slow snapshots would make stock etcd unavailable too
// and leave no baseline.
func (g *SyncGate) SlowDown(delay time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.delay = delay
	g.delayed = 0
}

// Stall makes every sync block until Resume is called.
func (g *SyncGate) Stall() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stalled = true
}

// StallDatabase makes every sync of etcd's database block until Resume is called. The member then
// stops applying entries, as during a defragmentation, while its write-ahead log keeps working.
func (g *SyncGate) StallDatabase() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.databaseStalled = true
}

// StallDefragmentation makes every sync of the file that a defragmentation writes block until Resume
// is called.
func (g *SyncGate) StallDefragmentation() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.defragStalled = true
}

// Delayed returns nil if a sync has been blocked or delayed since the last call of Stall,
// StallDatabase, StallDefragmentation or SlowDown, and an error otherwise.
func (g *SyncGate) Delayed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.held)+g.delayed == 0 {
		return errors.New("no fsync call of the member has been delayed: check that writes reach it")
	}
	return nil
}

// Resume releases the blocked syncs and ends all delays.
func (g *SyncGate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, release := range g.held {
		release()
	}

	g.held = nil
	g.stalled = false
	g.databaseStalled = false
	g.defragStalled = false
	g.delay = 0
	g.delayed = 0
}

// Intercept installs a seccomp filter on the calling thread, which must then start the member. All
// syncs of the member pass through the gate.
//
// The filter also makes fallocate fail, as it does on some file systems. Otherwise the member could
// write into preallocated space for hours before it noticed a full disk.
func (g *SyncGate) Intercept() error {
	return g.intercept(unix.SECCOMP_RET_ERRNO|uint32(unix.EOPNOTSUPP), 0)
}

// InterceptSyncs is like Intercept, but is meant for measurements and needs Linux 5.19. It leaves
// fallocate alone, and does not turn on the kernel's mitigations of speculative execution. As on a
// real disk, only a fatal signal interrupts a sync.
func (g *SyncGate) InterceptSyncs() error {
	return g.intercept(unix.SECCOMP_RET_ALLOW, unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW|unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV)
}

// intercept installs a filter with the given action for fallocate and the given additional flags.
func (g *SyncGate) intercept(fallocate uint32, flags uintptr) error {
	const is, ret = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // load the system call number
		{Code: is, K: unix.SYS_FSYNC, Jt: 3},
		{Code: is, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: is, K: unix.SYS_FALLOCATE, Jt: 2},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: ret, K: fallocate},
	}
	listener, err := installFilter(filter, flags)
	if err != nil {
		return fmt.Errorf("delay fsync calls: %w", err)
	}
	go g.serve(listener)
	return nil
}

// syncsWAL reports whether the intercepted call is on a file of etcd's write-ahead log.
func (n *notification) syncsWAL() bool { return filepath.Ext(n.path()) == ".wal" }

// syncsDatabase reports whether the intercepted call is on etcd's database.
func (n *notification) syncsDatabase() bool { return filepath.Base(n.path()) == "db" }

// syncsDefragmentation reports whether the intercepted call is on the new file of a defragmentation.
func (n *notification) syncsDefragmentation() bool {
	return strings.HasPrefix(filepath.Base(n.path()), "db.tmp.")
}

// A delayedSync is an intercepted call that continues at the given time.
type delayedSync struct {
	due     time.Time
	release func()
}

// serve handles the notifications of one process until that process exits.
func (g *SyncGate) serve(listener listener) {
	defer listener.Close()
	// Go's timers fire up to a millisecond late, so delays are timeouts of ppoll on a thread without
	// timer slack. The thread exits with this goroutine.
	runtime.LockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // The default slack is only 50µs.
	var waiting []delayedSync                          // sorted by due
	polled := []unix.PollFd{{Fd: int32(listener.Fd()), Events: unix.POLLIN}}
	for {
		for len(waiting) > 0 && time.Until(waiting[0].due) <= 0 {
			waiting[0].release()
			waiting = slices.Delete(waiting, 0, 1)
		}
		var timeout *unix.Timespec
		if len(waiting) > 0 {
			left := unix.NsecToTimespec(int64(max(0, time.Until(waiting[0].due))))
			timeout = &left
		}
		if ready, err := unix.Ppoll(polled, timeout, nil); ready == 0 || errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || polled[0].Revents&unix.POLLHUP != 0 {
			return
		}
		n, ok := listener.receive()
		if !ok {
			continue
		}
		release := func() { listener.release(n) }
		if delay, held := g.admit(n, release); !held {
			waiting = append(waiting, delayedSync{time.Now().Add(delay), release})
			slices.SortFunc(waiting, func(a, b delayedSync) int { return a.due.Compare(b.due) })
		}
	}
}

// blocks reports whether an intercepted call is on a file whose syncs are stalled. g.mu must be held.
func (g *SyncGate) blocks(n *notification) bool {
	if g.stalled {
		return true
	}

	// The flags are tested first, because looking up the name of the file costs a system call.
	if g.databaseStalled && n.syncsDatabase() {
		return true
	}
	return g.defragStalled && n.syncsDefragmentation()
}

// admit returns the delay of an intercepted call. If the gate is stalled, admit instead keeps
// release for Resume.
func (g *SyncGate) admit(n *notification, release func()) (delay time.Duration, held bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.blocks(n) {
		g.held = append(g.held, release)
		return 0, true
	}

	if g.Latency != nil {
		delay = g.Latency()
	}
	if g.delay > 0 && n.syncsWAL() {
		g.delayed++
		delay += g.delay
	}
	return delay, false
}
