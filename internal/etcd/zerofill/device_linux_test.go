//go:build long

package zerofill

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func run(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

// mount runs the mount command with args and a new directory, which it returns.
func mount(t *testing.T, args ...string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, append(append([]string{"mount"}, args...), dir)...)
	t.Cleanup(func() { run(t, "umount", dir) })
	return dir
}

func mountExt4(t *testing.T, options string) string {
	t.Helper()
	testenv.Require(t, testenv.Disks()...)
	image := filepath.Join(t.TempDir(), "image")
	run(t, "mkfs.ext4", "-q", "-b", "4096", image, "64M")
	return mount(t, "-o", options, image)
}

// filledFile returns a Writer that has filled the whole of a file in dir.
func filledFile(t *testing.T, dir string) (*os.File, *Writer) {
	t.Helper()
	f := preallocated(t, dir, 2*chunkBytes)
	w, err := NewWriter(f, 1<<30, mustNotFail(t))
	check(t, err)
	defer w.Stop()

	poll.Until(t, "the zeros reach the end of the file", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.filled == 2*chunkBytes
	})
	return f, w
}

func TestFilledBlocksAreNoLongerUnwritten(t *testing.T) {
	// SEEK_HOLE treats an unwritten block that is not cached as a hole.
	firstHole := func(f *os.File) int64 {
		off, err := f.Seek(0, unix.SEEK_HOLE)
		check(t, err)
		return off
	}
	if got := firstHole(preallocated(t, mountExt4(t, "loop"), chunkBytes)); got != 0 {
		t.Errorf("without filling the first hole is at %d, want 0", got)
	}
	if f, _ := filledFile(t, mountExt4(t, "loop")); firstHole(f) != 2*chunkBytes {
		t.Errorf("the first hole is at %d, want the end of the file", firstHole(f))
	}
}

func TestAppendsToFilledBlocksDoNotReadTheDisk(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	sectorsRead := func(w io.Writer) int64 {
		var before, after unix.Rusage
		check(t, unix.Getrusage(unix.RUSAGE_THREAD, &before))
		for range 50 {
			write(t, w, 2300)
		}
		check(t, unix.Getrusage(unix.RUSAGE_THREAD, &after))
		return int64(after.Inblock - before.Inblock) //nolint:unconvert // The type depends on the architecture.
	}
	f, w := filledFile(t, mountExt4(t, "loop"))
	if n := sectorsRead(w); n != 0 {
		t.Errorf("appends through the Writer read %d sectors, want 0", n)
	}
	if sectorsRead(f) == 0 {
		t.Error("appends that bypass the Writer read nothing either, so the check proves nothing")
	}
}

func TestFillingIsRefusedWhereItCannotHelp(t *testing.T) {
	testenv.Require(t, testenv.Kernel(6, 1))
	for name, dir := range map[string]string{"data=journal": mountExt4(t, "loop,data=journal"), "tmpfs": mount(t, "-t", "tmpfs", "none")} {
		w, err := NewWriter(preallocated(t, dir, chunkBytes), chunkBytes, mustNotFail(t))
		if err == nil {
			w.Stop()
		}
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s: got error %v, want ErrUnsupported", name, err)
		}
	}
}

func TestSyncSucceedsAfterTheDeviceHasRefusedZeros(t *testing.T) {
	testenv.Require(t, testenv.Disks()...)
	// The device is a sparse image. Once its pool is full, it accepts only blocks that it has
	// accepted before, like a thinly provisioned volume.
	pool := mount(t, "-t", "tmpfs", "-o", "size=8M", "none")
	image := filepath.Join(pool, "image")
	run(t, "mkfs.ext4", "-q", "-b", "4096", "-O", "^has_journal", image, "64M")
	f := preallocated(t, mount(t, "-o", "loop", image), aheadBytes)
	data := write(t, f, 100)
	check(t, unix.Syncfs(int(f.Fd())))
	if err := os.WriteFile(filepath.Join(pool, "ballast"), make([]byte, 8<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("got error %v, want the pool to be full", err)
	}

	failed := make(chan error, 1)
	w, err := NewWriter(f, aheadBytes, func(err error) { failed <- err })
	check(t, err)
	defer w.Stop()
	select {
	case <-failed:
	case <-time.After(time.Minute):
		t.Fatal("filling did not fail")
	}
	data = append(data, write(t, w, 100)...)
	check(t, unix.Fdatasync(int(f.Fd())))
	if !holds(t, f, data, aheadBytes) {
		t.Error("the failure changed the file")
	}
}
