package space

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv/status"
)

// patience is how long after the start of a measurement its callers wait for it. A file system normally answers
// from memory, but one that is remote or implemented in user space can hang.
const patience = 250 * time.Millisecond

// A Meter measures the free space of a member's directories on request, and so costs an idle member nothing. It is
// safe for concurrent use.
type Meter struct {
	data, wal directory
}

// NewMeter returns a meter for the directories of the database and the WAL.
func NewMeter(dataDir, walDir string) *Meter {
	return &Meter{
		data: directory{measure: func() usage { return usage{FileSystem: FileSystemOf(dataDir)} }},
		wal:  directory{measure: func() usage { return measureWAL(walDir) }},
	}
}

// A usage describes one directory. The zero value means that nothing is known.
type usage struct {
	FileSystem
	reserved uint64
}

// measureWAL looks for the next segment under both names that etcd gives it in turn. A crash can leave the other.
func measureWAL(dir string) usage {
	reserved := max(allocatedBytes(filepath.Join(dir, "0.tmp")), allocatedBytes(filepath.Join(dir, "1.tmp")))
	return usage{FileSystem: FileSystemOf(dir), reserved: reserved}
}

// Read returns the present free space. It omits a directory that takes longer than a quarter of a second, and no
// later call waits for that directory until it has answered.
func (m *Meter) Read() *status.Space {
	data := m.data.begin()
	wal := m.wal.begin()

	ofData := data.await()
	ofWAL := wal.await()
	return &status.Space{
		DataFree:       ofData.Free,
		WALFree:        ofWAL.Free,
		WALReserved:    ofWAL.reserved,
		DataFreeInodes: ofData.FreeInodes,
		WALFreeInodes:  ofWAL.FreeInodes,
		DataFileSystem: ofData.ID,
		WALFileSystem:  ofWAL.ID,
	}
}

// A directory runs one measurement at a time, so a disk that hangs holds up a single goroutine.
type directory struct {
	measure func() usage

	mu   sync.Mutex // guards last
	last *measurement
}

// A measurement's result is valid once done is closed.
type measurement struct {
	deadline time.Time
	done     chan struct{}
	result   usage
}

// begin returns the running measurement, or else starts one.
func (d *directory) begin() *measurement {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.last == nil || chans.IsClosed(d.last.done) {
		m := &measurement{deadline: time.Now().Add(patience), done: make(chan struct{})}
		d.last = m
		go func() {
			defer close(m.done)
			m.result = d.measure()
		}()
	}
	return d.last
}

func (m *measurement) await() usage {
	ctx, cancel := context.WithDeadline(context.Background(), m.deadline)
	defer cancel()

	// The wait for the other directory may have used up the time.
	if chans.Await(ctx, m.done) || chans.IsClosed(m.done) {
		return m.result
	}
	return usage{}
}
