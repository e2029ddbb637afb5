package zerofill

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

const testBlock = 4096

// A funcDevice is a device that calls a function.
type funcDevice func(off, n int64) error

func (d funcDevice) writeZeros(off, n int64) error { return d(off, n) }
func (d funcDevice) Close() error                  { return nil }

// buffered returns a device that works on any file system.
func buffered(f *os.File) funcDevice {
	return func(off, n int64) error {
		_, err := f.WriteAt(make([]byte, n), off)
		return err
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func preallocated(t *testing.T, dir string, size int64) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "segment"))
	check(t, err)
	t.Cleanup(func() { f.Close() })
	check(t, fileutil.Preallocate(f, size, true))
	return f
}

func mustNotFail(t *testing.T) func(error) {
	return func(err error) { t.Errorf("filling failed: %v", err) }
}

// write writes n bytes that are not zero, and returns them.
func write(t *testing.T, w io.Writer, n int) []byte {
	t.Helper()
	p := bytes.Repeat([]byte{byte(1 + n%255)}, n)
	_, err := w.Write(p)
	check(t, err)
	return p
}

// holds reports whether f has the given size and consists of data followed by zeros.
func holds(t *testing.T, f *os.File, data []byte, size int) bool {
	t.Helper()
	got, err := os.ReadFile(f.Name())
	check(t, err)
	return bytes.Equal(got, append(data, make([]byte, size-len(data))...))
}

// appendsSurvive appends to a file that already holds data while the device of newDevice fills it.
// It reports whether the file ends up as it would without filling.
func appendsSurvive(t *testing.T, seed uint64, newDevice func(*os.File) (device, int64)) bool {
	const size = 2<<20 + 100
	rng := rand.New(rand.NewPCG(seed, 0))
	f := preallocated(t, t.TempDir(), size)
	data := write(t, f, 1+rng.IntN(3*testBlock))
	dev, blockBytes := newDevice(f)
	defer dev.Close()
	entered := make(chan struct{}, size/testBlock)
	w := start(f, funcDevice(func(off, n int64) error {
		entered <- struct{}{}
		return dev.writeZeros(off, n)
	}), blockBytes, size, mustNotFail(t))
	<-entered // The first appends race with the first chunk.
	for len(data) < size-4*testBlock {
		sizes := []int{8, 300, testBlock, testBlock - len(data)%testBlock, rng.IntN(3 * testBlock)}
		data = append(data, write(t, w, sizes[rng.IntN(len(sizes))])...)
	}
	w.Stop()
	return holds(t, f, data, size)
}

func TestFileIsTheSameAsWithoutFilling(t *testing.T) {
	for seed := range uint64(10) {
		if !appendsSurvive(t, seed, func(f *os.File) (device, int64) {
			dev, blockBytes, err := openDevice(f)
			if errors.Is(err, errors.ErrUnsupported) {
				return buffered(f), testBlock
			}
			check(t, err)
			return dev, blockBytes
		}) {
			t.Fatalf("seed %d: filling changed the file", seed)
		}
	}
}

func TestZerosThatBeginOneBlockEarlyAreDetected(t *testing.T) {
	if appendsSurvive(t, 0, func(f *os.File) (device, int64) {
		return funcDevice(func(off, n int64) error { return buffered(f)(off-testBlock, n) }), testBlock
	}) {
		t.Error("the check missed zeros that replaced data")
	}
}

func TestAppendsAreExcludedWhileZerosAreWritten(t *testing.T) {
	f := preallocated(t, t.TempDir(), chunkBytes)
	entered, release := make(chan struct{}), make(chan struct{})
	w := start(f, funcDevice(func(int64, int64) error {
		close(entered)
		<-release
		return nil
	}), testBlock, chunkBytes, mustNotFail(t))
	defer w.Stop()
	defer close(release)
	<-entered
	if w.mu.TryLock() {
		w.mu.Unlock()
		t.Error("an append could begin while zeros are being written")
	}
}

// settledEnd lets a minute of a synctest bubble's time pass and returns the end of the zeros.
func settledEnd(w *Writer) int64 {
	<-time.After(time.Minute)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.filled
}

func TestFillingStaysWithinItsDistanceAndItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = aheadBytes + chunkBytes + testBlock
		f := preallocated(t, t.TempDir(), 2*aheadBytes)
		w := start(f, buffered(f), testBlock, limit+100, mustNotFail(t))
		defer w.Stop()
		for _, want := range []int64{aheadBytes, aheadBytes + chunkBytes, limit, limit} {
			if got := settledEnd(w); got != want {
				t.Fatalf("the zeros end at %d, want %d", got, want)
			}
			for range chunkBytes / testBlock {
				write(t, w, testBlock)
			}
		}
	})
}

func TestFillingPausesWhileAppendsAreLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := preallocated(t, t.TempDir(), 2*aheadBytes)
		w := start(f, buffered(f), testBlock, 2*aheadBytes, mustNotFail(t))
		defer w.Stop()
		before := settledEnd(w)
		write(t, w, 1<<20)
		if got := settledEnd(w); got != before {
			t.Errorf("after a large append the zeros end at %d, want %d", got, before)
		}
		for range averagedAppends {
			write(t, w, 300)
		}
		if got := settledEnd(w); got <= before {
			t.Error("filling did not resume after small appends")
		}
	})
}

func TestFillingTakesATenthOfASlowDisksTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunkTime = 13 * time.Millisecond
		chunks := 0
		w := start(preallocated(t, t.TempDir(), aheadBytes), funcDevice(func(int64, int64) error {
			chunks++
			<-time.After(chunkTime)
			return nil
		}), testBlock, aheadBytes, mustNotFail(t))
		<-time.After(45 * chunkTime)
		if w.Stop(); chunks != 5 {
			t.Errorf("%d chunks were written in the time of 45, want 5", chunks)
		}
	})
}

func TestAppendsContinueAfterFillingHasFailed(t *testing.T) {
	f := preallocated(t, t.TempDir(), chunkBytes)
	failures := make(chan error, 2)
	w := start(f, funcDevice(func(int64, int64) error { return syscall.ENOSPC }), testBlock, chunkBytes,
		func(err error) { failures <- err })
	if err := <-failures; !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got failure %v, want ENOSPC", err)
	}
	data := write(t, w, 5000)
	check(t, f.Sync())
	if w.Stop(); len(failures) > 0 || !holds(t, f, data, chunkBytes) {
		t.Errorf("got %d further failures or a wrong file, want neither", len(failures))
	}
}
