package etcdserver

import (
	serverstorage "go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvConnectNode wraps the raft node and its storage. Nothing uses either before the transport starts.
func (s *EtcdServer) dvConnectNode() {
	s.r.Node = s.r.dv.Connect(s.r.Node)
	s.r.storage = dvTimedStorage{Storage: s.r.storage, member: &s.r.dv}
}

// dvTimedStorage measures the disk by the writes to the WAL.
type dvTimedStorage struct {
	serverstorage.Storage
	member *etcdhook.Member
}

func (d dvTimedStorage) Save(hard *raftpb.HardState, entries []*raftpb.Entry) error {
	return d.member.TimeSave(d.Storage.Save, hard, entries)
}
