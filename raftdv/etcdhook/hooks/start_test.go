package hooks

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

func TestStartCommitsAllMemberChangesButTheLast(t *testing.T) {
	const start = 10
	for _, c := range []struct {
		log          string
		commit, want uint64
	}{
		{log: "", commit: 10, want: 10},
		{log: "ppp", commit: 11, want: 11},
		{log: "pmp", commit: 10, want: 10},
		{log: "pmpmp", commit: 10, want: 12},
		{log: "mnmpm", commit: 11, want: 13},
		{log: "mpmpp", commit: 14, want: 14},
	} {
		if got := StartCommit(logAfter(start, c.log), c.commit); got != c.want {
			t.Errorf("StartCommit(%q, %d) = %d, want %d", c.log, c.commit, got, c.want)
		}
	}
}

func memberConfig(t *testing.T) (cfg config.ServerConfig, forced string, logs *observer.ObservedLogs) {
	core, logs := observer.New(zap.WarnLevel)
	cfg = config.ServerConfig{DataDir: t.TempDir(), Logger: zap.New(core)}
	if err := os.Mkdir(cfg.MemberDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	return cfg, filepath.Join(cfg.MemberDir(), forcedFile), logs
}

// startWith returns the start of member 1, whose log ends with a snapshot that lists the given voters.
func startWith(voters ...uint64) Start {
	metadata := &raftpb.SnapshotMetadata{ConfState: &raftpb.ConfState{Voters: voters}}
	return Start{Self: 1, Snapshot: &raftpb.Snapshot{Metadata: metadata}, Database: appliedEntry{}}
}

func TestForcedStartIsRefusedOnlyIfFlagWasLeftSetWhileMajorityWasAdded(t *testing.T) {
	cfg, _, _ := memberConfig(t)
	for _, step := range []struct {
		what    string
		force   bool
		voters  []uint64
		refused bool
	}{
		{what: "an ordinary start", voters: []uint64{1, 2, 3}},
		{what: "the first forced start", force: true, voters: []uint64{1, 2, 3}},
		{what: "another after a crash", force: true, voters: []uint64{1, 2, 3}},
		{what: "another while alone", force: true, voters: []uint64{1}},
		{what: "another with one new voter", force: true, voters: []uint64{1, 4}},
		{what: "another with its replacement", force: true, voters: []uint64{1, 5}},
		{what: "another with two new voters", force: true, voters: []uint64{1, 6, 7}, refused: true},
		{what: "its repetition", force: true, voters: []uint64{1, 6, 7}, refused: true},
		{what: "a start without the flag", voters: []uint64{1, 6, 7}},
		{what: "a second recovery", force: true, voters: []uint64{1, 6, 7}},
	} {
		cfg.ForceNewCluster = step.force
		if err := CheckForced(cfg, startWith(step.voters...)); (err != nil) != step.refused {
			t.Fatalf("%s returned %v, want a refusal: %v", step.what, err, step.refused)
		}
	}
}

// A roster maps the ID of each member to whether it votes.
type roster map[uint64]bool

// changes returns the changes that etcd accepts among the members 1 to 4.
func (r roster) changes() (changes []*raftpb.ConfChange) {
	for id := uint64(1); id <= 4; id++ {
		votes, exists := r[id]
		if !votes {
			changes = append(changes, &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(id)})
		}
		kind := raftpb.ConfChangeAddLearnerNode
		if exists {
			kind = raftpb.ConfChangeRemoveNode
		}
		changes = append(changes, &raftpb.ConfChange{Type: &kind, NodeId: new(id)})
	}
	return changes
}

func (r roster) after(change *raftpb.ConfChange) roster {
	next := maps.Clone(r)
	next[change.GetNodeId()] = change.GetType() == raftpb.ConfChangeAddNode
	if change.GetType() == raftpb.ConfChangeRemoveNode {
		delete(next, change.GetNodeId())
	}
	return next
}

// electsWithoutFirst reports whether the voters other than member 1 could win an election.
func (r roster) electsWithoutFirst() bool {
	voters := quorum.MajorityConfig{}
	votes := map[uint64]bool{}
	for id, isVoter := range r {
		if isVoter {
			voters[id] = struct{}{}
			votes[id] = id != 1
		}
	}
	return len(voters) > 0 && voters.VoteResult(votes) == quorum.VoteWon
}

// This test tries every log of up to four member changes after a forced start of member 1, with every commit index
// and every index that the database may have applied.
func TestForcedStartIsRefusedIfAnyConfigurationInForceCanDoWithoutIt(t *testing.T) {
	const maxChanges = 4
	record := forcedRecord{Members: []uint64{1, 8, 9}}

	var explore func(log []*raftpb.Entry, history []roster)
	explore = func(log []*raftpb.Entry, history []roster) {
		s := startWith(1)
		s.Log = log
		for applied := range history {
			s.Database = appliedEntry{index: uint64(applied)}
			for commit := range history {
				s.Commit = uint64(commit)
				want := slices.ContainsFunc(history[max(applied, commit):], roster.electsWithoutFirst)
				if got := record.addedMajority(s); (got != nil) != want {
					t.Fatalf("of %v, with %d applied and %d committed, the added majority is %v", history, applied, commit, got)
				}
			}
		}
		if len(log) == maxChanges {
			return
		}

		last := history[len(log)]
		for _, change := range last.changes() {
			e := &raftpb.Entry{
				Type:  raftpb.EntryConfChange.Enum(),
				Index: new(uint64(len(history))),
				Data:  pbutil.MustMarshalMessage(change),
			}
			explore(append(log, e), append(history, last.after(change)))
		}
	}
	explore(nil, []roster{{1: true}})
}

func TestRemovalCountsOnlyIfDatabaseHasAppliedThatEntry(t *testing.T) {
	removal := &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(5))}
	s := startWith(1, 4, 5)
	s.Log = logAfter(0, "m")
	s.Log[0].Data = pbutil.MustMarshalMessage(removal)

	for db, wantRefusal := range map[appliedEntry]bool{{index: 1, term: 2}: false, {index: 1, term: 3}: true} {
		s.Database = db
		if added := (forcedRecord{Members: []uint64{1}}).addedMajority(s); (added != nil) != wantRefusal {
			t.Errorf("with the database at %+v, the added majority is %v", db, added)
		}
	}
}

func TestForcedFileOfLaterVersionIsReportedAndKept(t *testing.T) {
	const later = `{"version":2,"members":"a new type"}`
	cfg, path, logs := memberConfig(t)
	if err := os.WriteFile(path, []byte(later), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, cfg.ForceNewCluster = range []bool{true, false} {
		if err := CheckForced(cfg, startWith(1, 2)); err != nil {
			t.Error(err)
		}
		if text, _ := os.ReadFile(path); string(text) != later {
			t.Errorf("the file has become %q", text)
		}
	}

	warnings := logs.All()
	if len(warnings) != 2 || !strings.Contains(warnings[0].ContextMap()["error"].(string), "version 2") {
		t.Errorf("logged %v, want two warnings that name the version", warnings)
	}
}
