//go:build long

package replica

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// A bulky is a state machine whose state is a long random stream, which it does not keep in memory.
type bulky struct {
	size     int64
	buffers  bool // the planted bug: Restore reads the whole stream first
	restored int
}

func (b *bulky) stream() io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), b.size) }

func (b *bulky) Apply(uint64, []byte) (int, error) { return 0, nil }

func (b *bulky) Save() func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.Copy(w, b.stream())
		return err
	}
}

func (b *bulky) Restore(r io.Reader) error {
	if b.buffers {
		all, _ := io.ReadAll(r)
		r = bytes.NewReader(all)
	}
	got, want := crc32.NewIEEE(), crc32.NewIEEE()
	io.Copy(got, r)
	io.Copy(want, b.stream())
	if got.Sum32() != want.Sum32() {
		return fmt.Errorf("the state has the checksum %x, want %x", got.Sum32(), want.Sum32())
	}
	b.restored++
	return nil
}

// A heapMeter measures the live heap after every 4 MiB that the members read or write.
type heapMeter struct {
	mu    sync.Mutex
	bytes int
	peak  uint64
}

func (m *heapMeter) count(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.bytes += n
	if m.bytes < 4<<20 {
		return
	}

	m.bytes = 0
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	m.peak = max(m.peak, stats.HeapAlloc)
}

type meteredDisk struct {
	Disk
	*heapMeter
}

func (d meteredDisk) Create(name string) (File, error) {
	f, err := d.Disk.Create(name)
	return meteredFile{f, d.heapMeter}, err
}

func (d meteredDisk) Open(name string) (File, error) {
	f, err := d.Disk.Open(name)
	return meteredFile{f, d.heapMeter}, err
}

type meteredFile struct {
	File
	*heapMeter
}

func (f meteredFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	f.count(n)
	return n, err
}

func (f meteredFile) WriteAt(p []byte, offset int64) (int, error) {
	f.count(len(p))
	return f.File.WriteAt(p, offset)
}

// peakHeap returns the largest live heap while a member saves the state and sends it to another one, which restores
// it, and does so again after a restart.
func peakHeap(t *testing.T, machine bulky) uint64 {
	var meter heapMeter
	inCluster(t, 1, func(c *cluster) {
		open := func(id fabric.MemberID, b *bulky) *Replica[int] {
			cfg := c.config(id)
			cfg.Disk = meteredDisk{DirDisk(cfg.Dir), &meter}
			c.attach(&cfg.Network, id)
			r, err := Open(cfg, b)
			must(c, err)
			c.members[id] = &member{Replica: r}
			return r
		}

		c.loseDirectory(1) // The harness keeps its log in memory.
		cfg := c.config(1)
		cfg.Disk = nil
		must(c, Create(cfg))

		first := open(1, new(machine))
		for range 8 {
			_, err := first.Propose(c.Context(), nil)
			must(c, err)
		}
		c.files(1, "") // This waits for the snapshot.
		must(c, first.Add(c.Context(), 2, urlOf(2)))

		for range 2 {
			b := new(machine)
			second := open(2, b)
			must(c, second.Read(c.Context(), func() {}))
			must(c, second.Close())
			if b.restored != 1 {
				c.Fatalf("the learner has restored %d snapshots, want 1", b.restored)
			}
		}
	})
	return meter.peak
}

func TestMemoryDoesNotGrowWithSnapshot(t *testing.T) {
	const usual = 32 << 20
	const allowance = usual / 2

	for _, buffers := range []bool{false, true} {
		small := peakHeap(t, bulky{size: usual, buffers: buffers})
		large := peakHeap(t, bulky{size: 10 * usual, buffers: buffers})
		t.Logf("Restore buffers: %t; the heap peaks at %.1f MiB with a state of %d MiB, and at %.1f MiB with ten times as much",
			buffers, float64(small)/(1<<20), usual>>20, float64(large)/(1<<20))
		if grows := large > small+allowance; grows != buffers {
			t.Errorf("the heap grows with the snapshot: %t, want %t", grows, buffers)
		}
	}
}
