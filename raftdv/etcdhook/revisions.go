package etcdhook

import (
	"context"
	"hash/fnv"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/config"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/etcd/revindex"
)

// revisionsFile is the file in the member directory that stores the index from time to revision.
const revisionsFile = "dv-revisions"

// RecordRevisions maintains the member's index from time to revision until ctx is done. It returns
// at once with --dv-revision-index=off. The patched server runs it in a separate goroutine when it
// is ready for clients. readIndex must call [BackgroundReader.Read].
func RecordRevisions(ctx context.Context, cfg config.ServerConfig, server DatabaseServer, readIndex func(context.Context) error) {
	if Current().RevisionIndex != SwitchOn {
		return
	}
	revindex.Record(ctx, revindex.Config{
		Cluster: uint64(server.Cluster().ID()), Member: uint64(server.MemberID()),
		Store:      revisionStore{server, readIndex},
		File:       filepath.Join(cfg.MemberDir(), revisionsFile),
		Logger:     cfg.Logger.With(zap.Stringer("local-member-id", server.MemberID())),
		Registerer: prometheus.DefaultRegisterer,
	})
}

// A revisionStore implements revindex.Store for etcd's server.
type revisionStore struct {
	server    DatabaseServer
	readIndex func(context.Context) error
}

func (s revisionStore) Revision(ctx context.Context) (int64, error) {
	// Without a leader, raft would drop the request and log that.
	if uint64(s.server.Leader()) == raft.None {
		return 0, servererrors.ErrNoLeader
	}
	if err := Read(ctx, readIndexOnly{s.server.(readServer), uint64(s.server.MemberID())}, s.readIndex); err != nil {
		return 0, err
	}
	return s.server.KV().Rev(), nil
}

func (s revisionStore) Compacted() int64 { return s.server.KV().FirstRev() }

// Fingerprint hashes only the first change of the revision, so that it costs as much as reading one
// key.
func (s revisionStore) Fingerprint(revision int64) uint64 {
	key := func(sub int64) []byte {
		return mvcc.RevToBytes(mvcc.Revision{Main: revision, Sub: sub}, mvcc.NewRevBytes())
	}
	h := fnv.New64a()
	s.server.DVWithBackend(func(b backend.Backend) {
		tx := b.ConcurrentReadTx()
		tx.RLock()
		defer tx.RUnlock()
		if _, values := tx.UnsafeRange(schema.Key, key(0), key(1), 1); len(values) > 0 {
			h.Write(values[0])
		}
	})
	return h.Sum64()
}

// A readIndexOnly server reports itself as the leader, for which [Read] asks raft and makes no
// quorum read. A quorum read would announce a waiting client, and with early commit the members
// would then send extra messages for every write.
type readIndexOnly struct {
	readServer
	id uint64
}

func (s readIndexOnly) Lead() uint64 { return s.id }
