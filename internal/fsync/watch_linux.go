package fsync

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

const (
	// maxCalls is how many calls are timed at once. One that begins beyond it is not seen.
	maxCalls = 256
	// minReported is the least that Oldest reports. It keeps the calls of a healthy disk from costing a look into /proc.
	minReported = 5 * time.Millisecond
)

// A call is a system call whose first argument is a file descriptor.
type call struct {
	name   string
	number int
}

var calls = []call{{"fsync", unix.SYS_FSYNC}, {"fdatasync", unix.SYS_FDATASYNC}, {"write", unix.SYS_WRITE}, {"pwrite64", unix.SYS_PWRITE64}}

// A Watcher times the syncs of one process. It is for one goroutine at a time.
type Watcher struct {
	process *process
	// began maps a thread to when it entered its call, in nanoseconds of CLOCK_MONOTONIC.
	began *ebpf.Map
	// threads and times are what Oldest reads began into.
	threads [maxCalls]uint32
	times   [maxCalls]int64
	closers []io.Closer
}

// Watch begins to watch the syncs of the process pid, as this process's pid
// namespace numbers it. The process may live in a namespace below: a container.
// A sync that is already under way is not seen. Errors wrap [ErrUnavailable].
func Watch(pid int) (*Watcher, error) { return watch(pid, calls) }

// Probe returns nil if [Watch] can work here, and else the error that it would
// return. It tries on this process, so it cannot tell whether another one may be looked at.
func Probe() error {
	w, err := watch(os.Getpid(), calls[:1])
	if err != nil {
		return err
	}
	return w.Close()
}

func watch(pid int, calls []call) (*Watcher, error) {
	w := &Watcher{}
	if err := w.open(pid, calls); err != nil {
		w.Close()
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return w, nil
}

func (w *Watcher) open(pid int, calls []call) (err error) {
	if w.began, err = ebpf.NewMap(&ebpf.MapSpec{Name: "raftdv_began", Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: maxCalls}); err != nil {
		return bpfError("make an eBPF map", err)
	}
	w.closers = append(w.closers, w.began)
	if w.process, err = openProcess(pid); err != nil {
		return err
	}
	w.closers = append(w.closers, w.process.dir)
	tracefs, err := openTracefs()
	if err != nil {
		return err
	}
	defer tracefs.Close()
	// Returns come first: no call is noted whose end would be missed.
	for _, spec := range []*ebpf.ProgramSpec{onExit(w.process, w.began), onEnter(w.process, w.began)} {
		program, err := ebpf.NewProgram(spec)
		if err != nil {
			return bpfError("load an eBPF program", err)
		}
		w.closers = append(w.closers, program)
		for _, c := range calls {
			event, err := attach(tracefs, spec.AttachTo+c.name, program)
			if err != nil {
				return err
			}
			w.closers = append(w.closers, event)
		}
	}
	return nil
}

// Oldest returns how long the oldest sync that is under way has lasted. It
// returns 0 if there is none, if it is younger than 5 ms, or if the process has
// ended. It takes one system call while the disk is well, and never waits for the disk.
func (w *Watcher) Oldest() (time.Duration, error) {
	// The clock is read first: if this process is held up, a sync seems younger, not older.
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return 0, fmt.Errorf("read the clock: %w", err)
	}
	n, err := w.began.BatchLookup(new(ebpf.MapBatchCursor), w.threads[:], w.times[:], nil)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) { // which marks the end
		return 0, fmt.Errorf("read the syncs that are under way: %w", err)
	}
	var oldest time.Duration
	for i, thread := range w.threads[:n] {
		age := time.Duration(now.Nano() - w.times[i])
		if age < max(minReported, oldest) {
			continue
		}
		if waits, err := w.process.waitsForDisk(thread); err != nil && !gone(err) {
			return 0, fmt.Errorf("look at a sync that lasts: %w", err)
		} else if waits {
			oldest = age
		}
	}
	return oldest, nil
}

// Close takes the programs out of the kernel, which needs some tenths of a
// second for it. The end of this process does the same.
func (w *Watcher) Close() (err error) {
	for _, c := range slices.Backward(w.closers) {
		err = errors.Join(err, c.Close())
	}
	w.closers = nil
	return err
}
