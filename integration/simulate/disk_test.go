package simulate

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
)

func entry(index, term uint64) *raftpb.Entry {
	return &raftpb.Entry{Index: new(index), Term: new(term), Type: raftpb.EntryNormal.Enum()}
}

func entries(term, from, to uint64) (es []*raftpb.Entry) {
	for i := from; i <= to; i++ {
		es = append(es, entry(i, term))
	}
	return es
}

func snapshotAt(index, term uint64) *raftpb.Snapshot {
	return &raftpb.Snapshot{Data: new(state).encode(), Metadata: &raftpb.SnapshotMetadata{
		Index:     new(index),
		Term:      new(term),
		ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
	}}
}

func hard(term, commit uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: new(term), Commit: new(commit)}
}

// newDisk returns a member whose disk holds an empty log.
func newDisk(t *testing.T, seed uint64) *member {
	t.Helper()
	net, err := sim.New(sim.Config{})
	if err != nil {
		t.Fatal(err)
	}

	m := &member{c: &cluster{net: net, diskRNG: rand.New(rand.NewPCG(seed, 1))}}
	m.disk = disk{snapshot: snapshotAt(1, 1), hard: hard(1, 1), latency: time.Millisecond}
	return m
}

// logOf loads a disk as raft would after a restart, and returns the terms of the entries after the
// snapshot.
func logOf(t *testing.T, d *disk) (first uint64, terms []uint64, hard *raftpb.HardState) {
	t.Helper()
	log, err := d.load()
	if err != nil {
		t.Fatal(err)
	}

	first, _ = log.FirstIndex()
	last, _ := log.LastIndex()
	for i := first; i <= last; i++ {
		term, err := log.Term(i)
		if err != nil {
			t.Fatal(err)
		}
		terms = append(terms, term)
		if !d.holds(i, term) || d.holds(i, term+1) {
			t.Errorf("the disk reports wrongly whether it contains index %d of term %d", i, term)
		}
	}
	if d.holds(last+1, 1) {
		t.Errorf("holds(%d) = true, but the last index is %d", last+1, last)
	}

	hard, _, err = log.InitialState()
	if err != nil {
		t.Fatal(err)
	}
	return first, terms, hard
}

func TestDiskKeepsSyncedWrites(t *testing.T) {
	m := newDisk(t, 1)
	d := &m.disk
	d.settle(&write{entries: entries(1, 2, 6), hard: hard(1, 3)})
	d.settle(&write{entries: entries(2, 5, 7), hard: hard(2, 4)}) // replaces 5 and 6
	m.crash()
	first, terms, h := logOf(t, d)
	if first != 2 || !slices.Equal(terms, []uint64{1, 1, 1, 2, 2, 2}) || h.GetTerm() != 2 || h.GetCommit() != 4 {
		t.Errorf("after the crash: first index %d, terms %v, hard state %v", first, terms, h)
	}

	d.compact(snapshotAt(5, 2), 3)
	if first, terms, _ := logOf(t, d); first != 6 || !slices.Equal(terms, []uint64{2, 2}) {
		t.Errorf("after a snapshot at index 5: first index %d, terms %v; want 6, [2 2]", first, terms)
	}
	if len(d.entries) != 4 { // indexes 4 to 7
		t.Errorf("disk keeps %d entries, want the 4 after index 3", len(d.entries))
	}
}

// A received snapshot replaces the whole log unless the log contains its last entry, in which case
// later entries are kept.
func TestSnapshotReplacesConflictingLog(t *testing.T) {
	for _, c := range []struct {
		name  string
		at    *raftpb.Snapshot
		first uint64
		left  []uint64
	}{
		{name: "ahead", at: snapshotAt(20, 3), first: 21, left: nil},
		{name: "matching log", at: snapshotAt(4, 1), first: 5, left: []uint64{1, 1}},
		{name: "conflicting log", at: snapshotAt(4, 2), first: 5, left: nil},
	} {
		m := newDisk(t, 1)
		m.disk.settle(&write{entries: entries(1, 2, 6), hard: hard(1, 2)})
		m.disk.settle(&write{snapshot: c.at, hard: hard(3, c.at.GetMetadata().GetIndex())})
		if first, terms, _ := logOf(t, &m.disk); first != c.first || !slices.Equal(terms, c.left) {
			t.Errorf("%s: first index %d, terms %v; want %d, %v", c.name, first, terms, c.first, c.left)
		}
	}
}

// A crash keeps a prefix of the entries being written, and keeps the hard state only with all of
// them. An unsynced hard state may be lost.
func TestCrashLosesSuffixOfPendingWrite(t *testing.T) {
	lengths := map[int]int{}
	hards := 0
	lazy := 0
	for seed := range uint64(200) {
		m := newDisk(t, seed)
		m.disk.settle(&write{entries: entries(1, 2, 4), hard: hard(1, 2)})
		m.disk.unsynced = hard(1, 3)
		m.disk.pending = &write{entries: entries(2, 4, 6), hard: hard(2, 4)}
		m.crash()

		_, terms, h := logOf(t, &m.disk)
		n := 0 // surviving entries of the pending write
		for _, term := range terms {
			if term == 2 {
				n++
			}
		}

		keptOldLog := n == 0 && slices.Equal(terms, []uint64{1, 1, 1})
		keptPrefix := n > 0 && len(terms) == 2+n
		if !keptOldLog && !keptPrefix {
			t.Fatalf("seed %d: the log has unexpected terms %v after the crash", seed, terms)
		}
		if h.GetTerm() == 2 {
			hards++
			if n != 3 {
				t.Errorf("seed %d: hard state survived without all of its entries: %v", seed, terms)
			}
		} else if h.GetCommit() == 3 {
			lazy++
		}
		if n > 0 && h.GetCommit() < 3 {
			t.Errorf("seed %d: entries survived but the commit index written before them did not", seed)
		}

		lengths[n]++
		if m.disk.pending != nil || m.disk.unsynced != nil {
			t.Errorf("seed %d: a write is still pending after the crash", seed)
		}
	}

	if len(lengths) != 4 || hards == 0 || hards == 200 || lazy == 0 {
		t.Errorf("crash outcomes do not vary enough: surviving entries %v, %d synced and %d unsynced hard states",
			lengths, hards, lazy)
	}
}

// An unsynced commit index becomes durable with any later synced write, and a Ready without a hard
// state does not discard it.
func TestUnsyncedCommitBecomesDurableWithNextSync(t *testing.T) {
	for name, then := range map[string]func(*disk){
		"entries":    func(d *disk) { d.settle(&write{entries: entries(1, 5, 5)}) },
		"a snapshot": func(d *disk) { d.compact(snapshotAt(3, 1), 2) },
	} {
		for seed := range uint64(20) {
			m := newDisk(t, seed)
			m.disk.settle(&write{entries: entries(1, 2, 4), hard: hard(1, 2)})
			m.disk.write(hard(1, 4))
			m.disk.write(nil)
			then(&m.disk)
			m.crash()
			if _, _, h := logOf(t, &m.disk); h.GetCommit() != 4 {
				t.Fatalf("after writing %s: commit index on disk = %d, want 4", name, h.GetCommit())
			}
		}
	}
}

// This is a regression test. When the disk model lost commit indexes permanently, members restarted
// after a power loss with configurations that included removed members.
func TestPowerLossKeepsConfigurations(t *testing.T) {
	r := run(t, Config{Seed: 3898, Options: Options{Elections: election.On}, Failovers: 2, Only: []int{1, 6, 7, 14}})
	if r.Failed() {
		t.Error(r.Failures)
	}
}

func TestCrashNeverKeepsHalfASnapshot(t *testing.T) {
	for seed := range uint64(50) {
		m := newDisk(t, seed)
		m.disk.pending = &write{snapshot: snapshotAt(9, 2), entries: entries(2, 10, 11), hard: hard(2, 10)}
		m.crash()
		if first, terms, h := logOf(t, &m.disk); first != 2 || len(terms) != 0 || h.GetTerm() != 1 {
			t.Fatalf("after the crash: first index %d, terms %v, hard state %v; want the original empty log",
				first, terms, h)
		}
	}
}

func TestSyncTimeReflectsDiskFaults(t *testing.T) {
	m := newDisk(t, 1)
	sum := time.Duration(0)
	for range 1000 {
		took := m.syncTime()
		if took < m.disk.latency/2 {
			t.Fatalf("syncTime() = %v, want at least %v", took, m.disk.latency/2)
		}
		sum += took
	}
	if mean := sum / 1000; mean < 900*time.Microsecond || mean > 1100*time.Microsecond {
		t.Errorf("mean %v, want about 1ms", mean)
	}

	m.disk.stallUntil = 3 * time.Second
	if took := m.syncTime(); took < 3*time.Second {
		t.Errorf("syncTime() = %v during a stall of 3s, want at least 3s", took)
	}

	m.disk.stallUntil = 0
	m.disk.factor = 50
	if took := m.syncTime(); took < 25*time.Millisecond {
		t.Errorf("syncTime() = %v with factor 50, want at least 25ms", took)
	}
	if m.disk.syncs != 1002 {
		t.Errorf("%d syncs are counted, want 1002", m.disk.syncs)
	}
}
