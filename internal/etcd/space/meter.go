package space

import (
	"path/filepath"

	"github.com/raftdv/dv/internal/base/patient"
	"github.com/raftdv/dv/raftdv/status"
)

// A Meter measures the free space of a member's directories on request, and so costs an idle member nothing. It is
// safe for concurrent use.
type Meter struct {
	data, wal patient.Probe[usage]
}

// NewMeter returns a meter for the directories of the database and the WAL.
func NewMeter(dataDir, walDir string) *Meter {
	return &Meter{
		data: patient.Probe[usage]{Measure: func() usage { return usage{FileSystem: FileSystemOf(dataDir)} }},
		wal:  patient.Probe[usage]{Measure: func() usage { return measureWAL(walDir) }},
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
	data := m.data.Begin()
	wal := m.wal.Begin()

	ofData := data.Await()
	ofWAL := wal.Await()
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
