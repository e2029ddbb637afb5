package etcdhook

import "time"

// maxApplyDelay is how long a committed entry may remain unapplied before its member counts as
// unable to apply. It is twice the duration above which etcd logs a request as slow.
const maxApplyDelay = 200 * time.Millisecond

// An ApplyingServer is the part of the patched server that shows the progress of its apply loop.
// None of its methods block.
type ApplyingServer interface {
	CommittedIndex() uint64
	AppliedIndex() uint64
	// DVDatabaseLocked reports whether the database is being defragmented or replaced.
	DVDatabaseLocked() bool
}

// An applyMonitor detects that a server's apply loop is stalled or far behind. It follows one
// committed entry at a time. It is not safe for concurrent use.
type applyMonitor struct {
	server ApplyingServer
	index  uint64    // the entry that is being followed
	since  time.Time // when that entry was seen to be committed
	late   bool      // whether the previous entry was seen to be overdue
	missed bool      // whether this entry was seen to be overdue
}

// applyStalledOf returns the value of transport.Config.ApplyStalled for a server, or nil if the
// server is not the patched one.
func applyStalledOf(server any) func() bool {
	s, ok := server.(ApplyingServer)
	if !ok {
		return nil
	}
	monitor := &applyMonitor{server: s}
	return monitor.stalled
}

// stalled reports whether the server is unable to apply entries in time.
func (m *applyMonitor) stalled() bool {
	committed := m.server.CommittedIndex()
	applied := m.server.AppliedIndex()

	if applied >= m.index {
		// A server with a backlog remains stalled until it applies an entry in time.
		m.late = m.missed && applied < committed
		m.index = committed
		m.since = time.Now()
	}
	m.missed = time.Since(m.since) > maxApplyDelay

	return m.missed || m.late || m.server.DVDatabaseLocked()
}
