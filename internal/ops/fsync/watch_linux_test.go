//go:build e2e

package fsync

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// childVar makes the test binary run as a child process.
	childVar = "RAFTDV_FSYNC_CHILD"
	// hang is how long a call must last for the tests to treat it as stalled.
	hang = 4 * minReported
)

func TestMain(m *testing.M) {
	if os.Getenv(childVar) == "" {
		os.Exit(m.Run())
	}
	// A child makes the system calls that it reads from standard input, each on its own thread.
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var name string
		var fd int
		fmt.Sscan(in.Text(), &name, &fd)
		data := make([]byte, 1<<20) // larger than a pipe or socket buffer
		go map[string]func(){
			"write":     func() { unix.Write(fd, data) },
			"pwrite64":  func() { unix.Pwrite(fd, data, 0) },
			"fsync":     func() { unix.Fsync(fd) },
			"fdatasync": func() { unix.Fdatasync(fd) },
		}[name]()
	}
}

type child struct {
	*exec.Cmd
	orders io.Writer
}

// start starts a child process that has files as its descriptors 2, 3 and so on.
func start(t *testing.T, cloneflags uintptr, files ...*os.File) child {
	c := child{Cmd: exec.Command("/proc/self/exe")}
	c.Env = append(os.Environ(), childVar+"=1")
	c.Stderr, c.ExtraFiles = files[0], files[1:]
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: cloneflags}
	c.orders = must(c.StdinPipe())(t)
	check(t, c.Start())
	t.Cleanup(func() { c.Process.Kill(); c.Wait() })
	return c
}

func (c child) call(name string, fd int) { fmt.Fprintln(c.orders, name, fd) }

func (c child) watch(t *testing.T) *Watcher {
	w := must(Watch(c.Process.Pid))(t)
	t.Cleanup(func() { check(t, w.Close()) })
	return w
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return v
	}
}

// recordedCalls counts the system calls in the eBPF map that have been running for at least the
// given duration.
func recordedCalls(t *testing.T, w *Watcher, ago time.Duration) (n int) {
	var now unix.Timespec
	check(t, unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	var thread uint32
	var began int64
	for all := w.began.Iterate(); all.Next(&thread, &began); {
		if ago == 0 || time.Duration(now.Nano()-began) >= ago {
			n++
		}
	}
	return n
}

func wantNone(t *testing.T, w *Watcher, of string) {
	t.Helper()
	if got := must(w.Oldest())(t); got != 0 {
		t.Errorf("%s is reported as a stall of %v, want 0", of, got)
	}
}

// tracing returns the requirements for eBPF tracing. It does not use Probe, because a bug in this
// package must not skip its tests.
func tracing() []testenv.Requirement {
	return []testenv.Requirement{testenv.Root(), testenv.Kernel(5, 11), {Name: "eBPF on tracepoints", Probe: func() error {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1})
		if err != nil {
			return err
		}
		defer m.Close()
		const at = "/sys/kernel/tracing"
		const look = "mount -t tracefs tracefs $0; ls -d $0/events/raw_syscalls"
		if out, err := exec.Command("unshare", "--mount", "--pid", "--fork", "sh", "-c", look, at).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}}}
}

// A disk is the mount point of a dedicated file system.
type disk string

func run(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

// newDisk mounts a new file system that is backed by an image file in dir.
func newDisk(t *testing.T, dir, size string) disk {
	at, image := t.TempDir(), filepath.Join(dir, "image")
	run(t, "mkfs.ext4", "-q", image, size)
	run(t, "mount", "-o", "loop", image, at)
	// The shell thaws and unmounts the file system when its input closes, even if the test is killed.
	cleanup := exec.Command("sh", "-c", `cat >/dev/null; fsfreeze --unfreeze "$0" 2>/dev/null; umount --lazy "$0"`, at)
	cleanup.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // not interrupted by Ctrl-C
	input := must(cleanup.StdinPipe())(t)
	check(t, cleanup.Start())
	t.Cleanup(func() {
		input.Close()
		check(t, cleanup.Wait())
	})
	return disk(at)
}

func (d disk) create(t *testing.T, name string, flags int) *os.File {
	f := must(os.OpenFile(filepath.Join(string(d), name), os.O_CREATE|os.O_WRONLY|flags, 0o600))(t)
	t.Cleanup(func() { f.Close() })
	return f
}

func (d disk) freeze(t *testing.T) (thaw func()) {
	run(t, "fsfreeze", "--freeze", string(d))
	thaw = func() { exec.Command("fsfreeze", "--unfreeze", string(d)).Run() }
	t.Cleanup(thaw)
	return thaw
}

// Writes block on a frozen file system. Syncs block on a file system whose backing image is on a
// frozen one.
func TestWatcherReportsStalledWritesAndSyncs(t *testing.T) {
	testenv.Require(t, append(tracing(), testenv.Disks()...)...)
	for name, cloneflags := range map[string]uintptr{"same namespace": 0, "in a container": unix.CLONE_NEWPID} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lower := newDisk(t, t.TempDir(), "64M")
			upper := newDisk(t, string(lower), "16M")
			dirty := upper.create(t, "wal", 0)
			c := start(t, cloneflags, os.Stderr, lower.create(t, "wal", 0), dirty)
			w := c.watch(t)
			for call, fd := range map[string]int{"write": 3, "pwrite64": 3, "fsync": 4, "fdatasync": 4} {
				must(dirty.WriteString(call))(t)
				thaw := lower.freeze(t)
				wantNone(t, w, "an idle frozen disk")
				before := time.Now()
				c.call(call, fd)
				poll.Until(t, call+" hangs", func() bool { return must(w.Oldest())(t) >= hang })
				// A more recent call must not hide the older one.
				c.call("pwrite64", 3)
				poll.Until(t, "two calls hang", func() bool { return recordedCalls(t, w, minReported) == 2 })
				if got, most := must(w.Oldest())(t), time.Since(before); got < hang+minReported || got > most {
					t.Errorf("%s has lasted %v, want %v to %v", call, got, hang+minReported, most)
				}
				thaw()
				poll.Until(t, call+" is removed from the map", func() bool { return recordedCalls(t, w, 0) == 0 })
				wantNone(t, w, "a thawed disk")
			}
		})
	}
}

func TestBlockingThatIsNotOnDiskIsNotReportedAsStall(t *testing.T) {
	testenv.Require(t, append(tracing(), testenv.Disks()...)...)
	t.Parallel()
	d := newDisk(t, t.TempDir(), "16M")
	var pipe [2]int
	check(t, unix.Pipe2(pipe[:], unix.O_CLOEXEC))
	sockets := must(unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))(t)
	files := []*os.File{d.create(t, "stderr", 0), d.create(t, "log", os.O_APPEND), d.create(t, "wal", 0)}
	for _, fd := range []int{pipe[1], sockets[1], pipe[0], sockets[0]} {
		f := os.NewFile(uintptr(fd), "")
		defer f.Close()
		files = append(files, f)
	}
	const stderr, log, wal, fullPipe, fullSocket = 2, 3, 4, 5, 6
	// Both children have PID 1, each in its own namespace.
	c, other := start(t, unix.CLONE_NEWPID, files...), start(t, unix.CLONE_NEWPID, files...)
	w, otherW := c.watch(t), other.watch(t)
	thaw := d.freeze(t)

	other.call("write", wal)
	poll.Until(t, "the other process hangs", func() bool { return must(otherW.Oldest())(t) >= hang })
	if n := recordedCalls(t, w, 0); n != 0 {
		t.Errorf("%d calls of another process were recorded, want 0", n)
	}
	for _, fd := range []int{stderr, log, fullPipe, fullSocket} {
		c.call("write", fd)
	}
	poll.Until(t, "four writes hang", func() bool { return recordedCalls(t, w, hang) == 4 })
	wantNone(t, w, "a log, a pipe or a socket")

	thaw()
	check(t, c.Process.Signal(unix.SIGSTOP))
	poll.Until(t, "interrupted calls are removed from the map", func() bool { return recordedCalls(t, w, 0) == 0 })
	check(t, w.began.Put(uint32(1), int64(0)))
	wantNone(t, w, "a call whose return was missed")
	check(t, w.began.Delete(uint32(1)))

	other.call("write", fullPipe)
	poll.Until(t, "only the pipe hangs", func() bool {
		return recordedCalls(t, otherW, hang) == 1 && must(otherW.Oldest())(t) == 0
	})
	check(t, other.Process.Kill())
	other.Wait()
	poll.Until(t, "the calls of a killed process are removed from the map", func() bool {
		return recordedCalls(t, otherW, 0) == 0
	})
	check(t, otherW.began.Put(uint32(1), int64(0)))
	wantNone(t, otherW, "a process that has exited")
}

func TestErrorsIncludeRemedy(t *testing.T) {
	testenv.Require(t, tracing()...)
	t.Parallel()
	check(t, Probe())
	if _, err := Watch(-1); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "hostPID") {
		t.Errorf("Watch(-1) = %v, want ErrUnavailable with a hint about hostPID", err)
	}
	// Capabilities are per thread, and this thread exits with the test because it stays locked.
	runtime.LockOSThread()
	c := start(t, 0, os.Stderr)
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	check(t, unix.Capget(&header, &sets[0]))
	for _, lose := range []struct {
		capabilities []int
		want         string
	}{
		{[]int{unix.CAP_SYS_PTRACE}, "CAP_SYS_PTRACE"},
		{[]int{unix.CAP_SYS_ADMIN, unix.CAP_BPF, unix.CAP_PERFMON}, "CAP_BPF and CAP_PERFMON"},
	} {
		less := sets
		for _, c := range lose.capabilities {
			less[c/32].Effective &^= 1 << (c % 32)
		}
		check(t, unix.Capset(&header, &less[0]))
		if _, err := Watch(c.Process.Pid); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), lose.want) {
			t.Errorf("without %s: %v", lose.want, err)
		}
	}
	check(t, unix.Capset(&header, &sets[0]))
}
