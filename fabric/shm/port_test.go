//go:build linux

package shm

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	self   = fabric.MemberID(0x20)
	dialer = fabric.MemberID(0x10) // lower than self, so this member dials
)

var testKey = []byte("a key of some length")

// listener is a handler that records the link state and the frame bodies.
type listener struct {
	mu      sync.Mutex
	changed sync.Cond
	link    fabric.LinkState
	bodies  [][]byte
}

func newListener() *listener {
	l := new(listener)
	l.changed.L = &l.mu
	return l
}

func (l *listener) note(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	l.changed.Broadcast()
}

func (l *listener) Deliver(_ fabric.MemberID, frames []fabric.Frame) {
	for i := range frames {
		l.note(func() { l.bodies = append(l.bodies, bytes.Clone(frames[i].Body)) })
	}
}
func (l *listener) Gap(fabric.MemberID, fabric.Gap)            {}
func (l *listener) Row(fabric.MemberID, fabric.Row)            {}
func (l *listener) Resolve([]fabric.Resolution)                {}
func (l *listener) Link(_ fabric.MemberID, s fabric.LinkState) { l.note(func() { l.link = s }) }

// await waits until cond returns true. It calls cond with mu held, and relies on the test timeout.
func (l *listener) await(cond func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !cond() {
		l.changed.Wait()
	}
}

func config(dir string, id fabric.MemberID) Config {
	return Config{Dir: dir, Options: Options{Self: id, Incarnation: 1, MaxFrame: 64 << 10, TicketTimeout: time.Hour}}
}

func mustPort(tb testing.TB, cfg Config, h fabric.Handler) *Port {
	tb.Helper()
	p, err := New(cfg, h)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { p.Close() })
	return p
}

func TestInvalidConfigIsRejected(t *testing.T) {
	for want, c := range map[string]Config{
		"Dir is empty": {Options: Options{Self: 1}}, "Self is 0": {Dir: "/x"},
		"too long": config("/"+strings.Repeat("x", maxPath), 1),
	} {
		if _, err := New(c, newListener()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New() = %v, want an error containing %q", err, want)
		}
	}
	p := mustPort(t, config(testDir(t), self), newListener())
	if err := p.Connect(dialer, Session{Address: strings.Repeat("x", maxPath+1), Key: testKey}); err == nil {
		t.Error("Connect accepted a socket path that is too long")
	}
}

func TestHostIDIsStable(t *testing.T) {
	if id := HostID(); id == "" || id != HostID() {
		t.Errorf("HostID() = %q, want a stable, non-empty ID", id)
	}
}

// Sleep must block only if Wake has not been called since the caller read Wakeups. Each lost wakeup
// would cost up to maxSleep.
func TestSleepingReceiverMissesNoWakeups(t *testing.T) {
	b, err := newBell()
	if err != nil {
		t.Fatal(err)
	}
	defer b.release()
	var other ringer
	other.attach(b.mem, b.event)

	// A sleeper that misses a wakeup sleeps until this deadline, instead of for at most maxSleep.
	b.deadline = time.Now().Add(time.Hour)
	if err := b.file.SetReadDeadline(b.deadline); err != nil {
		t.Fatal(err)
	}

	turn := make(chan struct{})
	var waker sync.WaitGroup
	defer waker.Wait()
	defer close(turn)
	waker.Go(func() {
		for range turn {
			other.Wake()
		}
	})

	const rounds = 20000
	for round := range rounds {
		rescue := time.AfterFunc(poll.Timeout, b.event.set)
		seen := b.Wakeups()
		turn <- struct{}{}
		for b.Wakeups() == seen {
			b.Sleep(seen)
		}
		if !rescue.Stop() {
			t.Fatalf("the sleeper missed the wakeup of round %d", round)
		}
	}
}

// A reader goroutine that was replaced may sleep at the same time as its replacement. One call of
// Wake must wake both, although the eventfd wakes only one.
func TestOneWakeupWakesAllSleepingGoroutines(t *testing.T) {
	b, err := newBell()
	if err != nil {
		t.Fatal(err)
	}
	b.deadline = time.Now().Add(time.Hour) // keep the deadline from waking the sleepers
	if err := b.file.SetReadDeadline(b.deadline); err != nil {
		t.Fatal(err)
	}
	seen, woken := b.Wakeups(), make(chan struct{})
	for range 2 {
		go func() {
			for b.Wakeups() == seen {
				b.Sleep(seen)
			}
			woken <- struct{}{}
		}()
	}
	poll.Until(t, "both goroutines sleep", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.sleepers == 2
	})
	b.Wake()
	for n := range 2 {
		select {
		case <-woken:
		case <-time.After(poll.Timeout):
			t.Fatalf("%d of 2 sleepers were woken", n)
		}
	}
	b.release()
}

// Frames are still delivered while a faulty peer keeps overwriting the shared wakeup counters.
func TestCorruptedWakeupCountersDoNotStopDelivery(t *testing.T) {
	dir := testDir(t)
	a := mustPort(t, config(dir, dialer), newListener())
	at := newListener()
	b := newTestPort(t, config(dir, self), at)
	defer b.Close()
	for id, p := range map[fabric.MemberID]*onesided.Port{self: a.port, dialer: b.Port} {
		if err := p.Connect(id, onesided.Session{PeerIncarnation: 1, Address: socketPath(dir, id), Key: testKey}); err != nil {
			t.Fatal(err)
		}
	}
	at.await(func() bool { return at.link.Up })
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for n := uint32(0); ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
			b.m.bell.rings.Store(n % 3)
			b.m.bell.asleep.Store(n % 2)
		}
	}()
	for n := range 10 {
		poll.NoError(t, "the sender sees the link as up", func() error {
			return a.Send([]fabric.Outgoing{{To: []fabric.MemberID{self}, Lane: fabric.LaneAppend}})
		})
		at.await(func() bool { return len(at.bodies) == n+1 })
	}
	close(stop)
	<-done
}

func TestOpenMemoryRejectsInvalidMemfd(t *testing.T) {
	const page, size = 4096, 2 * 4096
	memfd := func(seal, size int) int {
		fd, err := unix.MemfdCreate("test", unix.MFD_ALLOW_SEALING|unix.MFD_CLOEXEC)
		if err == nil {
			err = unix.Ftruncate(fd, int64(size))
		}
		if err == nil && seal != 0 {
			_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, seal)
		}
		if err != nil {
			t.Fatal(err)
		}
		return fd
	}
	var pipe [2]int
	if err := unix.Pipe(pipe[:]); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pipe[1])
	for name, fd := range map[string]int{
		"no seals": memfd(0, size), "may shrink": memfd(unix.F_SEAL_GROW|unix.F_SEAL_SEAL, size), "short": memfd(seals, page),
		"long": memfd(seals, size+page), "write sealed": memfd(seals|unix.F_SEAL_WRITE, size), "pipe": pipe[0],
	} {
		if m, err := openMemory(fd, size); !errors.Is(err, errBadMemory) {
			t.Errorf("%s: %v, %v", name, m, err)
		}
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err == nil {
			t.Errorf("%s: openMemory did not close the descriptor", name)
		}
	}
	if m, err := openMemory(memfd(seals, size), size); err != nil {
		t.Error(err)
	} else {
		m.release()
	}
}

// openFiles counts the process's open sockets, memfds and lock files.
func openFiles(t *testing.T) (n int) {
	t.Helper()
	list, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range list {
		to, err := os.Readlink("/proc/self/fd/" + f.Name())
		if err == nil && (strings.HasPrefix(to, "socket:") || strings.Contains(to, "memfd:") || strings.HasSuffix(to, ".lock")) {
			n++
		}
	}
	return n
}
