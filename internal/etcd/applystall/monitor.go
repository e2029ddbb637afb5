package applystall

import "time"

// MaxDelay is how long a committed entry may remain unapplied before its member counts as
// unable to apply. It is twice the duration above which etcd logs a request as slow.
const MaxDelay = 200 * time.Millisecond

// Server is the part of the patched server that shows the progress of its apply loop.
// None of its methods block.
type Server interface {
	CommittedIndex() uint64
	AppliedIndex() uint64
	// DVDatabaseLocked reports whether the database is being defragmented or replaced.
	DVDatabaseLocked() bool
}

// A Monitor detects that a server's apply loop is stalled or far behind. It follows one
// committed entry at a time. It is not safe for concurrent use.
type Monitor struct {
	server Server
	index  uint64    // the entry that is being followed
	since  time.Time // when that entry was seen to be committed
	late   bool      // whether the previous entry was seen to be overdue
	missed bool      // whether this entry was seen to be overdue
}

// New returns a Monitor for s.
func New(s Server) *Monitor { return &Monitor{server: s} }

// Stalled reports whether the server is unable to apply entries in time.
func (m *Monitor) Stalled() bool {
	committed := m.server.CommittedIndex()
	applied := m.server.AppliedIndex()

	if applied >= m.index {
		// A server with a backlog remains stalled until it applies an entry in time.
		m.late = m.missed && applied < committed
		m.index = committed
		m.since = time.Now()
	}
	m.missed = time.Since(m.since) > MaxDelay

	// A locked database counts even while no entry waits, because the next one would.
	return m.missed || m.late || m.server.DVDatabaseLocked()
}
