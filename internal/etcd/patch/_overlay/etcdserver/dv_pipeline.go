package etcdserver

import (
	"context"

	"github.com/coreos/go-semver/semver"

	"go.etcd.io/etcd/server/v3/etcdserver/errors"
	serverstorage "go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvStartNode replaces raft.StartNode. It keeps the node for dvConnectNode, because the server does
// not exist yet.
func (b *bootstrappedRaft) dvStartNode(cfg *raft.Config, peers []raft.Peer) raft.Node {
	b.dvNode = etcdhook.StartNode(cfg, peers)
	return b.dvNode.Raft()
}

// dvRestartNode replaces raft.RestartNode.
func (b *bootstrappedRaft) dvRestartNode(cfg *raft.Config) raft.Node { return b.dvStartNode(cfg, nil) }

// dvConnectNode connects the raft node to the server. With --dv-pipeline=on, it also moves the writes
// of the raft loop to the background.
func (s *EtcdServer) dvConnectNode(node *etcdhook.Node) {
	s.r.storage = dvTimedStorage{Storage: s.r.storage, member: &s.r.dv}
	p := s.r.dv.Connect(node, s.r.storage.Save)
	if p == nil {
		return
	}
	s.r.storage = dvStorage{wal: s.r.storage, pipeline: p}

	// Entries may now be applied before they are synced, but the database must not overtake the WAL.
	s.beHooks.DVSetAwaitLog(p.AwaitApplied)
}

// dvTimedStorage measures the disk by the writes to the WAL.
type dvTimedStorage struct {
	serverstorage.Storage
	member *etcdhook.Member
}

func (d dvTimedStorage) Save(hard *raftpb.HardState, entries []*raftpb.Entry) error {
	return d.member.TimeSave(d.Storage.Save, hard, entries)
}

// dvStorage is the storage of a server with a write pipeline. It does not embed etcd's storage, so
// that a method that a later etcd adds cannot bypass the pipeline unnoticed.
type dvStorage struct {
	wal      serverstorage.Storage
	pipeline *etcdhook.Pipeline
}

func (d dvStorage) Save(hard *raftpb.HardState, entries []*raftpb.Entry) error {
	d.pipeline.Save(hard, entries)
	return nil
}

// SaveSnap first writes the queued entries and commit index, because etcd ignores the record of a
// snapshot that is ahead of the commit index in the WAL.
func (d dvStorage) SaveSnap(snap *raftpb.Snapshot) error {
	d.pipeline.Flush()
	return d.wal.SaveSnap(snap)
}

// Release need not flush, because it removes only what precedes a snapshot that has been saved.
func (d dvStorage) Release(snap *raftpb.Snapshot) error { return d.wal.Release(snap) }

func (d dvStorage) Sync() error {
	d.pipeline.Flush()
	return d.wal.Sync()
}

func (d dvStorage) MinimalEtcdVersion() *semver.Version {
	d.pipeline.Flush()
	return d.wal.MinimalEtcdVersion()
}

func (d dvStorage) Close() error {
	d.pipeline.Close()
	return d.wal.Close()
}

// dvReadIndex returns when raft has confirmed a read index and the server has applied it. A leader
// with a pipeline does not wait for the requests of earlier reads.
func (s *EtcdServer) dvReadIndex(ctx context.Context) error {
	index := s.r.dv.LeaderReadIndex(ctx)
	if index == 0 {
		return s.read.LinearizableReadNotify(ctx)
	}

	if s.AppliedIndex() >= index {
		return nil
	}
	select {
	case <-s.ApplyWait(index):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-s.done:
		return errors.ErrStopped
	}
}
