package etcdserver

import (
	"errors"

	serverstorage "go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/raft/v3/raftpb"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// dvConnectNode wraps the raft node and its storage. Nothing uses either before the transport starts.
func (s *EtcdServer) dvConnectNode() {
	s.r.Node = s.r.dv.Connect(s.r.Node)
	s.r.storage = dvStorage{Storage: s.r.storage, member: &s.r.dv}
}

// DVSegmentFailed reports whether the server has failed to allocate its next WAL segment. It does not block, and must
// not be called before the transport starts.
func (s *EtcdServer) DVSegmentFailed() bool { return s.r.storage.DVSegmentFailed() }

// dvStorage lets the member observe the writes to the WAL, and complete them before it is closed.
type dvStorage struct {
	serverstorage.Storage
	member *dvhooks.Member
}

func (d dvStorage) Save(hard *raftpb.HardState, entries []*raftpb.Entry) error {
	return d.member.TimeSave(d.Storage.Save, hard, entries)
}

func (d dvStorage) Close() error {
	return errors.Join(d.member.SaveCommitIndex(d.Storage.Save), d.Storage.Close())
}
