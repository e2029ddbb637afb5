package transport

import (
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/core/health"
)

// A diskWriter is one of the two goroutines that write to the disk of raft's log.
type diskWriter int

const (
	logWriter diskWriter = iota
	probeWriter
	diskWriters // the number of writers
)

// recentSyncs is the number of syncs that SyncTime considers. A busy CPU delays single ones.
const recentSyncs = 3

// A diskMeter times the writes to the disk of raft's log. It is safe for concurrent use, and its lock is
// never held during a write.
type diskMeter struct {
	mu       sync.Mutex
	pending  [diskWriters]time.Time // when each writer began its write, or zero
	failed   bool                   // the last probe has failed
	failing  time.Time              // since when the probes have failed repeatedly, or zero
	syncs    uint64
	syncTime time.Duration
	lastSync time.Time                  // when the latest sync that has returned began
	recent   [recentSyncs]time.Duration // the durations of the latest syncs, or zeros
}

func (m *diskMeter) begin(w diskWriter) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pending[w] = time.Now()
}

// end records that the write of w has returned. synced is false if it did not wait for the disk.
func (m *diskMeter) end(w diskWriter, synced bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	began := m.pending[w]
	m.pending[w] = time.Time{}
	if synced {
		took := time.Since(began)
		m.recent[m.syncs%recentSyncs] = took
		m.syncs++
		m.syncTime += took
		m.lastSync = began
	}
}

// noteProbe records the result of a probe. A single error may come from a brief lack of file descriptors.
func (m *diskMeter) noteProbe(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.failing = time.Time{}
	} else if m.failed && m.failing.IsZero() {
		m.failing = time.Now()
	}
	m.failed = err != nil
}

func (m *diskMeter) shortestRecent() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Min(m.recent[:])
}

func (m *diskMeter) read() health.Disk {
	m.mu.Lock()
	defer m.mu.Unlock()

	d := health.Disk{Syncs: m.syncs, SyncTime: m.syncTime, LastSync: time.Since(m.lastSync)}
	if !m.failing.IsZero() {
		d.Blocked = time.Since(m.failing)
	}
	for _, began := range m.pending {
		if !began.IsZero() {
			d.Pending = max(d.Pending, time.Since(began))
		}
	}
	return d
}

// BeginWrite and EndWrite surround each write to raft's log, so that Config.Health can judge the disk.
// Writes must not overlap.
func (t *Transport) BeginWrite() { t.disk.begin(logWriter) }

// EndWrite ends what BeginWrite began. synced is false if the write did not wait for the disk.
func (t *Transport) EndWrite(synced bool) { t.disk.end(logWriter, synced) }

// SyncTime returns the duration of the shortest of the latest three syncs of the disk that holds raft's log,
// or 0 if there have been fewer.
func (t *Transport) SyncTime() time.Duration { return t.disk.shortestRecent() }
