package dbcheck

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash"
	"hash/crc64"
	"math"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Server is the patched etcd server.
type Server interface {
	MemberID() types.ID
	Leader() types.ID
	Cluster() api.Cluster
	AppliedIndex() uint64
	KV() mvcc.WatchableKV
	AuthStore() auth.AuthStore
	IsIDRemoved(uint64) bool
	GoAttach(func())
	StoppingNotify() <-chan struct{}

	// DVConsistentIndex returns the index of the last entry that has begun to change the database.
	DVConsistentIndex() uint64
	// DVLog returns raft's log.
	DVLog() raft.Storage
	// DVWithBackend calls f with the backend, and prevents a snapshot from replacing the backend
	// until f returns.
	DVWithBackend(f func(backend.Backend))
	// DVPeerClient returns the client for requests to peer URLs.
	DVPeerClient() *http.Client
	// DVPeerHashKV asks the peer at url for the hash that etcd's own corruption check uses.
	DVPeerHashKV(ctx context.Context, client *http.Client, url string, revision int64) (*pb.HashKVResponse, error)
}

const (
	// entryLookback bounds how many log entries are searched backward for a client request,
	// skipping empty entries and configuration changes.
	entryLookback = 32
	// keysPerRead bounds the keys that a digest of the whole database holds in memory.
	keysPerRead = 256
)

var crcTable = crc64.MakeTable(crc64.ECMA)

// sample reads this member's revision counters and the range of log indexes that they belong to.
// Applying an entry advances the consistent index before the counters change and the applied index
// afterwards, so these two indexes bound the range.
func (c *Checker) sample() sample {
	s := sample{Member: c.server.MemberID(), Ready: c.isReady(), Suspect: c.suspect.Load()}

	// The counters must be read after Low and before High.
	s.Low = max(c.server.AppliedIndex(), c.startIndex)
	s.Revision = c.server.KV().Rev()
	s.Compacted = c.server.KV().FirstRev()
	s.AuthRevision = int64(c.server.AuthStore().Revision())
	s.High = max(c.server.DVConsistentIndex(), s.Low)

	s.Logged = min(s.Low, c.committed.Load())
	if s.Ready {
		s.ReadyRevision = c.readyRevision
	}
	return s
}

// digest computes the checksums that the query selects. It fails if the revisions are not yet in
// the database or have been compacted.
func (c *Checker) digest(ctx context.Context, q query) (d digest, err error) {
	if now := c.sample(); q.Index > now.Logged || q.Revision > now.Revision {
		return d, fmt.Errorf("database checksum query %+v is out of range", q)
	}

	d.Entry = entrySum(c.server.DVLog(), q.Index)
	if q.From < q.Revision {
		c.server.DVWithBackend(func(b backend.Backend) { d.Changes = changesSum(b, q.From, q.Revision) })
		// Checking afterwards is enough, because a compaction records its revision before it
		// deletes anything.
		if c.sample().Compacted > q.From {
			return d, mvcc.ErrCompacted
		}
	}

	if q.AllKeys {
		d.Keys, err = keysSum(ctx, c.server.KV(), q.Revision)
	}
	return d, err
}

// entrySum returns a checksum of the last request in the log at or before index, or 0 if there is
// none. Only requests identify a log, because they have unique IDs. Empty entries and initial
// configuration changes are identical in unrelated logs.
func entrySum(log raft.Storage, index uint64) uint64 {
	for i := index; i > 0 && index-i < entryLookback; i-- {
		// The log panics beyond its end.
		if last, err := log.LastIndex(); err != nil || i > last {
			return 0
		}
		entries, err := log.Entries(i, i+1, math.MaxUint64)
		if err != nil || len(entries) == 0 {
			return 0
		}

		if e := entries[0]; e.GetType() == raftpb.EntryNormal && len(e.Data) > 0 {
			h := crc64.New(crcTable)
			write(h, e.Data, int64(i))

			// The low bit keeps the checksum from being 0, which means that there is none.
			return h.Sum64() | 1
		}
	}
	return 0
}

// changesSum returns a checksum of the changes in the revision range (from, to].
func changesSum(b backend.Backend, from, to int64) uint64 {
	key := func(main int64) []byte { return mvcc.RevToBytes(mvcc.Revision{Main: main}, mvcc.NewRevBytes()) }
	tx := b.ConcurrentReadTx()
	tx.RLock()
	defer tx.RUnlock()
	keys, values := tx.UnsafeRange(schema.Key, key(from+1), key(to+1), 0)

	h := crc64.New(crcTable)
	var last []byte
	for i := range keys {
		// Skip duplicates. After a backend commit, the transaction's cached write buffer repeats
		// records that are already in the file.
		if bytes.Compare(keys[i], last) <= 0 {
			continue
		}
		last = keys[i]
		write(h, keys[i])
		write(h, values[i])
	}
	return h.Sum64()
}

// keysSum returns a checksum of all keys at a revision. Unlike etcd's HashKV, it does not depend on
// the progress of compaction, and does not block backend commits while it reads.
func keysSum(ctx context.Context, kv mvcc.KV, revision int64) (uint64, error) {
	h := crc64.New(crcTable)
	for next := []byte{0}; ; {
		r, err := kv.Range(ctx, next, []byte{}, mvcc.RangeOptions{Rev: revision, Limit: keysPerRead})
		if err != nil {
			return 0, err
		}
		for _, kv := range r.KVs {
			write(h, kv.Key, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
			write(h, kv.Value)
		}

		if len(r.KVs) < keysPerRead {
			return h.Sum64(), nil
		}

		// A zero byte gives the smallest key after the last one.
		next = append(r.KVs[len(r.KVs)-1].Key, 0)
	}
}

// write adds the length of data, the numbers, and data to h.
func write(h hash.Hash, data []byte, numbers ...int64) {
	b := binary.AppendVarint(nil, int64(len(data)))
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	h.Write(b)
	h.Write(data)
}
