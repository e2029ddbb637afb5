//go:build patched

package waltest

import (
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

var voters = &raftpb.ConfState{Voters: []uint64{1, 2, 3}}

// A member runs raft on a WAL. Its storage holds the log that the WAL must return.
type member struct {
	*raft.RawNode
	disk    *disk
	storage *raft.MemoryStorage
}

// A history is a random run of three members, of which one is cut off at any time. Only explicit campaigns elect
// leaders, so that the seed determines the run.
type history struct {
	t        *testing.T
	rand     *rand.Rand
	members  []*member
	isolated uint64
	inFlight []*raftpb.Message
	read     reader

	// faults lists the starts that would have gone wrong, by the kind of the member's last snapshot.
	faults map[string][]string
	// crashes counts the starts with a database that conflicts with the WAL.
	crashes int
}

func newHistory(t *testing.T, seed uint64, read reader) *history {
	h := &history{t: t, rand: rand.New(rand.NewPCG(seed, 0)), read: read, faults: map[string][]string{}}
	for _, id := range voters.Voters {
		m := &member{disk: newDisk(t), storage: raft.NewMemoryStorage()}
		first := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: voters}
		hard := &raftpb.HardState{Term: first.Term, Commit: first.Index}
		m.disk.saveSnapshot(1, 1)
		m.disk.save(hard, nil)
		m.disk.check(m.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: first}))
		m.disk.check(m.storage.SetHardState(hard))

		var err error
		m.RawNode, err = raft.NewRawNode(&raft.Config{
			ID:              id,
			ElectionTick:    math.MaxInt32,
			HeartbeatTick:   1,
			Storage:         m.storage,
			MaxSizePerMsg:   64,
			MaxInflightMsgs: 4,
			Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		})
		m.disk.check(err)
		h.members = append(h.members, m)
	}
	return h
}

func (h *history) run(steps int) {
	put := pbutil.MustMarshalMessage(&pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("key")}})
	for range steps {
		m := h.members[h.rand.IntN(len(h.members))]
		switch n := h.rand.IntN(100); {
		case n < 2:
			h.depose()
		case n < 8:
			h.takeSnapshot(m)
		case n < 20:
			// A leader that is cut off gets more writes than its successor, so that its log is longer.
			writes := 1
			if m.BasicStatus().ID == h.isolated {
				writes = 7
			}
			for range writes {
				_ = m.Propose(put) // Raft drops it if there is no leader.
			}
		case n < 35:
			m.Tick()
		default:
			h.deliver()
		}

		for _, m := range h.members {
			h.handleReadys(m)
		}
	}
}

// depose cuts off a random member, and lets another campaign.
func (h *history) depose() {
	order := h.rand.Perm(len(h.members))
	h.isolated = voters.Voters[order[0]]
	_ = h.members[order[1]].Campaign() // It returns no error.
}

func (h *history) deliver() {
	batch := h.inFlight
	h.inFlight = nil
	for _, m := range batch {
		if m.GetFrom() != h.isolated && m.GetTo() != h.isolated {
			_ = h.members[m.GetTo()-1].Step(m) // Raft may drop a proposal.
		}
		if m.GetType() == raftpb.MsgSnap {
			h.members[m.GetFrom()-1].ReportSnapshot(m.GetTo(), raft.SnapshotFinish)
		}
	}
}

// handleReadys saves in the order of etcd's raft loop.
func (h *history) handleReadys(m *member) {
	for m.HasReady() {
		rd := m.Ready()
		received := !raft.IsEmptySnap(rd.Snapshot)
		if received {
			m.disk.saveSnapshot(rd.Snapshot.Metadata.GetIndex(), rd.Snapshot.Metadata.GetTerm())
			m.disk.check(m.storage.ApplySnapshot(rd.Snapshot))
		}

		if !received && len(rd.CommittedEntries) > 0 {
			h.checkCrashBeforeSave(m, rd.CommittedEntries[len(rd.CommittedEntries)-1])
		}
		m.disk.save(rd.HardState, rd.Entries)
		m.disk.check(m.storage.Append(rd.Entries))
		h.inFlight = append(h.inFlight, rd.Messages...)
		m.Advance(rd)

		if received {
			h.checkStart(m, "received")
		}
	}
}

// takeSnapshot saves a snapshot at m's commit index, and compacts the log half of the time.
func (h *history) takeSnapshot(m *member) {
	index := m.BasicStatus().GetCommit()
	snapshot, err := m.storage.CreateSnapshot(index, voters, nil)
	if err != nil {
		return // Nothing was committed since the last one.
	}

	m.disk.saveSnapshot(index, snapshot.Metadata.GetTerm())
	if h.rand.IntN(2) == 0 {
		m.disk.check(m.storage.Compact(index))
	}
	h.checkStart(m, "own")
}

// checkStart compares m's log with the one that an ordinary start would find, and that a forced one would keep.
func (h *history) checkStart(m *member, kind string) {
	start, hard, got := m.disk.read(h.read)

	last, _ := m.storage.LastIndex() // MemoryStorage returns no error here.
	var want []*raftpb.Entry
	if last > start.GetIndex() {
		var err error
		want, err = m.storage.Entries(start.GetIndex()+1, last+1, math.MaxUint64)
		m.disk.check(err)
	}

	kept, loggedTerm := force(start, got, hard.GetCommit(), database{index: start.GetIndex(), term: start.GetTerm()})
	keptTerm, err := m.storage.Term(kept)

	if describe(got) != describe(want) || err != nil || loggedTerm != keptTerm {
		h.faults[kind] = append(h.faults[kind], fmt.Sprintf(
			"after the snapshot %d/%d, the WAL has %s and raft has %s; a forced start keeps the log up to %d/%d",
			start.GetIndex(), start.GetTerm(), describe(got), describe(want), kept, loggedTerm))
	}
}

// checkCrashBeforeSave forces a start of m as if its database had applied a Ready that its WAL lacks.
func (h *history) checkCrashBeforeSave(m *member, applied *raftpb.Entry) {
	term, err := m.storage.Term(applied.GetIndex())
	if err != nil || term == applied.GetTerm() {
		return // etcd refuses to force a database that is ahead of the WAL's end, and the other case is ordinary.
	}
	h.crashes++

	start, _, entries := m.disk.read(h.read)
	db := database{index: applied.GetIndex(), term: applied.GetTerm()}
	if kept, loggedTerm := force(start, entries, db.index, db); kept != db.index || loggedTerm != db.term {
		h.t.Errorf("the database is at %d/%d and the WAL has %s, but a forced start keeps the log up to %d/%d",
			db.index, db.term, describe(entries), kept, loggedTerm)
	}
}

// A database implements hooks.Database.
type database struct{ index, term uint64 }

func (d database) ConsistentIndex() uint64 { return d.index }
func (d database) DVTerm() uint64          { return d.term }

// force returns the index up to which a forced start keeps the log, and the term that it logs.
func force(start *walpb.Snapshot, entries []*raftpb.Entry, commit uint64, db database) (index uint64, term any) {
	core, logs := observer.New(zap.InfoLevel)
	snapshot := &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: start.Index, Term: start.Term}}
	index = hooks.ForcedCommit(zap.New(core), snapshot, entries, commit, db)
	return index, logs.All()[0].ContextMap()["last-term"]
}

const historySteps = 1000

func TestStartFindsRaftsLogAfterDeposedLeadersAndSnapshots(t *testing.T) {
	crashes := 0
	for seed := range sweep.Size[uint64](20, 500) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h := newHistory(t, seed, patched)
			h.run(historySteps)

			for kind, faults := range h.faults {
				t.Errorf("%s snapshot: %s", kind, faults[0])
			}
			crashes += h.crashes
		})
	}

	if crashes == 0 {
		t.Error("no history had a database that conflicts with its WAL")
	}
}

// This is the negative control. If it fails after an update of etcd, the hook may be obsolete.
func TestHistoriesShowReplacedEntriesWithStockEtcd(t *testing.T) {
	const maxSeeds = 20
	kinds := map[string]bool{}
	for seed := uint64(0); len(kinds) < 2; seed++ {
		if seed == maxSeeds {
			t.Fatalf("found replaced entries after %v, want them after own and received snapshots", kinds)
		}

		h := newHistory(t, seed, stock)
		h.run(historySteps)
		for kind := range h.faults {
			kinds[kind] = true
		}
	}
}
