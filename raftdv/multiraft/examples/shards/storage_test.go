package main

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newStorage returns shard 1 of a new host 1.
func newStorage(t *testing.T, dir string) storage {
	db, err := openDB(dir, 1, 4)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return storage{db, 1}
}

func update(t *testing.T, s storage, f func(*replica) error) {
	t.Helper()
	must(t, s.db.Update(func(tx *bolt.Tx) error {
		r, err := createReplica(tx, s.shard)
		if err != nil {
			return err
		}
		return errors.Join(f(r), r.flush())
	}))
}

// entries returns entries with the given terms, starting at index first.
func entries(first uint64, terms ...uint64) (list []*raftpb.Entry) {
	for i, term := range terms {
		list = append(list, &raftpb.Entry{Index: new(first + uint64(i)), Term: &term, Data: []byte("data")})
	}
	return list
}

// describe returns the answers of a raft.Storage to all questions about the indexes up to 12.
func describe(s raft.Storage) string {
	first, err1 := s.FirstIndex()
	last, err2 := s.LastIndex()
	text := fmt.Sprintln(first, last, err1, err2)
	for i := range uint64(13) {
		term, err := s.Term(i)
		text += fmt.Sprintln("term", i, term, err)
		for _, maxSize := range []uint64{0, 25, math.MaxUint64} {
			if i <= last {
				list, err := s.Entries(i, last+1, maxSize)
				text += fmt.Sprintf("entries %d %d %q %v\n", i, maxSize, raft.DescribeEntries(list, nil), err)
			}
		}
	}
	return text
}

func TestStorageBehavesLikeMemoryStorage(t *testing.T) {
	s, want := newStorage(t, t.TempDir()), raft.NewMemoryStorage()
	check := func(step string, f func(*replica) error, wantErr error) {
		t.Helper()
		must(t, wantErr)
		update(t, s, f)
		if got, want := describe(s), describe(want); got != want {
			t.Fatalf("after %s, got\n%s\nwant\n%s", step, got, want)
		}
	}
	snap := func(index, term uint64) *raftpb.Snapshot {
		name, err := s.SaveSnapshot(t.Context(), nil, strings.NewReader("{}"))
		must(t, err)
		return &raftpb.Snapshot{Data: name, Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term}}
	}
	check("the start", func(*replica) error { return nil }, want.ApplySnapshot(snap(1, 1)))
	long, short := entries(2, 1, 1, 2, 2, 2, 2, 2, 2, 2), entries(7, 3, 3)
	check("an append", func(r *replica) error { return r.append(long) }, want.Append(long))
	check("a conflict", func(r *replica) error { return r.append(short) }, want.Append(short))
	compactUpTo := func(limit uint64) func(*replica) error {
		return func(r *replica) error {
			r.Applied = 7
			return r.compact(2, func(index uint64) uint64 { return min(index, limit) })
		}
	}
	check("a compaction that a follower holds back", compactUpTo(3), want.Compact(3))
	check("a compaction", compactUpTo(7), want.Compact(5))
	last := snap(7, 4)
	check("a snapshot", func(r *replica) error { return r.store(raft.Ready{Snapshot: last}) }, want.ApplySnapshot(last))
}

// transfer saves the snapshot of one storage in another, and returns it as a Ready would have it.
func transfer(t *testing.T, from, to storage) *raftpb.Snapshot {
	meta, data, err := from.OpenSnapshot(t.Context())
	must(t, err)
	defer data.Close()

	name, err := to.SaveSnapshot(t.Context(), meta, data)
	must(t, err)
	return &raftpb.Snapshot{Metadata: meta, Data: name}
}

// wantNoSavedSnapshot checks that the database holds no snapshot that is not installed.
func wantNoSavedSnapshot(t *testing.T, s storage) {
	t.Helper()
	must(t, s.db.View(func(tx *bolt.Tx) error {
		if name, _ := tx.Cursor().Seek(incomingPrefix); bytes.HasPrefix(name, incomingPrefix) {
			t.Errorf("the snapshot %s is left", name)
		}
		return nil
	}))
}

func TestLargeSnapshotIsInstalledAndOthersAreDeleted(t *testing.T) {
	const keys = 3 * maxSaveBytes / (32 << 10)
	dir := t.TempDir()
	from, to := newStorage(t, t.TempDir()), newStorage(t, dir)
	update(t, from, func(r *replica) (err error) {
		for i := range keys {
			err = errors.Join(err, r.data.Put(fmt.Append(nil, i), bytes.Repeat([]byte("x"), 32<<10)))
		}
		return err
	})

	snap := transfer(t, from, to)
	update(t, to, func(r *replica) error {
		return errors.Join(r.store(raft.Ready{Snapshot: snap}), r.data.Put([]byte("next"), []byte("1")))
	})
	if _, err := to.SaveSnapshot(t.Context(), nil, strings.NewReader(`{} {"Key": "trunc`)); err == nil {
		t.Error("a truncated snapshot was saved")
	}
	wantNoSavedSnapshot(t, to)

	transfer(t, from, to)
	transfer(t, from, to)
	must(t, to.db.Close())
	to = newStorage(t, dir)
	wantNoSavedSnapshot(t, to)

	must(t, to.view(func(r *replica) error {
		if got := len(r.read(command{Op: opScan}).Values); got != keys+1 {
			t.Errorf("the replica has %d keys, want %d", got, keys+1)
		}
		return <-r.bucket.Tx().Check()
	}))
}

func TestSnapshotReplacesDataAndPlacement(t *testing.T) {
	from, to := newStorage(t, t.TempDir()), newStorage(t, t.TempDir())
	update(t, from, func(r *replica) error {
		r.Applied, r.Placement = 3, placement{Version: 2, Voters: []uint64{1, 2, 3}, Learners: []uint64{4}}
		return errors.Join(r.append(entries(2, 2, 2, 3)), r.data.Put([]byte("new"), []byte("1")))
	})
	snap := transfer(t, from, to)
	if m := snap.GetMetadata(); m.GetIndex() != 3 || m.GetTerm() != 2 || !slices.Equal(m.GetConfState().GetLearners(), []uint64{4}) {
		t.Errorf("the snapshot has the metadata %v, want index 3, term 2 and learner 4", m)
	}
	update(t, to, func(r *replica) error { return r.data.Put([]byte("old"), []byte("1")) })
	update(t, to, func(r *replica) error { return r.store(raft.Ready{Snapshot: snap}) })
	must(t, to.view(func(r *replica) error {
		if got, want := fmt.Sprint(r.Applied, r.Placement,
			r.read(command{Op: opScan}).Values), "3 {2 [1 2 3] [4]} map[new:1]"; got != want {
			t.Errorf("the replica has %s, want %s", got, want)
		}
		return nil
	}))
}

func TestErasedReplicaKeepsOnlyItsVote(t *testing.T) {
	dir := t.TempDir()
	s := newStorage(t, dir)
	update(t, s, func(r *replica) error { r.Term, r.Vote = 5, 2; return r.erase() })
	must(t, s.db.Close())
	s = newStorage(t, dir)
	if _, err := s.meta(); !errors.Is(err, errNoReplica) {
		t.Fatalf("after a restart, the error is %v, want %v", err, errNoReplica)
	}
	update(t, s, func(*replica) error { return nil })
	hs, cs, err := s.InitialState()
	must(t, err)
	if hs.GetTerm() != 5 || hs.GetVote() != 2 || hs.GetCommit() != 0 {
		t.Errorf("the new replica has the hard state %v, want only term 5 and vote 2", hs)
	}
	if len(cs.GetVoters()) > 0 {
		t.Errorf("the new replica has the voters %v, want none", cs.GetVoters())
	}
	if last, _ := s.LastIndex(); last != 0 {
		t.Errorf("the new replica has the last index %d, want 0", last)
	}
}

func TestDatabaseOfAnotherHostIsRefused(t *testing.T) {
	dir := t.TempDir()
	must(t, newStorage(t, dir).db.Close())
	if db, err := openDB(dir, 2, 4); err == nil {
		db.Close()
		t.Error("host 2 opened the database of host 1")
	}
}
