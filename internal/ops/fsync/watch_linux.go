package fsync

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

const (
	// maxCalls bounds the calls that are timed concurrently. Further calls are ignored.
	maxCalls = 256
	// minReported is the shortest duration that Oldest reports. It avoids reading /proc for the
	// calls of a healthy disk.
	minReported = 5 * time.Millisecond
)

// calls lists the numbers of the watched system calls. The first argument of each is a file descriptor.
var calls = []int{unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_WRITE, unix.SYS_PWRITE64}

// A Watcher times the syncs of one process. It is not safe for concurrent use.
type Watcher struct {
	process *process
	// began maps a thread to when it entered its call, in nanoseconds of CLOCK_MONOTONIC.
	began *ebpf.Map
	// threads and times are the buffers that Oldest uses to read the keys and values of the eBPF
	// map.
	threads [maxCalls]uint32
	times   [maxCalls]int64
	closers []io.Closer
}

// Watch starts watching the syncs of the process pid, which is a PID in the caller's namespace. The
// process may run in a child namespace, such as a container. A sync that is already in progress is
// not detected. Errors wrap [ErrUnavailable].
func Watch(pid int) (*Watcher, error) {
	w := &Watcher{}
	if err := w.open(pid); err != nil {
		w.Close()
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return w, nil
}

// Probe returns nil if [Watch] can work on this machine, which it tests by watching the calling
// process. It does not check the permission to inspect other processes.
func Probe() error {
	w, err := Watch(os.Getpid())
	if err != nil {
		return err
	}
	return w.Close()
}

func (w *Watcher) open(pid int) (err error) {
	w.began, err = ebpf.NewMap(&ebpf.MapSpec{
		Name:       "raftdv_began",
		Type:       ebpf.Hash,
		KeySize:    4,
		ValueSize:  8,
		MaxEntries: maxCalls,
	})
	if err != nil {
		return bpfError("create an eBPF map", err)
	}
	w.closers = append(w.closers, w.began)

	w.process, err = openProcess(pid)
	if err != nil {
		return err
	}
	w.closers = append(w.closers, w.process.dir)

	// Attach the exit program first, so that no call is recorded whose return would be missed.
	for _, spec := range []*ebpf.ProgramSpec{onExit(w.process, w.began), onEnter(w.process, w.began)} {
		program, err := ebpf.NewProgram(spec)
		if err != nil {
			return bpfError("load an eBPF program", err)
		}
		w.closers = append(w.closers, program)

		attached, err := link.AttachRawTracepoint(link.RawTracepointOptions{Name: spec.AttachTo, Program: program})
		if err != nil {
			return bpfError("attach to the tracepoint "+spec.AttachTo, err)
		}
		w.closers = append(w.closers, attached)
	}
	return nil
}

// Oldest returns the duration of the oldest sync in progress. It returns 0 if no sync has lasted 5
// ms or if the process has exited. It makes one system call while the disk is healthy, and never
// blocks on the disk.
func (w *Watcher) Oldest() (time.Duration, error) {
	// Read the clock first, so that a delay of this process makes a sync appear shorter, not
	// longer.
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return 0, fmt.Errorf("read the clock: %w", err)
	}

	n, err := w.began.BatchLookup(new(ebpf.MapBatchCursor), w.threads[:], w.times[:], nil)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) { // ErrKeyNotExist marks the end of the map
		return 0, fmt.Errorf("read the syncs in progress: %w", err)
	}

	var oldest time.Duration
	for i, thread := range w.threads[:n] {
		age := time.Duration(now.Nano() - w.times[i])
		if age < max(minReported, oldest) {
			continue
		}

		// The record alone does not prove a stall: the thread may be stopped or waiting for a CPU, or
		// its return may have been missed.
		waits, err := w.process.waitsForDisk(thread)
		if err != nil && !gone(err) {
			return 0, fmt.Errorf("inspect a long-running sync: %w", err)
		}
		if waits {
			oldest = age
		}
	}
	return oldest, nil
}

// Close detaches the eBPF programs. They are also detached when the calling process exits.
func (w *Watcher) Close() (err error) {
	for _, c := range slices.Backward(w.closers) {
		err = errors.Join(err, c.Close())
	}
	w.closers = nil
	return err
}
