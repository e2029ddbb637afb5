package etcdserver

import (
	"context"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// DVMember returns the state that raftdv adds to this server.
func (s *EtcdServer) DVMember() *dvhooks.Member { return &s.r.dv }

// DVMembership returns the members, sorted by ID, and the number of members that have been removed.
func (s *EtcdServer) DVMembership() (members []*membership.Member, removed int) {
	return s.cluster.DVMembership()
}

// DVLogPosition returns raft's term, and the term and index of the last entry in the log on disk. It
// must be called before the raft loop starts.
func (s *EtcdServer) DVLogPosition() (term, lastTerm, lastIndex uint64) {
	hard, _, _ := s.r.raftStorage.InitialState() // MemoryStorage returns no errors here.
	lastIndex, _ = s.r.raftStorage.LastIndex()
	lastTerm, _ = s.r.raftStorage.Term(lastIndex)
	return hard.GetTerm(), lastTerm, lastIndex
}

// dvReadNotify returns when a linearizable read may be served.
func (s *EtcdServer) dvReadNotify(ctx context.Context) error {
	return s.r.dv.Read(ctx, s.read.LinearizableReadNotify)
}

// DVDatabaseLocked reports whether the database is being defragmented or replaced by a snapshot.
func (s *EtcdServer) DVDatabaseLocked() bool {
	if !s.bemu.TryRLock() {
		return true
	}
	s.bemu.RUnlock()
	return false
}
