package space

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/internal/base/patient"
)

func TestHungDiskDelaysOneReadAndHidesOnlyItsDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		var calls atomic.Uint64

		var m Meter
		m.wal.Measure = func() usage { return usage{Free: new(uint64(7))} }
		m.data.Measure = func() usage {
			n := calls.Add(1)
			<-resume
			return usage{Free: &n}
		}

		for _, want := range []time.Duration{patient.Patience, 0, 0} {
			began := time.Now()
			if s := m.Read(); s.DataFree != nil || time.Since(began) != want {
				t.Errorf("Read took %v and returned %+v, want %v and no space for the data", time.Since(began), s, want)
			} else if s.WALFree == nil {
				t.Error("the space of the other directory is unknown")
			}
		}

		close(resume)
		synctest.Wait()
		if s := m.Read(); s.DataFree == nil || *s.DataFree != 2 {
			t.Errorf("after %d measurements, Read returned %+v, want the result of the second", calls.Load(), s)
		}
	})
}

func TestSpaceOfMissingDirectoryIsUnknown(t *testing.T) {
	dir := t.TempDir()
	if free := FileSystemOf(filepath.Join(dir, "missing")).Free; free != nil {
		t.Errorf("a missing directory has %d bytes free", *free)
	}
	if free := FileSystemOf(dir).Free; runtime.GOOS == "linux" && (free == nil || *free == 0) {
		t.Error("the temporary directory has no free space")
	}
}

func TestOnlyAllocatedSpaceOfNextSegmentIsReserved(t *testing.T) {
	const size = 1 << 20
	content := make([]byte, size)
	rand.Read(content) // The file system may compress files.

	dir := t.TempDir()
	sparse := filepath.Join(dir, "0.tmp")
	err := errors.Join(os.WriteFile(filepath.Join(dir, "1.tmp"), content, 0o600),
		os.WriteFile(sparse, nil, 0o600), os.Truncate(sparse, 8*size))
	if err != nil {
		t.Fatal(err)
	}
	if got := measureWAL(dir).reserved; runtime.GOOS == "linux" && got/size != 1 {
		t.Errorf("%d bytes are reserved, want about %d", got, size)
	}
}
