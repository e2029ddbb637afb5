//go:build verbs

package ibv

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	size    = 1 << 16
	depth   = 128
	timeout = 17 * time.Millisecond
	retries = 3
	// bound limits the wait for a completion. It is generous because the VM may be slow.
	bound = 10 * time.Second
)

// openPort opens the n-th active port that has an IPv4 address.
func openPort(n int) (*Device, error) {
	all, err := Devices()
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		for _, g := range p.GIDs {
			if p.State != Active || g.Type != "RoCE v2" || !g.Address.Is4() {
				continue
			}
			if n == 0 {
				return OpenDevice(p.Device, p.Number, g.Index)
			}
			n--
		}
	}
	return nil, fmt.Errorf("no such port: %+v", all)
}

func openPorts(t testing.TB) (a, b *Device) {
	t.Helper()
	testenv.Require(t, testenv.RDMA(2)...)
	var both [2]*Device
	for i := range both {
		d, err := openPort(i)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := d.Close(); err != nil && !errors.Is(err, os.ErrClosed) {
				t.Error(err)
			}
		})
		both[i] = d
	}
	return both[0], both[1]
}

// end is a queue pair and its memory.
type end struct {
	*QueuePair
	near, far []byte
}

func newEnd(d *Device) (e end, err error) {
	for _, b := range []*[]byte{&e.near, &e.far} {
		if *b, err = unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON); err != nil {
			return e, err
		}
	}
	e.QueuePair, err = d.NewQueuePair(Config{Near: e.near, Far: e.far, Sends: depth, Receives: depth, Inline: 64})
	return e, err
}

func (e end) release() {
	e.Close()
	_, _ = unix.Munmap(e.near), unix.Munmap(e.far)
}

func (e end) connect(peer End) error {
	return e.Connect(peer, Path{Timeout: timeout, Retries: retries})
}

// mustEnd creates a queue pair with its memory, and releases both when the test finishes.
func mustEnd(t testing.TB, d *Device) end {
	t.Helper()
	e, err := newEnd(d)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.release)
	return e
}

// newPair creates two queue pairs and connects them to each other.
func newPair(t testing.TB, a, b *Device) (x, y end) {
	t.Helper()
	x, y = mustEnd(t, a), mustEnd(t, b)
	if err := errors.Join(x.connect(y.Local), y.connect(x.Local)); err != nil {
		t.Fatal(err)
	}
	return x, y
}

// next polls until there is a completion.
func (e end) next(t testing.TB) Completion {
	t.Helper()
	var c [1]Completion
	for begin := time.Now(); time.Since(begin) < bound; runtime.Gosched() {
		if e.Poll(c[:]) == 1 {
			return c[0]
		}
	}
	t.Fatalf("no completion after %v", bound)
	return c[0]
}

func (e end) want(t testing.TB, want Completion) {
	t.Helper()
	if got := e.next(t); got != want {
		t.Fatalf("got completion %+v, want %+v", got, want)
	}
}

func (e end) post(t testing.TB, chain ...Write) {
	t.Helper()
	if err := e.Post(chain); err != nil {
		t.Fatal(err)
	}
}

// Short and long writes arrive intact and in order, in both directions.
func TestBatchedRDMAWritesArriveInOrder(t *testing.T) {
	a, b := openPorts(t)
	x, y := newPair(t, a, b)
	random := rand.NewChaCha8([32]byte{1})
	for range 20 {
		for _, way := range [][2]end{{x, y}, {y, x}} {
			from, to := way[0], way[1]
			_, _ = random.Read(from.far) // never fails
			chain := make([]Write, 0, depth)
			for at := uint32(0); at < size; {
				n := min(uint32(len(chain)*16), size-at) // the first write is empty, and the next few are inlined
				chain = append(chain, Write{Offset: at, Length: n})
				at += n
			}
			last := &chain[len(chain)-1]
			last.ID, last.Immediate, last.Notify, last.Signal = 7, uint32(random.Uint64()), true, true
			from.post(t, chain...)
			to.want(t, Completion{ID: Received, Immediate: last.Immediate})
			if !bytes.Equal(from.far, to.near) {
				t.Fatal("received bytes differ from those sent")
			}
			from.want(t, Completion{ID: 7})
		}
	}
}

// A notification is delayed, not lost, while the peer has no receive request posted.
func TestNotificationsAreDelayedNotLostWhenReceiveQueueIsEmpty(t *testing.T) {
	a, b := openPorts(t)
	x, y := newPair(t, a, b)
	for i := range uint32(depth + 20) {
		x.post(t, Write{Immediate: i, Notify: true, Signal: i == depth-1})
		if i == depth-1 {
			x.want(t, Completion{})
		}
	}
	for i := range uint32(depth + 20) {
		y.want(t, Completion{ID: Received, Immediate: i})
	}
}

// A write with a wrong key or address, or with another queue pair's key, changes no memory.
func TestUnauthorizedWriteIsRejected(t *testing.T) {
	a, b := openPorts(t)
	for name, forge := range map[string]func(y, other End) End{
		"wrong key":                    func(y, _ End) End { y.RKey ^= 0x5500; return y },
		"out of bounds":                func(y, _ End) End { y.Address += size - 4; return y },
		"memory of another queue pair": func(y, other End) End { y.Address, y.RKey = other.Address, other.RKey; return y },
	} {
		t.Run(name, func(t *testing.T) {
			x, y, other := mustEnd(t, a), mustEnd(t, b), mustEnd(t, b)
			if err := errors.Join(x.connect(forge(y.Local, other.Local)), y.connect(x.Local)); err != nil {
				t.Fatal(err)
			}
			copy(x.far, "something")
			x.post(t, Write{ID: 5, Length: 9})
			x.want(t, Completion{ID: 5, Status: Forbidden})
			for _, b := range [][]byte{y.near, y.far, other.near, other.far} {
				if !bytes.Equal(b, make([]byte, size)) {
					t.Error("the rejected write modified memory")
				}
			}
		})
	}
}

// Post rejects a write that extends beyond the source buffer, even if the write is small enough to
// be sent inline.
func TestPostRejectsOutOfBoundsWrite(t *testing.T) {
	a, b := openPorts(t)
	x, _ := newPair(t, a, b)
	if err := x.Post([]Write{{Offset: size - 4, Length: 8}}); !errors.Is(err, unix.EFAULT) {
		t.Error(err)
	}
}

// Close disconnects a peer that writes continuously, and no data lands afterward.
func TestCloseStopsIncomingWrites(t *testing.T) {
	a, b := openPorts(t)
	for round := range byte(20) {
		x, y := newPair(t, a, b)
		cut := make(chan Status)
		go func() {
			c := make([]Completion, 1)
			for n := byte(1); c[0].Status == 0; n++ {
				for i := range x.far {
					x.far[i] = n
				}
				_ = x.Post([]Write{{Length: size, Signal: true}}) // errors are reported through the completion
				for begin := time.Now(); x.Poll(c) == 0 && time.Since(begin) < bound; {
				}
			}
			cut <- c[0].Status
		}()
		for y.near[0] < round {
			runtime.Gosched()
		}
		y.Close()
		arrived := bytes.Clone(y.near)
		if s := <-cut; s != Unanswered {
			t.Error(s)
		}
		if !bytes.Equal(y.near, arrived) {
			t.Error("memory changed after Close")
		}
	}
}

// Wait returns on a notification, at the deadline, and when the device is closed.
func TestWaitReturnsOnCompletionDeadlineAndClose(t *testing.T) {
	a, b := openPorts(t)
	x, y := newPair(t, a, b)
	woken := make(chan error)
	sleep := func() { woken <- b.Wait() }
	for i := range uint32(100) {
		if err := y.Arm(); err != nil {
			t.Fatal(err)
		}
		go sleep()
		x.post(t, Write{Immediate: i, Notify: true, Signal: true})
		if err := <-woken; err != nil {
			t.Fatal(err)
		}
		y.want(t, Completion{ID: Received, Immediate: i})
		x.want(t, Completion{})
	}
	// A failed write also wakes Wait.
	y.Close()
	x.post(t, Write{})
	if err := x.Arm(); err != nil {
		t.Fatal(err)
	}
	if err := a.Wait(); err != nil {
		t.Fatal(err)
	}
	x.want(t, Completion{Status: Unanswered})

	go sleep()
	if err := b.SetDeadline(time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := <-woken; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error(err)
	}
	if err := b.SetDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	go sleep()
	go func() {
		_, err := b.Event()
		woken <- err
	}()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := <-woken; err == nil {
			t.Error("no error after Close")
		}
	}
}

// Close is safe while other goroutines use the queue pair.
func TestConcurrentCloseIsSafe(t *testing.T) {
	a, b := openPorts(t)
	for range 50 {
		x, y := newPair(t, a, b)
		var users sync.WaitGroup
		for _, e := range []end{x, y, x} {
			users.Go(func() {
				c := make([]Completion, 8)
				for under := 0; e.Arm() == nil; {
					if under -= e.Poll(c); under < depth/2 {
						under++
						_ = e.Post([]Write{{Length: 100, Signal: true}})
					}
				}
			})
		}
		runtime.Gosched()
		y.Close()
		x.Close()
		users.Wait()
		x.Close()
		if err := x.Connect(y.Local, Path{}); !errors.Is(err, os.ErrClosed) {
			t.Error(err)
		}
	}
}
