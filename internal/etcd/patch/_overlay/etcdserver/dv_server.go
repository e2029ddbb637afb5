package etcdserver

import (
	"context"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// PeerTransport returns the transport that etcdhook.New made for this server.
func (s *EtcdServer) PeerTransport() any { return s.r.transport }

// Position returns raft's term, and the term and index of the last entry in the log on disk. It
// must be called before the raft loop starts.
func (s *EtcdServer) Position() (term, lastTerm, lastIndex uint64) {
	hard, _, _ := s.r.raftStorage.InitialState() // MemoryStorage returns no errors here.
	lastIndex, _ = s.r.raftStorage.LastIndex()
	lastTerm, _ = s.r.raftStorage.Term(lastIndex)
	return hard.GetTerm(), lastTerm, lastIndex
}

// dvReadNotify returns when a linearizable read may be served.
func (s *EtcdServer) dvReadNotify(ctx context.Context) error {
	return etcdhook.RetryRead(ctx, s.r.transport, func() error { return etcdhook.Read(ctx, s, s.dvReadIndex) })
}

// DVDatabaseLocked reports whether the database is being defragmented or replaced by a snapshot.
func (s *EtcdServer) DVDatabaseLocked() bool {
	if !s.bemu.TryRLock() {
		return true
	}
	s.bemu.RUnlock()
	return false
}
