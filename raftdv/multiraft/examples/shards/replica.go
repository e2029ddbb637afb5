package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/raftdv/multiraft"
)

// The database has one bucket for each shard that the host has ever stored, with these contents.
var (
	metaKey    = []byte("meta") // a meta, as JSON
	logBucket  = []byte("log")  // entries by index; the first is the last compacted one
	dataBucket = []byte("data") // the keys and values as of meta.Applied
)

var errNoReplica = fmt.Errorf("%w: the host has no replica of the shard", errNotExecuted)

// meta is the state of a replica other than its log and its data.
type meta struct {
	Term, Vote, Commit uint64 // raft's HardState
	Applied            uint64
	Placement          placement // as of Applied
	// Joined is the version of the latest placement to which this host has asked to be added.
	Joined uint64
}

// A replica gives access to one shard for the duration of a transaction. A transaction that changes
// meta must call flush.
type replica struct {
	meta
	bucket    *bolt.Bucket // nil if the host has never stored the shard
	log, data *bolt.Bucket // nil if the host does not store the shard now
}

func shardKey(shard multiraft.GroupID) []byte { return fmt.Appendf(nil, "shard-%d", shard) }
func indexKey(index uint64) []byte            { return binary.BigEndian.AppendUint64(nil, index) }

// openReplica returns the replica of a shard. If there is none, it returns errNoReplica together
// with the meta that remains of an earlier one.
func openReplica(tx *bolt.Tx, shard multiraft.GroupID) (*replica, error) {
	r := &replica{bucket: tx.Bucket(shardKey(shard))}
	if r.bucket == nil {
		return r, errNoReplica
	}
	if err := json.Unmarshal(r.bucket.Get(metaKey), &r.meta); err != nil {
		return nil, fmt.Errorf("decode the state of shard %d: %w", shard, err)
	}
	if r.log, r.data = r.bucket.Bucket(logBucket), r.bucket.Bucket(dataBucket); r.log == nil {
		return r, errNoReplica
	}
	return r, nil
}

// createReplica returns the replica of a shard, and creates an empty one if there is none.
func createReplica(tx *bolt.Tx, shard multiraft.GroupID) (*replica, error) {
	r, err := openReplica(tx, shard)
	if !errors.Is(err, errNoReplica) {
		return r, err
	}
	if r.bucket, err = tx.CreateBucketIfNotExists(shardKey(shard)); err != nil {
		return nil, err
	}
	return r, errors.Join(r.reset(0, 0, placement{}), r.flush())
}

func (r *replica) flush() error {
	b, err := json.Marshal(r.meta)
	if err != nil {
		return err
	}
	return r.bucket.Put(metaKey, b)
}

// erase deletes the log and the data. It keeps Term and Vote, so that the host cannot vote twice in
// one term if the shard returns.
func (r *replica) erase() error {
	r.meta = meta{Term: r.Term, Vote: r.Vote, Joined: r.Joined}
	if r.log == nil {
		return nil
	}
	r.log, r.data = nil, nil
	return errors.Join(r.bucket.DeleteBucket(logBucket), r.bucket.DeleteBucket(dataBucket))
}

// reset deletes the data, and replaces the log by one that is compacted up to the given entry.
func (r *replica) reset(index, term uint64, p placement) (err error) {
	if err := r.erase(); err != nil {
		return err
	}
	if r.log, err = r.bucket.CreateBucket(logBucket); err != nil {
		return err
	}
	if r.data, err = r.bucket.CreateBucket(dataBucket); err != nil {
		return err
	}
	r.Term, r.Commit, r.Applied, r.Placement = max(r.Term, term), index, index, p
	return r.append([]*raftpb.Entry{{Index: &index, Term: &term}})
}

// store records the snapshot, the entries and the HardState of a Ready.
func (r *replica) store(rd raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := r.install(rd.Snapshot); err != nil {
			return err
		}
	}
	if hs := rd.HardState; !raft.IsEmptyHardState(hs) {
		r.Term, r.Vote, r.Commit = hs.GetTerm(), hs.GetVote(), hs.GetCommit()
	}
	return r.append(rd.Entries)
}

// append adds entries to the log, in place of all those at the same or a higher index.
func (r *replica) append(entries []*raftpb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	_, last := r.bounds()
	if err := r.deleteEntries(entries[0].GetIndex(), last+1); err != nil {
		return err
	}
	for _, e := range entries {
		b, err := proto.Marshal(e)
		if err != nil {
			return err
		}
		if err := r.log.Put(indexKey(e.GetIndex()), b); err != nil {
			return err
		}
	}
	return nil
}

// compact shortens the log to keep applied entries once it has twice as many, but only as far as
// compactable allows. A follower that needs an earlier entry receives a snapshot.
func (r *replica) compact(keep uint64, compactable func(index uint64) uint64) error {
	compacted, _ := r.bounds()
	if r.Applied-compacted < 2*keep {
		return nil
	}
	return r.deleteEntries(compacted, compactable(r.Applied-keep))
}

// deleteEntries deletes the entries in the range [lo, hi).
func (r *replica) deleteEntries(lo, hi uint64) error {
	for i := lo; i < hi; i++ {
		if err := r.log.Delete(indexKey(i)); err != nil {
			return err
		}
	}
	return nil
}

// bounds returns the indexes of the last compacted entry and of the last entry.
func (r *replica) bounds() (compacted, last uint64) {
	cur := r.log.Cursor()
	first, _ := cur.First()
	if first == nil {
		return 0, 0
	}
	end, _ := cur.Last()
	return binary.BigEndian.Uint64(first), binary.BigEndian.Uint64(end)
}

// entry returns the entry at an index, or raft.ErrCompacted or raft.ErrUnavailable.
func (r *replica) entry(index uint64) (*raftpb.Entry, error) {
	if b := r.log.Get(indexKey(index)); b != nil {
		e := new(raftpb.Entry)
		return e, proto.Unmarshal(b, e)
	}
	if compacted, _ := r.bounds(); index < compacted {
		return nil, raft.ErrCompacted
	}
	return nil, raft.ErrUnavailable
}
