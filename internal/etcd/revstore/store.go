package revstore

import (
	"context"
	"hash/fnv"

	"go.etcd.io/etcd/client/pkg/v3/types"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/transport"
)

// Server is the part of the patched server that a [Store] uses.
type Server interface {
	transport.StateMachine
	MemberID() types.ID
	KV() mvcc.WatchableKV
	DVWithBackend(f func(backend.Backend))
}

// A Store implements revindex.Store for etcd's server.
type Store struct {
	Server    Server
	Transport *transport.Transport
	// ReadIndex must call [Reader.Read].
	ReadIndex func(context.Context) error
}

// Revision returns the revision that a linearizable read observes.
func (s Store) Revision(ctx context.Context) (int64, error) {
	// Without a leader, raft would drop the request and log that.
	if s.Server.Lead() == raft.None {
		return 0, servererrors.ErrNoLeader
	}

	leader := readIndexOnly{StateMachine: s.Server, id: uint64(s.Server.MemberID())}
	if err := s.Transport.Read(ctx, leader, s.ReadIndex); err != nil {
		return 0, err
	}
	return s.Server.KV().Rev(), nil
}

// Compacted returns the revision of the last compaction.
func (s Store) Compacted() int64 { return s.Server.KV().FirstRev() }

// Fingerprint hashes only the first change of the revision, so that it costs as much as reading one
// key.
func (s Store) Fingerprint(revision int64) uint64 {
	key := func(sub int64) []byte {
		return mvcc.RevToBytes(mvcc.Revision{Main: revision, Sub: sub}, mvcc.NewRevBytes())
	}

	h := fnv.New64a()
	s.Server.DVWithBackend(func(b backend.Backend) {
		tx := b.ConcurrentReadTx()
		tx.RLock()
		defer tx.RUnlock()
		if _, values := tx.UnsafeRange(schema.Key, key(0), key(1), 1); len(values) > 0 {
			h.Write(values[0])
		}
	})
	return h.Sum64()
}

// A readIndexOnly server reports itself as the leader, for which the transport asks raft and makes
// no quorum read. A quorum read would announce a waiting client, and with early commit the members
// would then send extra messages for every write.
type readIndexOnly struct {
	transport.StateMachine
	id uint64
}

func (s readIndexOnly) Lead() uint64 { return s.id }
