package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

var (
	entriesBucket = []byte("entries") // the entries after the snapshot, by index
	stateBucket   = []byte("state")
	hardStateKey  = []byte("hard-state")
	snapshotKey   = []byte("snapshot")
	ownerKey      = []byte("owner")
)

// lockTimeout is how long openLog waits for another process to close the file.
const lockTimeout = time.Second

// A log is a member's raft log and latest snapshot. Every change is synced to a bbolt file, and is
// then applied to the copy in memory that raft reads.
type log struct {
	*raft.MemoryStorage
	db *bolt.DB
}

// openLog opens or creates the log in file.
func openLog(file string) (*log, error) {
	db, err := bolt.Open(file, 0o600, &bolt.Options{Timeout: lockTimeout})
	if err != nil {
		return nil, fmt.Errorf("open %s, which no other member may be using: %w", file, err)
	}
	l := &log{raft.NewMemoryStorage(), db}
	if err := db.Update(l.load); err != nil {
		db.Close()
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return l, nil
}

func (l *log) load(tx *bolt.Tx) error {
	entries, entriesErr := tx.CreateBucketIfNotExists(entriesBucket)
	state, stateErr := tx.CreateBucketIfNotExists(stateBucket)
	if err := errors.Join(entriesErr, stateErr); err != nil {
		return err
	}
	rd := raft.Ready{HardState: new(raftpb.HardState), Snapshot: new(raftpb.Snapshot)}
	err := errors.Join(
		proto.Unmarshal(state.Get(hardStateKey), rd.HardState),
		proto.Unmarshal(state.Get(snapshotKey), rd.Snapshot),
		entries.ForEach(func(_, b []byte) error {
			e := new(raftpb.Entry)
			rd.Entries = append(rd.Entries, e)
			return proto.Unmarshal(b, e)
		}),
	)
	if err != nil {
		return err
	}
	return l.remember(&rd)
}

// An owner identifies the member to which a log belongs.
type owner struct{ Member, Cluster uint64 }

func (o owner) put(tx *bolt.Tx) error { return tx.Bucket(stateBucket).Put(ownerKey, encode(o)) }

// owner returns the owner that has been recorded, if any.
func (l *log) owner() (o owner, ok bool) {
	err := l.db.View(func(tx *bolt.Tx) error { return decode(tx.Bucket(stateBucket).Get(ownerKey), &o) })
	return o, err == nil
}

// save returns once the snapshot, entries and hard state of rd are on stable storage.
func (l *log) save(rd *raft.Ready) error {
	// A new commit index can wait for the next write, because the leader repeats it.
	if rd.MustSync || !raft.IsEmptySnap(rd.Snapshot) {
		if err := l.db.Update(func(tx *bolt.Tx) error { return l.write(tx, rd) }); err != nil {
			return err
		}
	}
	return l.remember(rd)
}

func (l *log) write(tx *bolt.Tx, rd *raft.Ready) error {
	entries, state := tx.Bucket(entriesBucket), tx.Bucket(stateBucket)
	last, _ := l.LastIndex()            // A MemoryStorage does not fail.
	if !raft.IsEmptySnap(rd.Snapshot) { // The leader's snapshot replaces the whole log.
		if err := errors.Join(put(state, snapshotKey, rd.Snapshot), deleteEntries(entries, 0, last)); err != nil {
			return err
		}
	}
	if len(rd.Entries) > 0 { // New entries replace all those from their first index on.
		if err := deleteEntries(entries, rd.Entries[0].GetIndex(), last); err != nil {
			return err
		}
	}
	for _, e := range rd.Entries {
		if err := put(entries, indexKey(e.GetIndex()), e); err != nil {
			return err
		}
	}
	hard := rd.HardState
	if raft.IsEmptyHardState(hard) {
		hard, _, _ = l.InitialState()
	}
	return put(state, hardStateKey, hard)
}

// remember applies rd to the copy in memory.
func (l *log) remember(rd *raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := l.ApplySnapshot(rd.Snapshot); err != nil {
			return err
		}
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		if err := l.SetHardState(rd.HardState); err != nil {
			return err
		}
	}
	return l.Append(rd.Entries)
}

// saveSnapshot replaces the entries up to index with a snapshot in the file. They stay in memory until Compact.
func (l *log) saveSnapshot(index uint64, conf *raftpb.ConfState, data []byte) error {
	snapshot, err := l.CreateSnapshot(index, conf, data)
	if err != nil {
		return err
	}
	hard, _, _ := l.InitialState() // The commit index on disk must not be below the snapshot.
	return l.db.Update(func(tx *bolt.Tx) error {
		state := tx.Bucket(stateBucket)
		return errors.Join(put(state, snapshotKey, snapshot), put(state, hardStateKey, hard), deleteEntries(tx.Bucket(entriesBucket), 0, index))
	})
}

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

func put(b *bolt.Bucket, key []byte, m proto.Message) error {
	value, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return b.Put(key, value)
}

// deleteEntries deletes the entries with the indexes first to last.
func deleteEntries(b *bolt.Bucket, first, last uint64) error {
	k, _ := b.Cursor().Seek(indexKey(first))
	if k == nil {
		return nil
	}
	for i := binary.BigEndian.Uint64(k); i <= last; i++ {
		if err := b.Delete(indexKey(i)); err != nil {
			return err
		}
	}
	return nil
}
