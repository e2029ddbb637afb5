package raftdv

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// crash stops the member, and leaves the given commit index in its storage.
func (m *testMember) crash(t *testing.T, commit uint64) {
	m.stop()
	hard, _, err := m.storage.InitialState()
	must(t, err)
	must(t, m.storage.SetHardState(&raftpb.HardState{Term: hard.Term, Vote: hard.Vote, Commit: &commit}))
}

func TestLastVoterLeadsAfterCrashThatLosesTheCommitOfItsChange(t *testing.T) {
	for text, members := range map[string]uint64{"r2": 2, "l2": 2, "r2 r3": 3} {
		for _, compacts := range sweep.Size([]bool{text == "l2"}, []bool{false, true}) {
			t.Run(fmt.Sprint(text, ", snapshot ", compacts), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startCluster(t, members, Config{})
					m := c.members[1]
					if compacts {
						m.compact(t)
					}

					// The last sync was that of the last entry, which was not committed then.
					c.reconfigure(parseChange(t, text))
					m.crash(t, m.appliedIndex()-1)
					for _, other := range c.members {
						other.stop()
					}

					c.run(m, RestartNode)
					c.write(1, "alone")
					m.wantVoters(t, 1)
				})
			})
		}
	}
}

// A storedLog describes the storage of member 1. It begins with a snapshot, and its entries have the given terms.
type storedLog struct {
	snapshot     uint64 // the index of the snapshot, whose term is 2
	voters       []uint64
	terms        []uint64
	changes      map[uint64]string // the configuration changes, by index
	term, commit uint64
}

// start starts a Node from the log and from dir. No other member runs.
func (l storedLog) start(t *testing.T, dir string) *Node {
	rd := raft.Ready{
		HardState: &raftpb.HardState{Term: &l.term, Vote: new(uint64(2)), Commit: &l.commit},
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
			Index:     &l.snapshot,
			Term:      new(uint64(2)),
			ConfState: &raftpb.ConfState{Voters: l.voters},
		}},
	}
	for i, term := range l.terms {
		index := l.snapshot + 1 + uint64(i)
		e := &raftpb.Entry{Index: &index, Term: &term}
		if text, ok := l.changes[index]; ok {
			e = changeEntry(t, index, term, text)
		}
		rd.Entries = append(rd.Entries, e)
	}

	rc, cfg := single(t)
	save(rc.Storage.(*raft.MemoryStorage), rd)
	cfg.Dir = dir
	cfg.Network.Peers[2] = "http://127.0.0.2:1"
	cfg.Network.Peers[3] = "http://127.0.0.3:1"
	n, err := RestartNode(rc, cfg)
	must(t, err)
	t.Cleanup(n.Stop)
	return n
}

// apply starts a Node, applies the log's committed changes, and stops the Node. It returns the last configuration.
func (l storedLog) apply(t *testing.T, dir string) (conf *raftpb.ConfState) {
	n := l.start(t, dir)
	defer n.Stop()

	rd := <-n.Ready()
	for _, e := range rd.CommittedEntries {
		if text, ok := l.changes[e.GetIndex()]; ok {
			conf = n.ApplyConfChange(parseChange(t, text))
		}
	}
	must(t, n.Err())
	return conf
}

// shrinking is a log whose committed changes at the indexes 3 and 5 remove two of three voters.
var shrinking = storedLog{
	snapshot: 1,
	voters:   []uint64{1, 2, 3},
	terms:    []uint64{2, 2, 3, 3, 3},
	changes:  map[uint64]string{3: "r3", 5: "r2"},
	term:     3,
	commit:   6,
}

// The program has applied both changes, but the crash has prevented some of its writes.
func TestCommitIndexIsRaisedOnlyToChangeThatTheLogHas(t *testing.T) {
	for name, tt := range map[string]struct {
		crash func(*storedLog)
		want  uint64
	}{
		"only the commit index is lost":    {func(*storedLog) {}, 5},
		"nothing is lost":                  {func(l *storedLog) { l.commit = 6 }, 6},
		"the second change is missing":     {func(l *storedLog) { l.terms = l.terms[:3] }, 3},
		"both changes are missing":         {func(l *storedLog) { l.terms = l.terms[:1] }, 2},
		"an old entry is not replaced":     {func(l *storedLog) { l.terms = []uint64{2, 2, 2, 2, 2} }, 3},
		"the term is not stored":           {func(l *storedLog) { l.term = 2 }, 3},
		"a snapshot has the first change":  {func(l *storedLog) { l.compact(4, 1, 2) }, 5},
		"a snapshot has both changes":      {func(l *storedLog) { l.compact(5, 1) }, 5},
		"an old entry follows a snapshot":  {func(l *storedLog) { l.compact(4, 1, 2); l.terms = []uint64{2, 2} }, 4},
		"the log ends with a new snapshot": {func(l *storedLog) { l.compact(4, 1, 2); l.terms = nil }, 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				shrinking.apply(t, dir)

				l := shrinking
				l.commit = 2
				tt.crash(&l)
				n := l.start(t, dir)
				if s := n.Status(); s.GetCommit() != tt.want || s.GetTerm() != l.term || s.GetVote() != 2 {
					t.Fatalf("raft starts with %v, want term %d, vote 2 and commit %d", s.HardState, l.term, tt.want)
				}

				if tt.want > l.commit {
					if hard := (<-n.Ready()).HardState; hard.GetCommit() != tt.want || hard.GetVote() != 2 {
						t.Errorf("the first Ready has the HardState %v, want vote 2 and commit %d", hard, tt.want)
					}
				}
			})
		})
	}
}

// compact replaces the entries up to index with a snapshot that has the given voters.
func (l *storedLog) compact(index uint64, voters ...uint64) {
	l.terms = l.terms[index-l.snapshot:]
	l.snapshot = index
	l.commit = index
	l.voters = voters
}

func TestCommitIndexIsNotRaisedWithoutValidRecord(t *testing.T) {
	for name, invalidate := range map[string]func(t *testing.T, dir string){
		"only dv-members has one": func(t *testing.T, dir string) { must(t, os.Remove(filepath.Join(dir, changesFile))) },
		"the log was restored from a backup": func(t *testing.T, dir string) {
			backup := storedLog{snapshot: 1, voters: shrinking.voters, term: 2, commit: 1}
			backup.start(t, dir).Stop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				shrinking.apply(t, dir)
				invalidate(t, dir)

				l := shrinking
				l.commit = 2
				if got := l.start(t, dir).Status().GetCommit(); got != 2 {
					t.Errorf("raft starts with the commit index %d, want 2", got)
				}
			})
		})
	}
}

// Some programs store each configuration at once, and replay their log from an older snapshot.
func TestRejectedChangeStaysRejectedInReplayWithLaterConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l := storedLog{
			snapshot: 1,
			voters:   []uint64{1},
			terms:    []uint64{2, 2},
			changes:  map[uint64]string{2: "r1", 3: "v2"},
			term:     2,
			commit:   3,
		}
		for range 3 {
			l.voters = l.apply(t, dir).GetVoters()
			if !slices.Equal(l.voters, []uint64{1, 2}) {
				t.Fatalf("the voters are %v, want 1 and 2", l.voters)
			}
		}
	})
}

func TestOnlyTheLatestAppliedChangesAreKept(t *testing.T) {
	a, err := readAppliedChanges(t.TempDir())
	must(t, err)
	for i := range uint64(maxAppliedChanges) {
		a.Changes = append(a.Changes, appliedChange{Index: i + 2, Term: 1})
	}

	for _, index := range []uint64{1000, 1} {
		_, err := a.add(appliedChange{Index: index, Term: 1})
		must(t, err)
	}
	if first, last := a.Changes[0].Index, a.Changes[len(a.Changes)-1].Index; first != 3 || last != 1000 {
		t.Errorf("the changes from %d to %d are kept, want those from 3 to 1000", first, last)
	}
}

func TestStoppedNodeRecordsNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := shrinking.start(t, dir)
		<-n.Ready()
		n.Stop()

		if _, err := n.TryApplyConfChange(parseChange(t, "r3")); !errors.Is(err, raft.ErrStopped) {
			t.Errorf("TryApplyConfChange returned %v, want raft.ErrStopped", err)
		}
		if _, err := os.Stat(filepath.Join(dir, changesFile)); err == nil {
			t.Error("the node has written to a directory that it no longer owns")
		}
	})
}
